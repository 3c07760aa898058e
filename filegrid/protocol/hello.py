"""Build the HELLO, the first message on a connection."""

from __future__ import annotations

from filegrid import __version__
from filegrid.levels import LATEST
from filegrid.model import Identity
from filegrid.protocol.connection import NEWEST_VERSION, PROTOCOL_VERSION, ROLE_ON_WIRE
from filegrid.protocol.wire import frame_pb2 as wire


def hello_of(
    identity: Identity,
    *,
    incarnation: bytes = b"",
    boot_count: int = 0,
    on_disk: wire.OnDisk | None = None,
    obeyed: tuple[int, int] = (0, 0),
    address: str = "",
    wants_heads: bool = False,
) -> wire.Hello:
    """Return the HELLO, the first message on a connection, for a node or client with this identity.

    :param obeyed: a chunk server's fencing token: the highest lineage (a counter that each restore
        of the metadata increments) and epoch (election term) that it has accepted from a leader.
    :param address: a head's listening address.
    :param wants_heads: whether a client asks for the addresses of the current heads.
    """
    return wire.Hello(
        protocol_version=PROTOCOL_VERSION,
        newest_version=NEWEST_VERSION,
        grid_id=identity.grid_id,
        role=ROLE_ON_WIRE[identity.role],
        name=identity.name,
        lineage=obeyed[0],
        epoch=obeyed[1],
        incarnation=incarnation,
        boot_count=boot_count,
        on_disk=on_disk,
        release=__version__,
        log_level=LATEST,
        shows_life=True,
        address=address,
        wants_heads=wants_heads,
    )
