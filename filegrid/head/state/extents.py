"""How the `chunks` table encodes a chunk that appends have stored as several pieces (extents).

Such a chunk has an ordinary row with its length and digest, but no id. Each extent is a stored
chunk with its own row in the same content, so lookups by id, replication and garbage collection
treat it like any other chunk. Extent rows sort after all chunk rows:

=========================  =====================================================================
position                   row
=========================  =====================================================================
i, below 2^31              chunk i of the file
(i + 1) * 2^32 + b         the extent of chunk i that starts at 64 KiB block b (b >= -2^31)
=========================  =====================================================================
"""

from __future__ import annotations

from filegrid.model import BLOCK_BYTES
from filegrid.protocol.wire.values_pb2 import Publish

MAX_EXTENTS = 64
"""The most extents in one chunk. Each extent on disk lists all earlier ones."""

MAX_CHUNKS_WITH_EXTENTS = 2**30
"""Only chunks below this index can have extents; higher positions would overflow in SQLite."""

_STRIDE = 2**32

SHIFTED_POSITION = (
    f"position + more * CASE WHEN position < {_STRIDE // 2} THEN 1 ELSE {_STRIDE} END"
)
"""The SQL expression for a chunk's or extent's position after `more` chunks are prepended."""


def extent_position(index: int, start: int) -> int:
    """Return the `chunks` table's position for the extent (appended piece) that starts at byte
    `start` of chunk `index`.
    """
    return (index + 1) * _STRIDE + start // BLOCK_BYTES


def first_extent(index: int) -> int:
    """Return the lowest position in the `chunks` table that an extent (appended piece) of chunk
    `index` can have.
    """
    return (index + 1) * _STRIDE - _STRIDE // 2


def decode_position(position: int) -> tuple[int, int | None]:
    """Decode a position in the `chunks` table into a chunk index and the byte offset of an extent
    (appended piece) in that chunk. The offset is None for the chunk's own row.
    """
    if position < _STRIDE // 2:
        return position, None
    index = (position + _STRIDE // 2) // _STRIDE - 1
    return index, (position - (index + 1) * _STRIDE) * BLOCK_BYTES


def first_new(publish: Publish) -> int:
    """Return the index of the first chunk that shares no data with the previous version."""
    return publish.inherited_chunks + bool(publish.kept_bytes)
