"""Write a zip archive as a stream, in a form that can also be read as a stream.

The standard library's writer puts the CRC after the data of every entry when it cannot seek.
Streaming readers such as Java's ZipInputStream accept that only for deflated entries, whose end
they can detect, and Java 17 misreads the zip64 sizes that it uses from 2 GiB to 4 GiB.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import AsyncGenerator, Iterator
from struct import pack
from typing import NamedTuple
from zlib import crc32

from filegrid.http.messages import Pieces

_STORED, _DEFLATED = 0, 8
_HAS_DESCRIPTOR, _UTF8 = 1 << 3, 1 << 11
_VERSION, _VERSION_ZIP64, _MADE_ON_UNIX = 20, 45, 3 << 8

_MAX_16, _MAX_32 = 0xFFFF, 0xFFFFFFFF
_BLOCK_BYTES, _BLOCK_HEADER_BYTES = 0xFFFF, 5
"""The maximum data size and the header size of an uncompressed deflate block (RFC 1951, 3.2.4)."""

_DIRECTORY_PIECE_BYTES = 256 * 1024

_DOS_EARLIEST, _DOS_LATEST = 315_532_800, 4_354_819_198
"""The range of a DOS timestamp (the years 1980 to 2107), in seconds since 1970."""
_NTFS_EPOCH_SECONDS = 11_644_473_600
"""The seconds between the NTFS epoch (1601) and the Unix epoch (1970)."""


class Entry(NamedTuple):
    """A file, folder or symbolic link in an archive."""

    name: str
    """The path in the archive. That of a folder ends with a slash."""
    mode: int
    """File type and permissions, as in ``st_mode``."""
    modified: int
    """The modification time, in seconds since 1970."""


class ZipStream:
    """Produces the bytes of one archive. The caller sends them in order."""

    def __init__(self) -> None:
        self._offset = 0
        self._count = 0
        self._directory = deque([bytearray()])

    def whole(self, entry: Entry, data: bytes) -> bytes:
        """Return the local header and the data of a zip entry whose contents are in memory."""
        size, crc = len(data), crc32(data)
        header = _local_header(entry, _STORED, crc, size, is_zip64=False)
        self._record(entry, _STORED, crc, size, size)
        self._offset += len(header) + size
        return header + data

    async def streamed(self, entry: Entry, size: int, body: Pieces) -> AsyncGenerator[bytes, None]:
        """Yield the bytes of a zip entry whose contents are streamed, as uncompressed deflate
        blocks. `size` must be at least 1.
        """
        framed_size = size + _BLOCK_HEADER_BYTES * -(-size // _BLOCK_BYTES)
        is_zip64 = framed_size > _MAX_32
        header = _local_header(entry, _DEFLATED, 0, 0, is_zip64=is_zip64)
        yield header
        crc = done = 0
        async for piece in body:
            crc = crc32(piece, crc)
            yield b"".join(_blocks(memoryview(piece), done, size))
            done += len(piece)
        assert done == size > 0
        descriptor = pack("<4sLQQ" if is_zip64 else "<4sLLL", b"PK\7\10", crc, framed_size, size)
        yield descriptor
        self._record(entry, _DEFLATED, crc, framed_size, size)
        self._offset += len(header) + framed_size + len(descriptor)

    def end(self) -> Iterator[bytes]:
        """Yield the central directory, which ends the archive."""
        count, start, size = self._count, self._offset, sum(map(len, self._directory))
        while self._directory:
            yield bytes(self._directory.popleft())
        if count >= _MAX_16 or max(start, size) >= _MAX_32:
            versions = (_MADE_ON_UNIX | _VERSION_ZIP64, _VERSION_ZIP64)
            yield pack("<4sQHH8x4Q", b"PK\6\6", 44, *versions, count, count, size, start)
            yield pack("<4s4xQL", b"PK\6\7", start + size, 1)
        count, size, start = min(count, _MAX_16), min(size, _MAX_32), min(start, _MAX_32)
        yield pack("<4s4xHHLL2x", b"PK\5\6", count, count, size, start)

    def _record(self, entry: Entry, method: int, crc: int, framed_size: int, size: int) -> None:
        """Add a record to the zip central directory for the entry that starts at the current
        archive offset.
        """
        name, extra, offset = entry.name.encode(), _utc_time(entry.modified), self._offset
        is_zip64 = max(framed_size, offset) >= _MAX_32
        if is_zip64:
            extra = pack("<HH3Q", 1, 24, size, framed_size, offset) + extra
            size = framed_size = offset = _MAX_32
        if len(self._directory[-1]) >= _DIRECTORY_PIECE_BYTES:
            self._directory.append(bytearray())
        self._directory[-1] += (
            pack("<4sH", b"PK\1\2", _MADE_ON_UNIX | _VERSION_ZIP64)
            + _description(entry, method, is_zip64=is_zip64)
            + pack("<3LHH6x", crc, framed_size, size, len(name), len(extra))
            + pack("<LL", entry.mode << 16, offset)
            + name
            + extra
        )
        self._count += 1


def _local_header(entry: Entry, method: int, crc: int, size: int, *, is_zip64: bool) -> bytes:
    name, extra = entry.name.encode(), _utc_time(entry.modified)
    if is_zip64:
        extra, size = pack("<HH16x", 1, 16) + extra, _MAX_32
    return (
        b"PK\3\4"
        + _description(entry, method, is_zip64=is_zip64)
        + pack("<3LHH", crc, size, size, len(name), len(extra))
        + name
        + extra
    )


def _description(entry: Entry, method: int, *, is_zip64: bool) -> bytes:
    """Pack the version, flags, compression method and DOS time of a zip entry, which its local
    header and its central directory record share.
    """
    at = time.gmtime(min(max(entry.modified, _DOS_EARLIEST), _DOS_LATEST))
    return pack(
        "<5H",
        _VERSION_ZIP64 if is_zip64 else _VERSION,
        _UTF8 | (_HAS_DESCRIPTOR if method == _DEFLATED else 0),
        method,
        at.tm_hour << 11 | at.tm_min << 5 | at.tm_sec // 2,
        (at.tm_year - 1980) << 9 | at.tm_mon << 5 | at.tm_mday,
    )


def _utc_time(seconds: int) -> bytes:
    """Pack the zip extra fields that give a modification time in UTC. They are needed because zip
    readers interpret the standard DOS timestamp as local time.
    """
    fields = b""
    if 0 <= seconds <= _MAX_32:
        fields += pack("<2sHBL", b"UT", 5, 1, seconds)
    if not 0 <= seconds < 1 << 31:  # readers disagree on whether "UT" is signed; add the NTFS field
        ticks = (seconds + _NTFS_EPOCH_SECONDS) * 10_000_000
        fields += pack("<HH4xHH3Q", 0x000A, 32, 1, 24, ticks, ticks, ticks)
    return fields


def _blocks(piece: memoryview, offset: int, size: int) -> Iterator[bytes | memoryview]:
    """Yield a piece of file data, inserting a deflate block header at each block boundary. The
    piece starts at `offset` in a file of `size` bytes.
    """
    while piece:
        used = offset % _BLOCK_BYTES
        if not used:
            length = min(_BLOCK_BYTES, size - offset)
            yield pack("<?HH", offset + length == size, length, length ^ _MAX_16)
        part, piece = piece[: _BLOCK_BYTES - used], piece[_BLOCK_BYTES - used :]
        yield part
        offset += len(part)
