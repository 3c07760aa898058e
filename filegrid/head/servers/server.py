"""One chunk server, as a head sees it."""

from __future__ import annotations

from dataclasses import dataclass, field

from filegrid.net.rpc.link import Link
from filegrid.protocol.wire import chunk_pb2 as wire


@dataclass(slots=True, kw_only=True)
class Server:
    """What it said of itself when it joined, and since.

    :ivar reported: whether its whole inventory is known to this head, in its own epoch.
    :ivar listed: whether it is known as it was when the link came up, and all changes since.
    :ivar is_asked: whether it is being asked for its inventory now.
    :ivar fenced: whether it has stored that this head leads, and will obey no older one (R13).
    :ivar has_ticket_keys: whether it has answered a heartbeat that carried ticket secrets.
    :ivar link: the link over which it joined, while it is up.
    :ivar lost_disks: how many of its disks are away, with replicas that are not known.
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
    is_asked: bool = False
    fenced: bool = False
    has_ticket_keys: bool = False
    lost_disks: int = 0
    load: wire.Load = field(default_factory=wire.Load)

    def grow(self, more_bytes: int) -> None:
        """It told of chunks that came, or went: until its next heartbeat that is so much."""
        self.load.held_bytes = max(0, self.load.held_bytes + more_bytes)
        self.load.free_bytes = max(0, self.load.free_bytes - more_bytes)
