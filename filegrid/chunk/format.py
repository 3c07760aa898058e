"""The file that a chunk is on disk: a header page, the bytes, the digests of their blocks.

====================  ==================  ====================================================
offset                bytes               what
====================  ==================  ====================================================
0                     8192                a page (:mod:`filegrid.storage.header`) of ``FGchunk`` and
a line
                                          feed, with ``filegrid.wire.ChunkHeader``
8192                  length of chunk     the chunk's bytes
after them, aligned   32 for each block   the digests of its 64 KiB blocks
====================  ==================  ====================================================

The digests begin at the next multiple of 4096.
"""

from __future__ import annotations

from filegrid.errors import IntegrityError, InvalidRequest
from filegrid.formats import CHUNK
from filegrid.model import CHUNK_ID_BYTES, DIGEST_BYTES, blocks_in
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.storage import header as page

FORMAT_VERSION = CHUNK.newest

HEADER_BYTES = 8192
"""Two pages, since a header names a path, and paths have up to 4096 bytes."""

_PAGE_BYTES = 4096
_MAGIC = b"FGchunk\n"


def encode_header(header: wire.ChunkHeader) -> bytes:
    """The header page.

    :raises InvalidRequest: where the header does not fit in it.
    """
    body = header.SerializeToString(deterministic=True)
    if len(body) > HEADER_BYTES - page.FRONT_BYTES:
        raise InvalidRequest("the chunk's description is too long", header.chunk.id.hex())
    return page.encode(_MAGIC, FORMAT_VERSION, body, HEADER_BYTES)


def decode_header(data: bytes, subject: str) -> wire.ChunkHeader:
    """What a header page says.

    :param subject: the chunk or file that errors name.
    :raises IntegrityError: where the page is damaged.
    :raises UnsupportedVersion: where a newer release wrote it.
    """
    body = page.decode(data, _MAGIC, FORMAT_VERSION, kind="chunk", subject=subject)
    header = wire.ChunkHeader.FromString(body)
    if len(header.chunk.id) != CHUNK_ID_BYTES or len(header.chunk.digest) != DIGEST_BYTES:
        raise IntegrityError("the header of the chunk is incomplete", subject)
    return header


def digests_offset(length: int) -> int:
    """Where the block digests of a chunk of `length` bytes begin."""
    return HEADER_BYTES + -(-length // _PAGE_BYTES) * _PAGE_BYTES


def file_bytes(length: int) -> int:
    """How long the file of a chunk of `length` bytes is."""
    return digests_offset(length) + blocks_in(length) * DIGEST_BYTES
