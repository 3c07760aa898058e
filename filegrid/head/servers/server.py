"""A head's record of one chunk server."""

from __future__ import annotations

from dataclasses import dataclass, field

from filegrid.net.rpc.link import Link
from filegrid.protocol.wire import chunk_pb2 as wire


@dataclass(slots=True, kw_only=True)
class ServerRecord:
    """The details that a chunk server reported when it joined, and its state since.

    :ivar reported: whether this head has read its full inventory in its own epoch.
    :ivar listed: whether its inventory and all later changes have arrived over the current link.
    :ivar is_reading_inventory: whether its inventory is being read now.
    :ivar fenced: whether it has stored this leader's epoch, and so rejects older leaders (R13).
    :ivar has_ticket_keys: whether it has answered a heartbeat that carried ticket secrets.
    :ivar link: the link over which it joined, or None if that is down.
    :ivar lost_disks: the number of its disks that are unavailable, whose replicas are unknown.
    """

    name: str
    incarnation: bytes
    rack: str
    address: str
    run: int = 0
    boot_count: int = 0
    link: Link | None = None
    reported: bool = False
    listed: bool = False
    is_reading_inventory: bool = False
    fenced: bool = False
    has_ticket_keys: bool = False
    lost_disks: int = 0
    load: wire.Load = field(default_factory=wire.Load)

    def grow(self, more_bytes: int) -> None:
        """Adjust the used and free space for added or removed chunks, until the next heartbeat."""
        self.load.held_bytes = max(0, self.load.held_bytes + more_bytes)
        self.load.free_bytes = max(0, self.load.free_bytes - more_bytes)
