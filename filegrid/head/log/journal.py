"""The on-disk log of a head: segment files that are synced one group of entries at a time (R8).

Each segment is named after the index of its first entry, in 20 decimal digits.
:mod:`filegrid.head.log.segment` describes the format.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import islice

from filegrid.errors import DiskFailed, IntegrityError, NoSpace
from filegrid.head.log.entry import EncodedEntry
from filegrid.head.log.segment import (
    DamagedLog,
    Segment,
    describe_group,
    encode_group,
    encode_header,
    is_intact,
    scan,
    version_for,
)
from filegrid.runtime import Disk, File
from filegrid.storage.disk import grid_errors, read_durable, replace_file

_SUFFIX = ".journal"
_MAX_READ_BYTES = 16 * 1024 * 1024
"""The size at which a read of the log stops, which bounds its memory use."""

MAX_ZEROS_BYTES = 256 * 1024
"""The most zeros preallocated by one write. A change may have to wait for that write, and Linux
caches it as one unit, which every later sync scans.
"""

MAX_GROWTH_FACTOR = 4
"""How many times its usual size the log may grow for lagging heads: 1 GiB by default."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LogSizes:
    """The size limits of the log on disk and in memory.

    :ivar segment_bytes: the size at which a new segment is started. Compaction frees whole
        segments.
    :ivar recent_entries: the number of entries cached for slightly lagging heads, at times twice as
        many. Older entries are read from disk. A 100-byte entry takes 1.6 KB of memory.
    :ivar recent_bytes: the size limit of that cache, which matters for the large entries of large
        files. Each entry is held twice, serialized and parsed.
    :ivar checkpoint_entries: the number of entries between checkpoints, and so roughly the number
        replayed after a crash, which takes a few seconds.
    :ivar segments: the number of segments above which checkpoints come sooner, since entries can be
        large.
    :ivar ahead_bytes: the space preallocated after the last group: one second of inline writes at
        the peak rate.
    """

    segment_bytes: int = 64 * 1024 * 1024
    recent_entries: int = 2048
    recent_bytes: int = 16 * 1024 * 1024
    checkpoint_entries: int = 50_000
    segments: int = 4
    ahead_bytes: int = 32 * 1024 * 1024


DEFAULT_SIZES = LogSizes()


