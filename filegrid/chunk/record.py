"""The format of a segment, the file that small chunks share: a header, records and an index.

A segment begins with a header of 8192 bytes that holds two zero-padded copies of these fields, at
offsets 0 and 4096. All numbers are big-endian::

    offset  length
         0       8  b"FGsegmt" and a line feed
         8       2  version, 1
        10       6  zero
        16      16  key: random, generated when the segment is created
        32      16  checksum: BLAKE3 of bytes 0 to 31, truncated to 16 bytes

Each record begins at a multiple of 64::

    offset  length
         0       4  b"FGrc"
         4       4  length D of the description
         8       8  length C of the chunk
        16       8  group: records with the same number were synced together
        24      16  checksum: BLAKE3 of key, offset of the record, bytes 0 to 23 and the
                    description, truncated to 16 bytes
        40       D  description: ``filegrid.wire.ChunkHeader``
    40 + D       C  the chunk's data
    after it        the digests of its 64 KiB blocks, 32 bytes each; zeros up to a multiple of 64

The checksum covers the key and the offset so that file data that looks like a record, such as a
segment stored in the grid as a file, is never mistaken for one.

A full segment ends with an index and a trailer. The index is a record with the magic b"FGix" and C
= 0, whose description has an 80-byte entry for each record (chunk id, digest, length, record
offset, data offset). The trailer is the last 32 bytes of the file::

    offset  length
         0       8  b"FGsegend"
         8       8  offset of the index
        16      16  checksum: BLAKE3 of key and bytes 0 to 15, truncated to 16 bytes

A segment without a valid index is scanned record by record. The file ``N.removed`` holds the
tombstones of segment N, each 24 bytes long: the chunk id and the record offset.
"""

from __future__ import annotations

import errno
import struct
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from blake3 import blake3
from google.protobuf.message import DecodeError

from filegrid.errors import InvalidRequest, UnsupportedVersion
from filegrid.formats import SEGMENT
from filegrid.model import (
    CHUNK_ID_BYTES,
    DIGEST_BYTES,
    Chunk,
    ChunkId,
    Digest,
    blocks_in,
)
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import Bytes

VERSION = SEGMENT.newest
HEADER_BYTES = 8192
"""The header size: two copies, one per page, because a segment is unreadable without its key."""

KEY_BYTES = 16
TRAILER_BYTES = 32
ALIGN_BYTES = 64
REMOVED_BYTES = 24

_MAX_DESCRIPTION_BYTES = 8192
"""The same limit as for a chunk file's header page, since a description contains a path."""

_FIRST_READ_BYTES = 512
"""The size of the first read of a record: enough for its fixed fields and, unless the file's path
is long, its chunk header.
"""

_SEARCH_BYTES = 64 * 1024
"""The read size when searching for the next record. An unreadable range is skipped."""

_MAGIC = b"FGsegmt\n"
_RECORD_MAGIC = b"FGrc"
_INDEX_MAGIC = b"FGix"
_TRAILER_MAGIC = b"FGsegend"
_HEADER = struct.Struct(">8sH6x16s")
_PREFIX = struct.Struct(">4sIQQ")
_TRAILER = struct.Struct(">8sQ")
_ENTRY = struct.Struct(">16s32sQQQ8x")
_REMOVED = struct.Struct(">16sQ")
_OFFSET = struct.Struct(">Q")
_CHECKSUM_BYTES = 16
_FRONT_BYTES = _PREFIX.size + _CHECKSUM_BYTES
_ZEROS = bytes(ALIGN_BYTES)


class Source(Protocol):
    """A file that is open for reading."""

    def pread(self, length: int, offset: int) -> bytes: ...


class Content(NamedTuple):
    """A small chunk that is ready to be written: its encoded header, data and block digests."""

    description: bytes
    chunk: Chunk
    pieces: Sequence[Bytes]
    block_digests: bytes

    @property
    def size(self) -> int:
        """The size of the chunk's record on disk."""
        return record_bytes(len(self.description), self.chunk.length)


