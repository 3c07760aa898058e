"""Chunks that are made of parts, as the table of chunks has them.

Such a chunk has a row like any other, with its length and digest, but no id. Each part is a stored
chunk and has a row of the same content as well, so that whoever asks for a chunk by its id, for its
replicas or its release, finds it like any other. The rows of parts are behind those of all chunks:

=========================  =====================================================================
position                   what the row is
=========================  =====================================================================
i, below 2^31              chunk i of the file
(i + 1) * 2^32 + b         the part of chunk i that begins at its 64 KiB block b, from -2^31 on
=========================  =====================================================================
"""

from __future__ import annotations

from filegrid.model import BLOCK_BYTES
from filegrid.protocol.wire.values_pb2 import Publish

MAX_PARTS = 64
"""Of one chunk: every part on disk names those before it."""

MAX_WITH_PARTS = 2**30
"""Chunks of a file that can be made of parts: the positions of others would pass SQLite's integers.
"""

_EACH = 2**32

MOVED = f"position + more * CASE WHEN position < {_EACH // 2} THEN 1 ELSE {_EACH} END"
"""In SQL: where the row of a chunk, or of a part of one, belongs in a file that has `more` chunks
before it."""


def part_position(index: int, start: int) -> int:
    """Of the part of chunk `index` that begins at its byte `start`."""
    return (index + 1) * _EACH + start // BLOCK_BYTES


def first_part(index: int) -> int:
    """No part of chunk `index` has a lower position, and none of the one before a higher."""
    return (index + 1) * _EACH - _EACH // 2


def place_of(position: int) -> tuple[int, int | None]:
    """Which chunk of its file a row is, or is a part of; and where that part begins."""
    if position < _EACH // 2:
        return position, None
    index = (position + _EACH // 2) // _EACH - 1
    return index, (position - (index + 1) * _EACH) * BLOCK_BYTES


def first_new(publish: Publish) -> int:
    """Which is the first chunk of which a version has nothing in common with the one before."""
    return publish.inherited_chunks + bool(publish.kept_bytes)