class Journal:
    """The log entries on disk, in index order and without gaps.

    The methods block, and must be called by one thread at a time. Any thread may read the
    properties.
    """

    def __init__(self, disk: Disk, folder: str, segments: list[Segment], sizes: LogSizes) -> None:
        """Use :meth:`open`."""
        self.sizes = sizes
        self._disk = disk
        self._folder = folder
        self._segments = segments
        self._file: File | None = None
        self._failed = False

    @classmethod
    def open(cls, disk: Disk, folder: str, sizes: LogSizes = DEFAULT_SIZES) -> Journal:
        """Open and verify the whole log, discarding a last write that a crash left incomplete.

        :raises IntegrityError: for any other corruption (R3).
        :raises UnsupportedVersion: for a log written by a later release (R24).
        :raises DiskFailed: if the disk cannot be read or written.
        """
        with grid_errors(folder):
            disk.make_folders(folder)
            names = [name for name in disk.names(folder) if name.endswith(_SUFFIX)]
            paths = [f"{folder}/{name}" for name in names]
            segments: list[Segment] = []
            for path in paths:
                expected = segments[-1].last_index + 1 if segments else 0
                # Earlier releases continued after a failed sync, so the file may be intact only in
                # the page cache.
                data = read_durable(disk, path, partial(is_intact, path))
                segment = scan(path, data, expected, is_last=path == paths[-1])
                if segment is None:
                    disk.remove(path)
                    disk.sync_folder(folder)
                    continue
                if path != segment_path(folder, segment.first_index):
                    raise DamagedLog(path, 0)
                if segment.end < len(data):
                    with closing(disk.open(path, writable=True)) as file:
                        _cut(file, segment.end)
                segments.append(segment)
        return cls(disk, folder, segments, sizes)

    # Properties

    @property
    def is_long(self) -> bool:
        """Whether the log has more segment files than `LogSizes.segments`, so a checkpoint is
        urgent.
        """
        return len(self._segments) > self.sizes.segments

    @property
    def first_index(self) -> int:
        """The index of the oldest entry, or of the next entry if the log is empty."""
        return self._segments[0].first_index if self._segments else 1

    @property
    def last_index(self) -> int:
        """The index of the last entry, or 0 if there has never been one."""
        return self._segments[-1].last_index if self._segments else 0

    @property
    def last_epoch(self) -> int:
        """The epoch of the last entry, or 0 if the log is empty."""
        return next((s.last_epoch for s in reversed(self._segments) if s.last_epoch), 0)

    @property
    def is_too_long(self) -> bool:
        """Whether the log is too large to be retained for lagging heads."""
        return len(self._segments) > MAX_GROWTH_FACTOR * self.sizes.segments

    @property
    def is_filling(self) -> bool:
        """Whether the log is over half its size limit, so that inline writes should be refused."""
        return 2 * len(self._segments) > MAX_GROWTH_FACTOR * self.sizes.segments

    def free_bytes(self) -> int:
        """Return the free space on the log's disk."""
        with grid_errors(self._folder):
            return self._disk.space(self._folder)[1]

    # Reading and writing

    def read(self, from_index: int, limit: int) -> list[EncodedEntry]:
        """Return up to `limit` entries from `from_index` on, stopping after about 16 MiB.

        :raises IntegrityError: if the entries are corrupt or have been compacted away.
        """
        if from_index > self.last_index:
            return []
        if from_index < self.first_index:
            raise IntegrityError(
                f"the log has been compacted, and starts at entry {self.first_index}", self._folder
            )
        found: list[EncodedEntry] = []
        size = 0
        with grid_errors(self._folder), closing(self._entries(from_index)) as entries:
            for entry in islice(entries, limit):
                found.append(entry)
                size += len(entry.data)
                if size >= _MAX_READ_BYTES:
                    break
        return found

    def append(self, entries: Sequence[EncodedEntry]) -> None:
        """Append one or more entries as a group, and return once they are on stable storage (R16).

        After a failure the journal rejects all writes, because the contents of the disk are
        unknown.

        :raises Busy: if no file descriptor is available; nothing was written.
        :raises DiskFailed: if the group could not be written and synced.
        """
        assert entries[0].index == self.last_index + 1, (entries[0].index, self.last_index)
        group = encode_group(entries)
        segment, version = self._segments[-1] if self._segments else None, version_for(entries)
        is_over = (
            segment is None or segment.end >= self.sizes.segment_bytes or segment.version < version
        )
        with self._writing(opens=is_over or self._file is None):
            if segment is not None and is_over and segment.first_index == entries[0].index:
                self._rewrite(segment, entries)  # it is empty and already has this name
            elif segment is None or is_over:
                self._begin_segment(entries[0].index, group, version)
            else:
                if self._file is None:
                    self._file = self._disk.open(segment.path, writable=True)
                self._file.pwrite_synced([group], segment.end)
                segment.add(describe_group(group, segment.end))

    def preallocate(self) -> bool:
        """Write zeros after the end of the log (:mod:`filegrid.head.log.preallocation`).

        :returns: whether any were written. None are if enough space is preallocated, the disk is
            full, or nothing was appended since the segment was opened or truncated.
        :raises DiskFailed: if the write or sync fails.
        """
        if (file := self._file) is None:
            return False
        length = min(MAX_ZEROS_BYTES, self.sizes.ahead_bytes)
        max_size = min(self._segments[-1].end + self.sizes.ahead_bytes, self.sizes.segment_bytes)
        with self._writing(opens=False):
            size = file.size()
            if not size < size + length <= max_size:
                return False
            try:
                with grid_errors(self._folder):
                    file.pwrite([bytes(length)], size)
            except NoSpace:
                return False
            file.datasync()
        return True

    def truncate_from(self, index: int) -> None:
        """Discard the uncommitted entries from `index` on.

        The log on disk stays valid throughout: later segments are removed in reverse order, and
        then the segment that contains `index` is replaced by a shorter copy.

        :raises DiskFailed: if a write or sync fails.
        """
        if index > self.last_index:
            return
        assert index >= self.first_index, (index, self.first_index)
        with self._writing():
            self._close_file()
            while self._segments[-1].first_index > index:
                self._remove(self._segments.pop())
            old = self._segments[-1]
            first, offset = old.group_with(index)
            with closing(self._disk.open(old.path)) as file:
                cut = list(islice(old.read(file, first), index - first))
                # Keep the earlier groups separate, because a reader loads and parses a whole group
                # at once.
                before = file.pread(offset, 0) if first > old.first_index else b""
            self._rewrite(old, cut, before)

    def compact_below(self, index: int) -> None:
        """Remove the segments, except the last, that hold only entries below `index`.

        The caller must have checkpointed the metadata database up to that index (R8).

        :raises DiskFailed: if a removal or sync fails.
        """
        with self._writing():
            while len(self._segments) > 1 and self._segments[0].last_index < index:
                self._remove(self._segments.pop(0))

    def begin_at(self, index: int) -> None:
        """Discard all entries and restart the log at `index`.

        The metadata database must already include all earlier entries.

        :raises DiskFailed: if a write or sync fails.
        """
        with self._writing():
            self._close_file()
            while self._segments:
                self._remove(self._segments.pop())
            path = segment_path(self._folder, index)
            with closing(self._disk.create(path)) as file:
                file.pwrite([encode_header(index)], 0)
                file.datasync()
            self._disk.sync_folder(self._folder)
            self._segments.append(Segment(path, index))

    def close(self) -> None:
        with grid_errors(self._folder):
            self._close_file()

    def _begin_segment(self, first_index: int, group: bytearray, version: int) -> None:
        if self._file is not None:  # only the last segment may end with zeros (R3)
            _cut(self._file, self._segments[-1].end)
        self._close_file()
        path = segment_path(self._folder, first_index)
        self._file = self._disk.create(path)
        self._file.pwrite([encode_header(first_index, version), group], 0)
        self._file.datasync()
        self._disk.sync_folder(self._folder)
        segment = Segment(path, first_index, version)
        segment.add(describe_group(group, segment.end))
        self._segments.append(segment)

    def _rewrite(self, last: Segment, entries: Sequence[EncodedEntry], before: bytes = b"") -> None:
        """Atomically replace the last segment.

        :param entries: the new segment's last group, which may be empty.
        :param before: the bytes to keep from the old segment; if empty, a new header is written.
        """
        self._close_file()
        data = before or encode_header(last.first_index, version_for(entries))
        if entries:
            data += encode_group(entries)
        segment = scan(last.path, data, last.first_index, is_last=False)
        assert segment is not None
        replace_file(self._disk, last.path, data)
        self._segments[-1] = segment

    def _remove(self, segment: Segment) -> None:
        self._disk.remove(segment.path)
        self._disk.sync_folder(self._folder)  # sync each removal, so that a crash leaves no gap

    def _close_file(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            file.close()

    def _entries(self, from_index: int) -> Generator[EncodedEntry, None, None]:
        for segment in self._segments:
            if segment.last_index >= from_index:
                with closing(self._disk.open(segment.path)) as file:
                    yield from segment.read(file, from_index)

    @contextmanager
    def _writing(self, *, opens: bool = True) -> Iterator[None]:
        """Guard a log write. If it fails, the log's contents are unknown, so refuse all others
        (R16).

        :param opens: whether the block needs a file descriptor. If none is available, it is not
            run.
        """
        if self._failed:
            raise DiskFailed(
                "an earlier write to the log failed", self._folder, advice="restart the head"
            )
        with grid_errors(self._folder):
            if opens:
                self._disk.names(self._folder)
            self._failed = True
            yield
        self._failed = False


def _cut(file: File, end: int) -> None:
    if file.size() > end:
        file.truncate(end)
        file.datasync()


def segment_path(folder: str, first_index: int) -> str:
    """Return the path of the segment that starts at an index. Paths sort in log order."""
    return f"{folder}/{first_index:020}{_SUFFIX}"
