"""Operations on one segment file: create, load at startup, finish, truncate and remove.

All functions block, and raise OSError if the disk fails.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing, suppress
from dataclasses import dataclass

from twisted.logger import Logger

from filegrid.chunk import record
from filegrid.chunk.record import Entry, Record, Source
from filegrid.errors import IntegrityError
from filegrid.hashing import BlockVerifier
from filegrid.runtime import Disk, File
from filegrid.storage.disk import read_file

_log = Logger()


@dataclass(slots=True, kw_only=True, eq=False)
class Segment:
    """The in-memory state of a segment, an append-only file in which each small chunk is one
    record. Record data stays on disk.

    :ivar end: the offset of the next record.
    :ivar live_bytes: the total size of live records.
    :ivar dead_bytes: the total size of removed records.
    :ivar groups: the number of group commits written.
    :ivar unread: whether the segment could not be read completely and reliably at startup. A later
        start may succeed, so the file is neither truncated nor removed.
    """

    path: str
    key: bytes
    end: int = record.HEADER_BYTES
    live_bytes: int = 0
    dead_bytes: int = 0
    groups: int = 0
    unread: bool = False


def create(disk: Disk, path: str, key: bytes) -> tuple[Segment, File]:
    """Create a segment and sync it before use, so that an unreadable header always means damage."""
    file = disk.create(path)
    try:
        file.pwrite([record.encode_header(key)], 0)
        file.datasync()
        disk.sync_folder(path.rpartition("/")[0])
    except OSError:
        file.close()
        with suppress(OSError):
            disk.remove(path)
        raise
    return Segment(path=path, key=key), file


def load(disk: Disk, path: str) -> tuple[Segment, list[Entry]] | None:
    """Load a segment of an earlier run with its live records. Return None if it is unreadable.

    A torn tail is truncated. Records are never appended to a segment of an earlier run.

    :raises UnsupportedVersion: if a newer release wrote the segment.
    """
    with closing(disk.open(path)) as opened:
        file, size = _ErrorTrackingFile(opened), opened.size()
        key = record.decode_header(record.read(file, record.HEADER_BYTES, 0), path)
        if key is None:
            if size <= record.HEADER_BYTES:  # torn at creation: it never held a record
                return Segment(path=path, key=b""), []
            _log.error("ignoring segment {path}: its header is unreadable", path=path)
            return None
        entries = record.decode_index(key, file, size)
        segment = Segment(path=path, key=key, end=size)
        ended = entries is not None
        if entries is None:
            try:
                disk.settle(path)  # after a failed sync, a group may be only in the cache
            except OSError as error:
                # The disk may have become read-only. Keep the group: it may be the only copy.
                _log.warn(
                    "cannot confirm that segment {path} is durable: {error}", path=path, error=error
                )
                file.failed = True
            entries = _scan(segment, file, size)
        segment.unread = file.failed
    gone = _removed(disk, path)
    if segment.unread:
        _log.error("segment {path} is partly unreadable and will not be modified", path=path)
    elif not ended:
        _end(disk, segment, entries, size)
    live = []
    for one in entries:
        if (one.chunk.id, one.record_at) in gone:
            segment.dead_bytes += one.size
        else:
            live.append(one)
    return segment, live


def _end(disk: Disk, segment: Segment, entries: list[Entry], size: int) -> None:
    """Truncate any torn tail and write the index, so that the next start is fast."""
    try:
        with closing(disk.open(segment.path, writable=True)) as file:
            if segment.end < size:
                file.truncate(segment.end)
            end(segment, file, entries)
    except OSError as error:  # such as a full disk; the next start scans the segment again
        _log.warn(
            "cannot write the index of segment {path}: {error}", path=segment.path, error=error
        )


def end(segment: Segment, file: File, entries: Iterable[Entry]) -> None:
    """Finish a segment by writing its index. No records may be appended afterwards."""
    index = record.encode_index(segment.key, entries, segment.end)
    file.pwrite([index], segment.end)
    file.datasync()
    segment.end += len(index)


def mark_removed(
    disk: Disk, segment: Segment, entries: Iterable[Entry], *, durable: bool = False
) -> None:
    """Append tombstones for these records."""
    path = _removed_path(segment.path)
    data = b"".join(map(record.encode_removed, entries))
    try:
        file = disk.open(path, writable=True)
    except FileNotFoundError:
        file = disk.create(path)
    with closing(file):
        size = file.size()
        file.pwrite([data], size - size % record.REMOVED_BYTES)
        if durable:
            file.datasync()
    if durable:
        disk.sync_folder(path.rpartition("/")[0])


def cut(disk: Disk, segment: Segment, end: int) -> None:
    """Truncate the segment at `end`. No live record may lie beyond that offset.

    No sync is needed, because any record that a crash restores is either removed or durable
    elsewhere. Truncation drops the index, so the next start scans the segment.
    """
    if end < segment.end:
        with closing(disk.open(segment.path, writable=True)) as file:
            file.truncate(end)
        segment.end = end


def remove(disk: Disk, segment: Segment) -> None:
    """Delete a segment file and its tombstone file. If a crash leaves either behind, the next start
    finds it.
    """
    for path in (segment.path, _removed_path(segment.path)):
        with suppress(FileNotFoundError):
            disk.remove(path)


class _ErrorTrackingFile:
    """A file wrapper that records whether any read failed."""

    def __init__(self, file: Source) -> None:
        self._file = file
        self.failed = False

    def pread(self, length: int, offset: int) -> bytes:
        try:
            return self._file.pread(length, offset)
        except OSError:
            self.failed = True
            raise


def _scan(segment: Segment, file: Source, size: int) -> list[Entry]:
    """Scan a segment that has no index, and set :attr:`Segment.end` to the end of its last intact
    record.

    Records are synced in groups, each after the previous one, so a broken record in the last group
    is a torn write that was never acknowledged. Earlier damage affects only the records that it
    hits. Their chunk ids are unreadable, so the heads see those replicas as missing.
    """
    found: list[Record] = []
    at = record.HEADER_BYTES
    while at < size:
        one = record.decode(segment.key, file, at, size)
        if one is None:
            one = record.next_record(segment.key, file, at + record.ALIGN_BYTES, size)
            if one is None:
                break
            _log.error(
                "segment {path} is damaged from byte {start} to {end}",
                path=segment.path,
                start=at,
                end=one.entry.record_at,
            )
        found.append(one)
        at = one.entry.end
    last = found[-1].group if found else 0
    whole = [one.entry for one in found if one.group != last or read_back(one.entry, file)]
    segment.end = whole[-1].end if whole else record.HEADER_BYTES
    return whole


def read_back(entry: Entry, file: Source) -> tuple[bytes, bytes] | None:
    """Return a record's data and block digests, or None if they fail verification."""
    data = record.read(file, entry.digests_end - entry.bytes_at, entry.bytes_at)
    length = entry.chunk.length
    content, digests = data[:length], data[length:]
    try:
        BlockVerifier(entry.chunk, digests).check(0, content)
    except IntegrityError:
        return None
    return content, digests


def _removed(disk: Disk, path: str) -> set[tuple[bytes, int]]:
    try:
        return set(record.decode_removed(read_file(disk, _removed_path(path))))
    except FileNotFoundError:
        return set()


def _removed_path(path: str) -> str:
    return f"{path}.removed"
