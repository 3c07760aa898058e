"""Store small chunks in shared segment files, with one sync for many chunks (group commit).

Segments are the files ``segments/N`` in the data folder, where N is 16 hexadecimal digits. The
index of chunk locations is kept in memory and rebuilt from the segments at startup. Segments are
filled one at a time. Removals leave holes, and a segment that is mostly holes is compacted by
moving its live records to the active segment (:mod:`filegrid.chunk.compaction`).
"""

from __future__ import annotations

import random
import re
import threading
from collections.abc import Iterable, Sequence
from contextlib import closing, suppress

from twisted.logger import Logger

from filegrid.chunk import compaction, record, segment
from filegrid.chunk.compaction import Compaction
from filegrid.chunk.record import Content, Entry
from filegrid.chunk.segment import Segment
from filegrid.errors import GridError, IntegrityError, InternalError, NoSuchChunk
from filegrid.model import Chunk, ChunkId
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import Bytes, Disk, File
from filegrid.storage.disk import grid_errors, remove_on_error

SEGMENT_BYTES = 64 * 1024 * 1024
"""The size of a full segment. It bounds both the scan at startup and one compaction."""

MAX_GROUP_BYTES = 8 * 1024 * 1024
"""The maximum data in one group commit. With more, the first chunk waits noticeably for the
last.
"""

SHORT_BYTES = 32 * 1024
"""If the records of a group commit average fewer bytes than this, they are joined into one buffer,
which is faster than writing many small ones.
"""

_NAME = re.compile("[0-9a-f]{16}")


class _PendingWrite:
    """A chunk queued for a group commit, with its old location if compaction is moving it."""

    __slots__ = ("content", "done", "error", "moved_from")

    def __init__(self, content: Content, moved_from: tuple[Segment, Entry] | None) -> None:
        self.content = content
        self.moved_from = moved_from
        self.done = False
        self.error: GridError | None = None