class Entry(NamedTuple):
    """The offsets of a record and its data within a segment."""

    chunk: Chunk
    record_at: int
    bytes_at: int

    @property
    def digests_end(self) -> int:
        length = self.chunk.length
        return self.bytes_at + length + blocks_in(length) * DIGEST_BYTES

    @property
    def end(self) -> int:
        """The offset of the next record."""
        return _aligned(self.digests_end)

    @property
    def size(self) -> int:
        return self.end - self.record_at


@dataclass(frozen=True, slots=True)
class Record:
    """A small chunk's record in a segment file, with its header decoded but its data not yet
    verified.
    """

    entry: Entry
    header: wire.ChunkHeader
    group: int


def describe(header: wire.ChunkHeader) -> bytes:
    """Serialize a chunk header for the description field of a segment record.

    :raises InvalidRequest: if the header is too long.
    """
    description = header.SerializeToString(deterministic=True)
    if len(description) > _MAX_DESCRIPTION_BYTES:
        raise InvalidRequest("the chunk header is too long", header.chunk.id.hex())
    return description


def record_bytes(description_bytes: int, length: int) -> int:
    """Return the size of a record on disk."""
    return _aligned(_FRONT_BYTES + description_bytes + length + blocks_in(length) * DIGEST_BYTES)


