"""The on-disk format of a chunk file: a header page, the data and the block digests.

====================  ==================  ====================================================
offset                bytes               content
====================  ==================  ====================================================
0                     8192                a header page (:mod:`filegrid.storage.header`) with
                                          the magic ``FGchunk`` and a line feed, containing
                                          ``filegrid.wire.ChunkHeader``
8192                  length of chunk     the chunk's data
next 4 KiB boundary   32 for each block   the digests of its 64 KiB blocks
====================  ==================  ====================================================
"""

from __future__ import annotations

from filegrid.errors import IntegrityError, InvalidRequest
from filegrid.formats import CHUNK
from filegrid.model import CHUNK_ID_BYTES, DIGEST_BYTES, blocks_in
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.storage import header as page

FORMAT_VERSION = CHUNK.newest

HEADER_BYTES = 8192
"""The header size: two pages, because a header contains a path of up to 4096 bytes."""

_PAGE_BYTES = 4096
_MAGIC = b"FGchunk\n"


def encode_header(header: wire.ChunkHeader) -> bytes:
    """Encode the header page of a chunk file.

    :raises InvalidRequest: if the header does not fit in the page.
    """
    body = header.SerializeToString(deterministic=True)
    if len(body) > HEADER_BYTES - page.FRONT_BYTES:
        raise InvalidRequest("the chunk header is too long", header.chunk.id.hex())
    return page.encode(_MAGIC, FORMAT_VERSION, body, HEADER_BYTES)


def decode_header(data: bytes, subject: str) -> wire.ChunkHeader:
    """Decode the header page of a chunk file.

    :param subject: the chunk or file to name in errors.
    :raises IntegrityError: if the page is damaged.
    :raises UnsupportedVersion: if a newer release wrote the page.
    """
    body = page.decode(data, _MAGIC, FORMAT_VERSION, kind="chunk", subject=subject)
    header = wire.ChunkHeader.FromString(body)
    if len(header.chunk.id) != CHUNK_ID_BYTES or len(header.chunk.digest) != DIGEST_BYTES:
        raise IntegrityError("the chunk header is incomplete", subject)
    return header


def digests_offset(length: int) -> int:
    """Return the file offset of the block digests for a chunk of `length` bytes."""
    return HEADER_BYTES + -(-length // _PAGE_BYTES) * _PAGE_BYTES


def file_bytes(length: int) -> int:
    """Return the file size for a chunk of `length` bytes."""
    return digests_offset(length) + blocks_in(length) * DIGEST_BYTES
