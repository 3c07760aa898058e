"""The log of a head: segment files, synced group by group (R8).

A segment is named by the index of its first entry, in 20 decimal digits;
:mod:`filegrid.head.log.segment` draws what is in it.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import dataclass
from functools import partial
from itertools import islice

from filegrid.errors import DiskFailed, IntegrityError, NoSpace
from filegrid.head.log.entry import Logged
from filegrid.head.log.segment import (
    DamagedLog,
    Segment,
    encode_group,
    encode_header,
    is_whole,
    scan,
    version_for,
    written,
)
from filegrid.runtime import Disk, File
from filegrid.storage.disk import grid_errors, read_settled, replace_file

_SUFFIX = ".journal"
_MAX_READ_BYTES = 16 * 1024 * 1024
"""After so many a read ends, so that what it gives fits in memory."""

MAX_ZEROS_BYTES = 256 * 1024
"""Written at once. A change may have to wait for them; and Linux keeps them in memory as one piece,
which it goes through at every later sync."""

MOST_TIMES = 4
"""So often the usual length a log may have for heads that are catching up: 1 GiB."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LogSizes:
    """How much of a log is kept, and where.

    :ivar segment_bytes: a segment that has so many gets no further group; compaction frees whole
        segments.
    :ivar recent_entries: kept in memory, and twice as many at most, for heads that are a little
        behind; older ones are read from the log. One of 100 bytes takes 1.6 KB there.
    :ivar recent_bytes: fewer are kept where these are larger, as those of long files. Memory has
        them twice: as they are sent, and read.
    :ivar checkpoint_entries: how many are applied again after a crash, about: some seconds of work.
    :ivar segments: with more than these it is not waited for so many: entries may be long.
    :ivar ahead_bytes: of zeros behind the last group: a second of short files at their quickest.
    """

    segment_bytes: int = 64 * 1024 * 1024
    recent_entries: int = 2048
    recent_bytes: int = 16 * 1024 * 1024
    checkpoint_entries: int = 50_000
    segments: int = 4
    ahead_bytes: int = 32 * 1024 * 1024


USUAL_SIZES = LogSizes()