class Segments:
    """The store for small chunks on one disk, which packs them into append-only files called
    segments. The methods block and are thread-safe.

    :param folder: the folder that contains the segments.
    :param random: generates the checksum salt of each new segment.
    :param segment_bytes: the size at which a segment is full.
    """

    log = Logger()

    def __init__(
        self, disk: Disk, folder: str, random: random.Random, segment_bytes: int = SEGMENT_BYTES
    ) -> None:
        self._disk = disk
        self._folder = folder
        self._random = random
        self._segment_bytes = segment_bytes
        self._writing = threading.Lock()  # held while writing a group; guards the next three
        self._active: Segment | None = None
        self._file: File | None = None
        self._entries: list[Entry] = []  # in the active segment
        self._compacting = threading.Lock()  # guards the next attribute
        self._compaction: Compaction | None = None  # the compaction in progress
        self._marking = threading.Lock()  # held while writing tombstones
        self._lock = threading.Lock()  # guards the rest; never held during I/O
        self._waiting: list[_PendingWrite] = []
        self._places: dict[ChunkId, tuple[Segment, Entry]] = {}
        self._segments: dict[str, Segment] = {}
        self._last_number = 0

    def __contains__(self, chunk_id: object) -> bool:
        return chunk_id in self._places

    def load(self) -> list[Chunk]:
        """Load all segments. Call this before any other method, and again after a lost disk
        returns.

        :raises UnsupportedVersion: if a newer release wrote a segment.
        :raises OSError: if the folder cannot be read.
        """
        # Block writers until loading ends. Otherwise a group could be acknowledged in a segment
        # that was read a moment earlier and is about to be treated as empty.
        with self._compacting, self._writing:
            if self._file is not None:
                self._close_active(self._file)
            self._compaction = None
            with self._lock:
                self._places.clear()
                self._segments.clear()
            self._read_all()
            return [entry.chunk for _, entry in self._all_places()]

    def _read_all(self) -> None:
        self._disk.make_folders(self._folder)
        names = self._disk.names(self._folder)
        for name in names:
            number = name.removesuffix(".removed")
            if not _NAME.fullmatch(number):
                continue  # not a segment file
            self._last_number = max(self._last_number, int(number, 16))
            if name != number:
                if number not in names:
                    with suppress(OSError):  # retried at the next start
                        self._disk.remove(f"{self._folder}/{name}")
                continue
            found = segment.load(self._disk, f"{self._folder}/{name}")
            if found is not None:
                self._register(*found)
        # A killed process may have left an unsynced directory entry. A segment receives no records
        # until its entry is durable, so a failure to sync here is harmless.
        with suppress(OSError):
            self._disk.sync_folder(self._folder)

    def ids(self) -> list[ChunkId]:
        with self._lock:
            return list(self._places)

    def write(self, contents: Sequence[Content]) -> list[GridError | None]:
        """Store chunks. Return None for each one that is now durable (R16), or else its error.

        Concurrent writes from other threads share the same sync.
        """
        return self._write([_PendingWrite(content, None) for content in contents])

    def place(self, chunk_id: ChunkId) -> tuple[Segment, Entry]:
        """Return the segment that holds a chunk, and the chunk's entry in it.

        :raises NoSuchChunk: if no segment holds the chunk.
        """
        with self._lock:
            place = self._places.get(chunk_id)
        if place is None:
            raise NoSuchChunk("the chunk is not on this server", chunk_id.hex())
        return place

    def open(self, chunk_id: ChunkId) -> tuple[File, Segment, Entry]:
        """Open a chunk's segment file. If compaction later moves the chunk and truncates the file,
        reads return fewer bytes than requested.
        """
        while True:
            where, entry = self.place(chunk_id)
            try:
                return self._disk.open(where.path), where, entry
            except FileNotFoundError:
                if self.place(chunk_id) == (where, entry):  # not moved by compaction meanwhile
                    raise

    def header(self, chunk_id: ChunkId) -> wire.ChunkHeader:
        """Return the header stored with a chunk.

        :raises IntegrityError: if the chunk's record is damaged.
        """
        while True:
            file, where, entry = self.open(chunk_id)
            with closing(file):
                found = record.decode(where.key, file, entry.record_at, file.size())
            if found is not None and found.entry == entry:
                return found.header
            if self.place(chunk_id) == (where, entry):  # not moved by compaction meanwhile
                raise IntegrityError("the chunk's record in its segment is damaged", chunk_id.hex())

    def remove(self, chunk_ids: Iterable[ChunkId]) -> None:
        """Remove chunks, ignoring unknown ids. The tombstones are not synced."""
        for where, entries in self._drop(chunk_ids):
            self._mark_removed(where, entries)

    def quarantine(self, chunk_id: ChunkId, target: str) -> bool:
        """Durably move a chunk's record to the file `target`. Return False for an unknown chunk.

        If the record is unreadable, the file is empty.
        """
        with self._lock:
            place = self._places.get(chunk_id)
        if place is None:
            return False
        where, entry = place
        data = b""
        with suppress(OSError), closing(self._disk.open(where.path)) as file:
            data = file.pread(entry.end - entry.record_at, entry.record_at)
        with remove_on_error(self._disk, target):  # so that a retry can create it
            with closing(self._disk.create(target)) as aside:
                aside.pwrite([data], 0)
                aside.datasync()
            self._disk.sync_folder(target.rpartition("/")[0])
        for where, entries in self._drop([chunk_id]):
            self._mark_removed(where, entries, durable=True)
        return True

    def compact(self, most_bytes: int, available_bytes: int) -> tuple[bool, list[Chunk]]:
        """Move up to `most_bytes` out of the emptiest segment, if any is worth compacting.

        :param available_bytes: the space available for new chunks. If it is low, fewer holes are
            tolerated.
        :returns: whether more work may be ready, and the chunks found damaged, which stay in place
            until they are quarantined.
        """
        with self._compacting:
            job = self._compaction or self._begin(available_bytes)
            self._compaction = None  # if this step fails, the next one starts over
            if job is None:
                return False, []
            moving = job.take(most_bytes, self._space_for_moving())
            if job.left and not moving:
                self._cut_all()
                return False, []
            damaged = self._move(job, moving)
            if job.left:
                self._compaction = job
            else:
                self._remove_empty(job.where)
            return bool(job.left or not damaged), damaged

    # Loading.

    def _register(self, where: Segment, entries: list[Entry]) -> None:
        if where.unread:
            pass  # never compact or remove it: the next start may be able to read the rest
        elif entries:
            self._segments[where.path] = where
        else:
            with suppress(OSError):  # retried at the next start
                segment.remove(self._disk, where)
        for entry in entries:
            # An interrupted compaction leaves two copies. The later one wins.
            duplicate = self._places.get(entry.chunk.id)
            if duplicate is not None:
                _account(*duplicate, -1)
            self._places[entry.chunk.id] = (where, entry)
            _account(where, entry, 1)

    # Writing.

    def _write(self, waiting: list[_PendingWrite]) -> list[GridError | None]:
        with self._lock:
            self._waiting += waiting
        # The thread that gets the lock writes the queued chunks of all threads.
        while not all(one.done for one in waiting):
            with self._writing:
                if not waiting[-1].done:
                    self._write_group(self._next_group())
        return [one.error for one in waiting]

    def _next_group(self) -> list[_PendingWrite]:
        with self._lock:
            count = size = 0
            for one in self._waiting:
                size += one.content.chunk.length
                if count and size > MAX_GROUP_BYTES:
                    break
                count += 1
            group, self._waiting = self._waiting[:count], self._waiting[count:]
        return group

    def _write_group(self, group: list[_PendingWrite]) -> None:
        try:
            with grid_errors(group[0].content.chunk.id.hex()):
                where, entries = self._append([one.content for one in group])
        except GridError as error:
            _fail(group, error)
            return
        except BaseException:
            _fail(group, InternalError("an unexpected error occurred while writing a segment"))
            raise
        gone = []
        with self._lock:
            for one, entry in zip(group, entries, strict=True):
                chunk_id = entry.chunk.id
                if one.moved_from is not None and self._places.get(chunk_id) != one.moved_from:
                    gone.append(entry)  # removed while compaction was moving it
                    where.dead_bytes += entry.size
                    continue
                before = self._places.get(chunk_id)
                if before is not None:
                    _account(*before, -1)
                self._places[chunk_id] = (where, entry)
                _account(where, entry, 1)
        for one in group:
            one.done = True
        if gone:
            with suppress(OSError):  # they reappear after a restart and are removed again
                self._mark_removed(where, gone)

    def _append(self, contents: list[Content]) -> tuple[Segment, list[Entry]]:
        where, file = self._writable_segment()
        at, group = where.end, where.groups + 1
        entries: list[Entry] = []
        pieces: list[Bytes] = []
        for content in contents:
            entry, parts = record.encode(where.key, content, at, group)
            entries.append(entry)
            pieces += parts
            at = entry.end
        if at - where.end < len(contents) * SHORT_BYTES:
            pieces = [b"".join(pieces)]
        try:
            file.pwrite_synced(pieces, where.end)
        except OSError:
            self._abandon(where, file)
            raise
        where.end, where.groups = at, group
        self._entries += entries
        return where, entries

    def _writable_segment(self) -> tuple[Segment, File]:
        """Return the segment to append to and its open file, creating a new segment if
        necessary.
        """
        if self._active is not None and self._file is not None:
            if self._active.end < self._segment_bytes and _is_readable(self._file):
                return self._active, self._file
            self._end_active()
        with self._lock:
            self._last_number += 1
            path = f"{self._folder}/{self._last_number:016x}"
        self._active, self._file = segment.create(
            self._disk, path, self._random.randbytes(record.KEY_BYTES)
        )
        with self._lock:
            self._segments[path] = self._active
        return self._active, self._file

    def _end_active(self) -> None:
        assert self._active is not None and self._file is not None
        with suppress(OSError):  # without an index, the next start scans the segment
            segment.end(self._active, self._file, self._entries)
        self._close_active(self._file)

    def _abandon(self, where: Segment, file: File) -> None:
        """Close the active segment after a failed append, truncating the partial write and deleting
        the file if it is empty. Later writes go to a new segment, because data in a file whose
        write or sync failed may not be durable (R16).
        """
        with suppress(OSError):
            file.truncate(where.end)
        self._close_active(file)
        with self._lock:
            empty = not where.groups
            if empty:
                del self._segments[where.path]
        if empty:
            with suppress(OSError):
                segment.remove(self._disk, where)

    def _close_active(self, file: File) -> None:
        file.close()
        self._active = self._file = None
        self._entries = []

    # Removing.

    def _drop(self, chunk_ids: Iterable[ChunkId]) -> Iterable[tuple[Segment, list[Entry]]]:
        dropped: dict[str, tuple[Segment, list[Entry]]] = {}
        with self._lock:
            for chunk_id in chunk_ids:
                place = self._places.pop(chunk_id, None)
                if place is not None:
                    _account(*place, -1)
                    where, entry = place
                    dropped.setdefault(where.path, (where, []))[1].append(entry)
        return dropped.values()

    def _mark_removed(self, where: Segment, entries: list[Entry], *, durable: bool = False) -> None:
        with self._marking:
            segment.mark_removed(self._disk, where, entries, durable=durable)

    # Compacting.

    def _begin(self, available_bytes: int) -> Compaction | None:
        with self._writing:
            with self._lock:
                segments = list(self._segments.values())
            where = compaction.emptiest(
                segments, self._active, self._segment_bytes, available_bytes
            )
            if where is None:
                return None
            if where is self._active and self._file is not None:
                self._close_active(self._file)
        job = Compaction(where, [entry for place, entry in self._all_places() if place is where])
        segment.cut(self._disk, where, job.end)
        return job

    def _move(self, job: Compaction, moving: list[Entry]) -> list[Chunk]:
        """Move records to the active segment. Return the chunks that are damaged."""
        where = job.where
        moved, waiting, damaged = [], [], []
        with closing(self._disk.open(where.path)) as file:
            size = file.size()
            for entry in moving:
                if self._places.get(entry.chunk.id) != (where, entry):
                    continue  # removed meanwhile
                content = compaction.read_back(where, entry, file, size)
                if content is None:
                    damaged.append(entry)
                else:
                    moved.append(entry)
                    waiting.append(_PendingWrite(content, (where, entry)))
        for error in self._write(waiting):
            if error is not None:
                raise error
        job.keep(damaged)
        segment.cut(self._disk, where, job.end)
        # Without tombstones, a chunk removed from its new location would reappear in the old one.
        still_there = [entry for entry in moved if entry.record_at < where.end]
        if still_there:
            self._mark_removed(where, still_there)
        return [entry.chunk for entry in damaged]

    def _space_for_moving(self) -> int:
        """Return how many bytes compaction may rewrite in one step: half of the free space, since
        other servers may be compacting on the same disk.
        """
        free = self._disk.space(self._folder)[1]
        return (free - record.HEADER_BYTES) // 2  # a new segment may be needed

    def _cut_all(self) -> None:
        """Truncate removed records off the end of every segment. This frees space when the disk is
        too full for compaction to move any live record.
        """
        with self._writing:
            if self._file is not None:
                self._close_active(self._file)  # no appends while truncating
            with self._lock:
                ends = dict.fromkeys(self._segments.values(), record.HEADER_BYTES)
        for where, entry in self._all_places():
            if where in ends:
                ends[where] = max(ends[where], entry.end)
        for where, end in ends.items():
            segment.cut(self._disk, where, end)

    def _all_places(self) -> list[tuple[Segment, Entry]]:
        with self._lock:
            return list(self._places.values())

    def _remove_empty(self, where: Segment) -> None:
        with self._lock:
            if where.live_bytes:
                return
            self._segments.pop(where.path, None)
        segment.remove(self._disk, where)


def _is_readable(file: File) -> bool:
    """Return whether an open segment file is still readable. A descriptor that was opened before
    its disk disappeared stays broken after the disk returns.
    """
    try:
        return bool(file.pread(1, 0))
    except OSError:
        return False


def _fail(group: list[_PendingWrite], error: GridError) -> None:
    for one in group:
        one.error, one.done = error, True


def _account(where: Segment, entry: Entry, sign: int) -> None:
    """Update a segment's byte counts when a record becomes live (1) or dead (-1)."""
    where.live_bytes += sign * entry.size
    if sign < 0:
        where.dead_bytes += entry.size
