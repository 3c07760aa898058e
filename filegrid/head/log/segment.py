"""The format of a journal segment: a header followed by groups of entries.

A segment starts with a 32-byte header. All numbers are big-endian::

    offset  length
         0       6  b"FGJRNL"
         6       2  version: 2 where an entry may raise the log's level, else 1
         8       8  index of the first entry
        16      16  checksum: BLAKE3 of bytes 0 to 15, cut to 16 bytes

The groups follow, each written and synced as a unit::

    offset  length
         0       4  b"FGgp"
         4       4  bytes of payload, at most MAX_GROUP_BYTES
         8       8  index of the first entry
        16       8  index of the last entry
        24       8  epoch of the last entry
        32      16  checksum: BLAKE3 of bytes 0 to 31 and the payload, cut to 16 bytes
        48          payload: for each entry 4 bytes of length and a journal_pb2.Entry

The last segment may end with zeros, which every release truncates like a torn group.
"""

from __future__ import annotations

import struct
from array import array
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from blake3 import blake3

from filegrid.errors import GridError, IntegrityError, UnsupportedVersion
from filegrid.formats import LOG
from filegrid.head.log.entry import EncodedEntry
from filegrid.model import hash_into
from filegrid.runtime import File
from filegrid.storage.data_folder import REJOIN_ADVICE

MAX_GROUP_BYTES = 128 * 1024 * 1024
"""The largest valid group of log entries, far above any real one. A larger group is corrupt."""

_HEADER = struct.Struct(">6sHQ")
_GROUP = struct.Struct(">4sIQQQ")
_LENGTH = struct.Struct(">I")
_MAGIC = b"FGJRNL"
_GROUP_MAGIC = b"FGgp"
_CHECKSUM_BYTES = 16
_HEADER_BYTES = _HEADER.size + _CHECKSUM_BYTES
_GROUP_BYTES = _GROUP.size + _CHECKSUM_BYTES


class DamagedLog(IntegrityError):
    """The error for a log that is corrupt from some offset on.

    :ivar offset: the offset in the segment `subject` up to which the log is intact.
    """

    def __init__(self, path: str, offset: int) -> None:
        super().__init__(f"the log is damaged at byte {offset}", path, advice=REJOIN_ADVICE)
        self.offset = offset


def _checksum(*pieces: bytes | memoryview) -> bytes:
    hasher = blake3()
    for piece in pieces:
        hash_into(hasher, piece)
    return hasher.digest(_CHECKSUM_BYTES)


def version_for(entries: Sequence[EncodedEntry]) -> int:
    """Return the lowest segment format version that may hold these log entries.

    The first release would skip an entry that raises the feature level and misread the rest, so it
    must be made to reject the whole log.
    """
    return 2 if any(one.entry.command.HasField("raise_level") for one in entries) else 1


def encode_header(first_index: int, version: int = 1) -> bytes:
    header = _HEADER.pack(_MAGIC, version, first_index)
    return header + _checksum(header)


def encode_group(entries: Sequence[EncodedEntry]) -> bytearray:
    """Serialize a non-empty group of entries."""
    payload = [piece for one in entries for piece in (_LENGTH.pack(len(one.data)), one.data)]
    length = sum(map(len, payload))
    assert length <= MAX_GROUP_BYTES, length
    first, last = entries[0], entries[-1]
    head = _GROUP.pack(_GROUP_MAGIC, length, first.index, last.index, last.epoch)
    # Hash the header and payload in one contiguous piece, then shift the header to fit the
    # checksum.
    group = bytearray().join([bytes(_CHECKSUM_BYTES), head, *payload])
    group[:_GROUP_BYTES] = head + _checksum(memoryview(group)[_CHECKSUM_BYTES:])
    return group


@dataclass(frozen=True, slots=True, kw_only=True)
class Group:
    """The decoded header of a group of log entries written together, with its offset in the
    segment.
    """

    offset: int
    end: int
    first_index: int
    last_index: int
    last_epoch: int


class Segment:
    """The in-memory index of the entry groups in one log segment file. The entries stay on disk."""

    def __init__(self, path: str, first_index: int, version: int = 1) -> None:
        self.path = path
        self.version = version
        self.first_index = first_index
        self.last_index = first_index - 1
        self.last_epoch = 0
        self.end = _HEADER_BYTES
        """The offset at which the next group is written."""
        self._firsts = array("Q")
        self._offsets = array("Q")

    def add(self, group: Group) -> None:
        """Add a group of log entries, just written at :attr:`end`, to the segment's in-memory
        index.
        """
        self._firsts.append(group.first_index)
        self._offsets.append(group.offset)
        self.last_index = group.last_index
        self.last_epoch = group.last_epoch
        self.end = group.end

    def group_with(self, index: int) -> tuple[int, int]:
        """Return the first log index and the file offset of the group of entries that contains
        `index`.
        """
        place = bisect_right(self._firsts, index) - 1
        return self._firsts[place], self._offsets[place]

    def read(self, file: File, from_index: int) -> Iterator[EncodedEntry]:
        """Yield the entries from `from_index` on.

        :raises IntegrityError: if a group is corrupt.
        """
        place = max(0, bisect_right(self._firsts, from_index) - 1)
        for offset in self._offsets[place:]:
            data = file.pread(_GROUP_BYTES, offset)
            if len(data) == _GROUP_BYTES:
                length = _GROUP.unpack_from(data)[1]
                data += file.pread(min(length, MAX_GROUP_BYTES), offset + _GROUP_BYTES)
            if decode_group(data, 0) is None:
                raise DamagedLog(self.path, offset)
            for entry in _entries(data):
                if entry.index >= from_index:
                    yield entry