class Journal:
    """The entries, in order of their indexes, without gaps.

    Methods block; one thread at a time calls them. The properties may be read by any thread.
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
    def open(cls, disk: Disk, folder: str, sizes: LogSizes = USUAL_SIZES) -> Journal:
        """Read and check all of the log; a torn last group, which nobody was told of, is cut.

        :raises IntegrityError: for any other damage (R3).
        :raises UnsupportedVersion: for a log of a later release (R24).
        :raises DiskFailed: where the disk does not read or write.
        """
        with grid_errors(folder):
            disk.make_folders(folder)
            names = [name for name in disk.names(folder) if name.endswith(_SUFFIX)]
            paths = [f"{folder}/{name}" for name in names]
            segments: list[Segment] = []
            for path in paths:
                expected = segments[-1].last_index + 1 if segments else 0
                # Earlier releases went on after a failed sync: it may be whole in memory alone.
                data = read_settled(disk, path, partial(is_whole, path))
                segment = scan(path, data, expected, is_last=path == paths[-1])
                if segment is None:
                    disk.remove(path)
                    disk.sync_folder(folder)
                    continue
                if path != path_of(folder, segment.first_index):
                    raise DamagedLog(path, 0)
                if segment.end < len(data):
                    with closing(disk.open(path, writable=True)) as file:
                        _cut(file, segment.end)
                segments.append(segment)
        return cls(disk, folder, segments, sizes)

    # Where it stands

    @property
    def is_long(self) -> bool:
        """Whether it takes more of the disk than it has to."""
        return len(self._segments) > self.sizes.segments

    @property
    def first_index(self) -> int:
        """Of the oldest entry that is still here; the next one's where there is none."""
        return self._segments[0].first_index if self._segments else 1

    @property
    def last_index(self) -> int:
        """0 where there was never an entry."""
        return self._segments[-1].last_index if self._segments else 0

    @property
    def last_epoch(self) -> int:
        """Of the last entry; 0 where there is none."""
        return next((s.last_epoch for s in reversed(self._segments) if s.last_epoch), 0)

    @property
    def is_too_long(self) -> bool:
        """Whether nobody who is behind can have it kept any more."""
        return len(self._segments) > MOST_TIMES * self.sizes.segments

    @property
    def is_filling(self) -> bool:
        """Whether it has half of that: what can go elsewhere should, for those who are behind."""
        return 2 * len(self._segments) > MOST_TIMES * self.sizes.segments

    def free_bytes(self) -> int:
        """On its disk."""
        with grid_errors(self._folder):
            return self._disk.space(self._folder)[1]

    # Reading and writing

    def read(self, from_index: int, limit: int) -> list[Logged]:
        """Entries from `from_index` on, as many as there are, up to `limit` and to some MiB.

        :raises IntegrityError: where they are not as they were written, or were compacted away.
        """
        if from_index > self.last_index:
            return []
        if from_index < self.first_index:
            raise IntegrityError(f"the log begins only at {self.first_index}", self._folder)
        found: list[Logged] = []
        size = 0
        with grid_errors(self._folder), closing(self._entries(from_index)) as entries:
            for entry in islice(entries, limit):
                found.append(entry)
                size += len(entry.data)
                if size >= _MAX_READ_BYTES:
                    break
        return found

    def append(self, entries: Sequence[Logged]) -> None:
        """Add one group of at least one entry; when this returns it is on stable storage (R16).

        After a failure the journal takes nothing any more: what is on disk is not known then.

        :raises Busy: where it needs another descriptor and there is none; nothing was done then.
        :raises DiskFailed: where it could not be written and synced.
        """
        assert entries[0].index == self.last_index + 1, (entries[0].index, self.last_index)
        group = encode_group(entries)
        segment, version = self._segments[-1] if self._segments else None, version_for(entries)
        is_over = (
            segment is None or segment.end >= self.sizes.segment_bytes or segment.version < version
        )
        with self._or_refuse(opens=is_over or self._file is None):
            if segment is not None and is_over and segment.first_index == entries[0].index:
                self._rewrite(segment, entries)  # nothing is in it, and it has the name
            elif segment is None or is_over:
                self._begin_segment(entries[0].index, group, version)
            else:
                if self._file is None:
                    self._file = self._disk.open(segment.path, writable=True)
                self._file.pwrite_synced([group], segment.end)
                segment.add(written(group, segment.end))

    def write_ahead(self) -> bool:
        """Write some zeros where the next groups will go (:mod:`filegrid.head.log.preallocation`).

        :returns: whether it did: not where there are enough, or the disk has no room for them; nor
            in a segment to which nothing was appended since it was opened or cut.
        :raises DiskFailed: as :meth:`append` does.
        """
        if (file := self._file) is None:
            return False
        length = min(MAX_ZEROS_BYTES, self.sizes.ahead_bytes)
        most = min(self._segments[-1].end + self.sizes.ahead_bytes, self.sizes.segment_bytes)
        with self._or_refuse(opens=False):
            size = file.size()
            if not size < size + length <= most:
                return False
            try:
                with grid_errors(self._folder):
                    file.pwrite([bytes(length)], size)
            except NoSpace:
                return False
            file.datasync()
        return True

    def truncate_from(self, index: int) -> None:
        """Take back the entries from `index` on, which were never committed.

        At every moment the log on disk is whole: first go the later segments, the last first,
        then the one that is cut is replaced by a shorter copy.

        :raises DiskFailed: as :meth:`append` does.
        """
        if index > self.last_index:
            return
        assert index >= self.first_index, (index, self.first_index)
        with self._or_refuse():
            self._close_file()
            while self._segments[-1].first_index > index:
                self._remove(self._segments.pop())
            old = self._segments[-1]
            first, offset = old.group_with(index)
            with closing(self._disk.open(old.path)) as file:
                cut = list(islice(old.read(file, first), index - first))
                # Groups before it stay as they are: a reader takes each whole, and makes objects of
                # all that is in it.
                before = file.pread(offset, 0) if first > old.first_index else b""
            self._rewrite(old, cut, before)

    def compact_below(self, index: int) -> None:
        """Remove the segments that hold only entries below `index`; never the last one.

        The caller knows that the state up to there is on stable storage (R8).

        :raises DiskFailed: as :meth:`append` does.
        """
        with self._or_refuse():
            while len(self._segments) > 1 and self._segments[0].last_index < index:
                self._remove(self._segments.pop(0))

    def begin_at(self, index: int) -> None:
        """Drop all entries; the next one is `index`. The state has all that was before it.

        :raises DiskFailed: as :meth:`append` does.
        """
        with self._or_refuse():
            self._close_file()
            while self._segments:
                self._remove(self._segments.pop())
            path = path_of(self._folder, index)
            with closing(self._disk.create(path)) as file:
                file.pwrite([encode_header(index)], 0)
                file.datasync()
            self._disk.sync_folder(self._folder)
            self._segments.append(Segment(path, index))

    def close(self) -> None:
        with grid_errors(self._folder):
            self._close_file()

    def _begin_segment(self, first_index: int, group: bytearray, version: int) -> None:
        if self._file is not None:  # in any segment but the last, zeros are damage (R3)
            _cut(self._file, self._segments[-1].end)
        self._close_file()
        path = path_of(self._folder, first_index)
        self._file = self._disk.create(path)
        self._file.pwrite([encode_header(first_index, version), group], 0)
        self._file.datasync()
        self._disk.sync_folder(self._folder)
        segment = Segment(path, first_index, version)
        segment.add(written(group, segment.end))
        self._segments.append(segment)

    def _rewrite(self, last: Segment, entries: Sequence[Logged], before: bytes = b"") -> None:
        """Put another segment in place of the last one, in one step.

        :param entries: its last group, or none.
        :param before: what it has before that, of the old one's bytes; without any it begins anew.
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
        self._disk.sync_folder(self._folder)  # each by itself: a crash must leave no gap

    def _close_file(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            file.close()

    def _entries(self, from_index: int) -> Generator[Logged, None, None]:
        for segment in self._segments:
            if segment.last_index >= from_index:
                with closing(self._disk.open(segment.path)) as file:
                    yield from segment.read(file, from_index)

    @contextmanager
    def _or_refuse(self, *, opens: bool = True) -> Iterator[None]:
        """A failure is for good: what a failed write left on disk is not known (R16).

        :param opens: whether descriptors are needed; for want of one nothing is begun.
        """
        if self._failed:
            raise DiskFailed(
                "the log could not be written before", self._folder, advice="start the head again"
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


def path_of(folder: str, first_index: int) -> str:
    """Of the segment that begins with this entry; their order is that of the entries."""
    return f"{folder}/{first_index:020}{_SUFFIX}"