def encode_header(key: bytes) -> bytes:
    head = _HEADER.pack(_MAGIC, VERSION, key)
    return (head + _checksum(head)).ljust(HEADER_BYTES // 2, b"\0") * 2


def decode_header(data: bytes, subject: str) -> bytes | None:
    """Decode a segment file's header and return its key, the random salt of its record checksums.
    Return None if the header is damaged or torn.

    :raises UnsupportedVersion: if a newer release wrote the segment (R24).
    """
    for place in (0, HEADER_BYTES // 2):
        end = place + _HEADER.size
        if data[end : end + _CHECKSUM_BYTES] != _checksum(data[place:end]):
            continue
        magic, version, key = _HEADER.unpack_from(data, place)
        if magic == _MAGIC and version > VERSION:
            raise UnsupportedVersion(
                f"the segment has format {version}, but this release reads only up to {VERSION}",
                subject,
                advice="run the release that wrote it",
            )
        if magic == _MAGIC:
            return bytes(key)
    return None


def encode(key: bytes, content: Content, offset: int, group: int) -> tuple[Entry, list[Bytes]]:
    """Encode a small chunk as a record at `offset` in a segment file. Return its index entry and
    the buffers to write there.

    :param key: the segment's checksum salt.
    :param group: the number of the group commit that writes the record.
    """
    description, length = content.description, content.chunk.length
    prefix = _PREFIX.pack(_RECORD_MAGIC, len(description), length, group)
    front = prefix + _checksum(key, _OFFSET.pack(offset), prefix, description) + description
    entry = Entry(content.chunk, offset, offset + len(front))
    padding = -entry.digests_end % ALIGN_BYTES
    return entry, [front, *content.pieces, content.block_digests + _ZEROS[:padding]]


def decode(key: bytes, file: Source, offset: int, size: int) -> Record | None:
    """Return the record at `offset`, or None if no intact record fits in a file of `size` bytes.

    :raises OSError: if the disk failed, which does not imply that the record is damaged.
    """
    found = _read_description(key, _RECORD_MAGIC, file, offset, _MAX_DESCRIPTION_BYTES)
    if found is None:
        return None
    description, length, group = found
    try:
        header = wire.ChunkHeader.FromString(description)
    except DecodeError:
        return None
    chunk = header.chunk
    if len(chunk.id) != CHUNK_ID_BYTES or len(chunk.digest) != DIGEST_BYTES:
        return None
    if chunk.length != length:
        return None
    entry = Entry(Chunk.from_wire(chunk), offset, offset + _FRONT_BYTES + len(description))
    return Record(entry, header, group) if entry.end <= size else None


def next_record(key: bytes, file: Source, offset: int, size: int) -> Record | None:
    """Return the first intact record at or after `offset`, skipping any damage."""
    at = _aligned(offset)
    while at < size:
        data = read(file, _SEARCH_BYTES, at)
        for place in range(0, len(data), ALIGN_BYTES):
            if data.startswith(_RECORD_MAGIC, place):
                record = decode(key, file, at + place, size)
                if record is not None:
                    return record
        at += _SEARCH_BYTES
    return None


def encode_index(key: bytes, entries: Iterable[Entry], offset: int) -> bytes:
    """Encode the end of a full segment file, to be written at `offset`: the index of its records,
    and the trailer that points to the index.
    """
    body = b"".join(
        _ENTRY.pack(one.chunk.id, one.chunk.digest, one.chunk.length, one.record_at, one.bytes_at)
        for one in entries
    )
    prefix = _PREFIX.pack(_INDEX_MAGIC, len(body), 0, 0)
    trailer = _TRAILER.pack(_TRAILER_MAGIC, offset)
    where = _OFFSET.pack(offset)
    return b"".join(
        (prefix, _checksum(key, where, prefix, body), body, trailer, _checksum(key, trailer))
    )


def decode_index(key: bytes, file: Source, size: int) -> list[Entry] | None:
    """Read the index at the end of a full segment file, and return the location of each record.
    Return None if there is no valid index.
    """
    trailer = read(file, TRAILER_BYTES, max(HEADER_BYTES, size - TRAILER_BYTES))
    if len(trailer) != TRAILER_BYTES:
        return None
    if trailer[_TRAILER.size :] != _checksum(key, trailer[: _TRAILER.size]):
        return None
    magic, offset = _TRAILER.unpack_from(trailer)
    found = _read_description(key, _INDEX_MAGIC, file, offset, size)
    if magic != _TRAILER_MAGIC or found is None:
        return None
    return [
        Entry(Chunk(id=ChunkId(id_), length=length, digest=Digest(digest)), record_at, bytes_at)
        for id_, digest, length, record_at, bytes_at in _ENTRY.iter_unpack(found[0])
    ]


def read(file: Source, length: int, offset: int) -> bytes:
    """Read a range, or return no bytes on EIO, which counts as damage to that range only."""
    try:
        return file.pread(length, offset)
    except OSError as error:
        if error.errno != errno.EIO:
            raise
        return b""


def encode_removed(entry: Entry) -> bytes:
    return _REMOVED.pack(entry.chunk.id, entry.record_at)


def decode_removed(data: bytes) -> Iterator[tuple[bytes, int]]:
    """Yield the chunk id and offset of each tombstone, ignoring a torn one at the end."""
    return _REMOVED.iter_unpack(data[: len(data) - len(data) % REMOVED_BYTES])


def _read_description(
    key: bytes, wanted: bytes, file: Source, offset: int, most_bytes: int
) -> tuple[bytes, int, int] | None:
    """Return the serialized chunk header, chunk length and group commit number of the record at
    `offset`, or None if the record is damaged.
    """
    data = read(file, _FIRST_READ_BYTES, offset)
    if len(data) < _FRONT_BYTES:
        return None
    magic, description_bytes, length, group = _PREFIX.unpack_from(data)
    if magic != wanted or description_bytes > most_bytes:
        return None
    end = _FRONT_BYTES + description_bytes
    if end > len(data):
        data += read(file, end - len(data), offset + len(data))
    prefix, description = data[: _PREFIX.size], data[_FRONT_BYTES:end]
    if data[_PREFIX.size : _FRONT_BYTES] != _checksum(
        key, _OFFSET.pack(offset), prefix, description
    ):
        return None
    return description, length, group


def _aligned(offset: int) -> int:
    return -(-offset // ALIGN_BYTES) * ALIGN_BYTES


def _checksum(*pieces: bytes) -> bytes:
    return blake3(b"".join(pieces)).digest(_CHECKSUM_BYTES)