def _entries(group: bytes) -> Iterator[EncodedEntry]:
    at = _GROUP_BYTES
    while at < len(group):
        (length,) = _LENGTH.unpack_from(group, at)
        at += _LENGTH.size
        yield EncodedEntry.parse(group[at : at + length])
        at += length


def decode_group(data: bytes, offset: int) -> Group | None:
    """Decode the group of log entries at `offset`; return None if it is incomplete or corrupt."""
    payload_at = offset + _GROUP_BYTES
    if payload_at > len(data):
        return None
    magic, length, first, last, epoch = _GROUP.unpack_from(data, offset)
    end = payload_at + length
    if magic != _GROUP_MAGIC or length > MAX_GROUP_BYTES or end > len(data):
        return None
    head_end = offset + _GROUP.size
    with memoryview(data) as view:
        checksum = _checksum(view[offset:head_end], view[payload_at:end])
    if checksum != data[head_end:payload_at]:
        return None
    return Group(offset=offset, end=end, first_index=first, last_index=last, last_epoch=epoch)


def describe_group(group: bytearray, offset: int) -> Group:
    """Return the header of a group of log entries from :func:`encode_group`, to be written at
    `offset`.
    """
    _, length, first, last, epoch = _GROUP.unpack_from(group)
    end = offset + _GROUP_BYTES + length
    return Group(offset=offset, end=end, first_index=first, last_index=last, last_epoch=epoch)


def scan(path: str, data: bytes, expected_index: int, *, is_last: bool) -> Segment | None:
    """Verify the contents of a segment file and return its index.

    :param expected_index: the required index of its first entry, or 0 to accept any.
    :param is_last: whether this is the last segment, whose last group may be torn (R3). The caller
        must then truncate it at :attr:`Segment.end`. If the header is torn, None is returned.
    :raises IntegrityError: for any corruption other than a torn end.
    :raises UnsupportedVersion: for a segment written by a later release (R24).
    """
    header = data[:_HEADER_BYTES]
    if len(header) < _HEADER_BYTES or _checksum(header[: _HEADER.size]) != header[_HEADER.size :]:
        if is_last and next_intact_group(data, 0, expected_index) is None:
            return None
        raise DamagedLog(path, 0)
    magic, version, first_index = _HEADER.unpack_from(header)
    if magic != _MAGIC or version not in LOG.releases:
        raise UnsupportedVersion(
            f"the log has format version {version}, but this release reads version {LOG.newest}",
            path,
            advice="run the release that wrote it, or a later one",
        )
    if expected_index not in (0, first_index):
        raise DamagedLog(path, 0)
    segment = Segment(path, first_index, version)
    while segment.end < len(data):
        group = decode_group(data, segment.end)
        if group is None:
            if is_last and next_intact_group(data, segment.end, segment.last_index + 1) is None:
                break  # a torn end: no valid group follows
            raise DamagedLog(path, segment.end)
        if group.first_index != segment.last_index + 1 or group.last_index < group.first_index:
            raise DamagedLog(path, segment.end)
        segment.add(group)
    return segment


def is_intact(path: str, data: bytes) -> bool:
    """Return whether a segment is neither corrupt nor torn."""
    try:
        segment = scan(path, data, 0, is_last=True)
    except GridError:
        return False
    return segment is not None and data.count(0, segment.end) == len(data) - segment.end


def next_intact_group(data: bytes, offset: int, index: int = 0) -> Group | None:
    """Return the first uncorrupted group of log entries after byte `offset` of a segment that
    starts at entry `index` or later, or None.
    """
    while (offset := data.find(_GROUP_MAGIC, offset + 1)) >= 0:
        group = decode_group(data, offset)
        if group is not None and group.first_index >= index:
            return group
    return None


def intact_groups(data: bytes) -> Iterator[list[EncodedEntry]]:
    """Yield the entries of each intact group in a segment, skipping corrupt regions."""
    offset = 0
    while (group := next_intact_group(data, offset)) is not None:
        yield [*_entries(data[group.offset : group.end])]
        offset = group.end - 1
