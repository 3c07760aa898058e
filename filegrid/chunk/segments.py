"""Small chunks: appended to segments, all that arrive together with one sync (group commit).

In the data folder ``segments/N`` are the segments, N 16 hexadecimal digits. Where a chunk lies is
kept in memory, and is made anew at every start from the segments. They are filled one after the
other; what was removed leaves holes, and a segment that is mostly holes is compacted: what is left
in it moves to the one being filled (:mod:`filegrid.chunk.compaction`).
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
from filegrid.storage.disk import grid_errors, whole_or_gone

SEGMENT_BYTES = 64 * 1024 * 1024
"""What a start reads record by record, and what a compaction takes apart, stays short."""

MAX_GROUP_BYTES = 8 * 1024 * 1024
"""Of one sync; above this the first of a group waits noticeably for the last."""

SHORT_BYTES = 32 * 1024
"""A group of records that are shorter is written in one piece: the disk takes longer for many than
it takes to join them."""

_NAME = re.compile("[0-9a-f]{16}")


class _Waiting:
    """A chunk that waits for its group; where it moves from, for one that is compacted."""

    __slots__ = ("content", "done", "error", "moved_from")

    def __init__(self, content: Content, moved_from: tuple[Segment, Entry] | None) -> None:
        self.content = content
        self.moved_from = moved_from
        self.done = False
        self.error: GridError | None = None


class Segments:
    """All segments of a data folder. Its methods block and may be called by any thread.

    :param folder: theirs.
    :param random: for the keys.
    :param segment_bytes: a segment is full at this length.
    """

    log = Logger()

    def __init__(
        self, disk: Disk, folder: str, random: random.Random, segment_bytes: int = SEGMENT_BYTES
    ) -> None:
        self._disk = disk
        self._folder = folder
        self._random = random
        self._segment_bytes = segment_bytes
        self._writing = threading.Lock()  # held while a group is written: guards the next three
        self._active: Segment | None = None
        self._file: File | None = None
        self._entries: list[Entry] = []  # of the active segment
        self._compacting = threading.Lock()  # guards the next
        self._leaving: Compaction | None = None  # what is being compacted
        self._marking = threading.Lock()  # held while removals are noted on disk
        self._lock = threading.Lock()  # guards all below, and is never held during I/O
        self._waiting: list[_Waiting] = []
        self._places: dict[ChunkId, tuple[Segment, Entry]] = {}
        self._segments: dict[str, Segment] = {}
        self._last_number = 0

    def __contains__(self, chunk_id: object) -> bool:
        return chunk_id in self._places

    def load(self) -> list[Chunk]:
        """Read what is there; before all else, and again where the disk was away.

        :raises UnsupportedVersion: where a newer release wrote a segment.
        :raises OSError: where the folder cannot be read.
        """
        # Whoever waits to write goes on once all was read: a group that came in between would be
        # acknowledged, and its segment, read a moment before, taken for an empty one.
        with self._compacting, self._writing:
            if self._file is not None:
                self._let_go(self._file)
            self._leaving = None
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
                continue  # not ours
            self._last_number = max(self._last_number, int(number, 16))
            if name != number:
                if number not in names:
                    with suppress(OSError):  # the next start finds it again
                        self._disk.remove(f"{self._folder}/{name}")
                continue
            found = segment.load(self._disk, f"{self._folder}/{name}")
            if found is not None:
                self._take_in(*found)
        # A process that was killed may have left a name that is not durable yet. Nothing is in a
        # segment before that is, so it does not matter where the disk cannot be written.
        with suppress(OSError):
            self._disk.sync_folder(self._folder)

    def ids(self) -> list[ChunkId]:
        with self._lock:
            return list(self._places)

    def write(self, contents: Sequence[Content]) -> list[GridError | None]:
        """Store chunks; those whose place in the answer is None survive every crash (R16).

        What other threads store at the same time is synced together with them.
        """
        return self._write([_Waiting(content, None) for content in contents])

    def place(self, chunk_id: ChunkId) -> tuple[Segment, Entry]:
        """The segment that has a chunk, and where in it.

        :raises NoSuchChunk: where it is not here.
        """
        with self._lock:
            place = self._places.get(chunk_id)
        if place is None:
            raise NoSuchChunk("the chunk is not on this server", chunk_id.hex())
        return place

    def open(self, chunk_id: ChunkId) -> tuple[File, Segment, Entry]:
        """As :meth:`place`, and its open file, which ends too early once the chunk has moved."""
        while True:
            where, entry = self.place(chunk_id)
            try:
                return self._disk.open(where.path), where, entry
            except FileNotFoundError:
                if self.place(chunk_id) == (where, entry):  # it was not compacted meanwhile
                    raise

    def header(self, chunk_id: ChunkId) -> wire.ChunkHeader:
        """What a chunk says of itself.

        :raises IntegrityError: where its record is damaged.
        """
        while True:
            file, where, entry = self.open(chunk_id)
            with closing(file):
                found = record.decode(where.key, file, entry.record_at, file.size())
            if found is not None and found.entry == entry:
                return found.header
            if self.place(chunk_id) == (where, entry):  # it did not move meanwhile
                raise IntegrityError("the record of the chunk is damaged", chunk_id.hex())

    def remove(self, chunk_ids: Iterable[ChunkId]) -> None:
        """Remove chunks; those that are not here are left out. It is not synced."""
        for where, entries in self._drop(chunk_ids):
            self._mark_removed(where, entries)

    def quarantine(self, chunk_id: ChunkId, target: str) -> bool:
        """Put a chunk's record aside into the file `target`, durably; False where it is not here.

        What the disk does not give of it is left out.
        """
        with self._lock:
            place = self._places.get(chunk_id)
        if place is None:
            return False
        where, entry = place
        data = b""
        with suppress(OSError), closing(self._disk.open(where.path)) as file:
            data = file.pread(entry.end - entry.record_at, entry.record_at)
        with whole_or_gone(self._disk, target):  # it is tried again
            with closing(self._disk.create(target)) as aside:
                aside.pwrite([data], 0)
                aside.datasync()
            self._disk.sync_folder(target.rpartition("/")[0])
        for where, entries in self._drop([chunk_id]):
            self._mark_removed(where, entries, durable=True)
        return True

    def compact(self, most_bytes: int, room_bytes: int) -> tuple[bool, list[Chunk]]:
        """Move up to `most_bytes` out of the segment that has the most holes, if one has many.

        :param room_bytes: how much new chunks may take: the less, the fewer holes are left.
        :returns: whether there may be more to do at once; and chunks that were found damaged,
            which stay where they are until they are quarantined.
        """
        with self._compacting:
            leaving = self._leaving or self._begin(room_bytes)
            self._leaving = None  # where this step fails, the next one finds anew what is left
            if leaving is None:
                return False, []
            moving = leaving.take(most_bytes, self._room_to_move())
            if leaving.left and not moving:
                self._cut_all()
                return False, []
            damaged = self._move(leaving, moving)
            if leaving.left:
                self._leaving = leaving
            else:
                self._remove_empty(leaving.where)
            return bool(leaving.left or not damaged), damaged

    # Reading back.

    def _take_in(self, where: Segment, entries: list[Entry]) -> None:
        if where.unread:
            pass  # it is neither compacted nor removed: the rest may be read the next time
        elif entries:
            self._segments[where.path] = where
        else:
            with suppress(OSError):  # likewise
                segment.remove(self._disk, where)
        for entry in entries:
            # Twice, where a crash ended a compaction: the later copy counts.
            twin = self._places.get(entry.chunk.id)
            if twin is not None:
                _size(*twin, -1)
            self._places[entry.chunk.id] = (where, entry)
            _size(where, entry, 1)

    # Writing.

    def _write(self, waiting: list[_Waiting]) -> list[GridError | None]:
        with self._lock:
            self._waiting += waiting
        # Whoever gets the lock writes for all who wait; the others find it done.
        while not all(one.done for one in waiting):
            with self._writing:
                if not waiting[-1].done:
                    self._write_group(self._next_group())
        return [one.error for one in waiting]

    def _next_group(self) -> list[_Waiting]:
        with self._lock:
            count = size = 0
            for one in self._waiting:
                size += one.content.chunk.length
                if count and size > MAX_GROUP_BYTES:
                    break
                count += 1
            group, self._waiting = self._waiting[:count], self._waiting[count:]
        return group

    def _write_group(self, group: list[_Waiting]) -> None:
        try:
            with grid_errors(group[0].content.chunk.id.hex()):
                where, entries = self._append([one.content for one in group])
        except GridError as error:
            _fail(group, error)
            return
        except BaseException:
            _fail(group, InternalError("the segment could not be written"))
            raise
        gone = []
        with self._lock:
            for one, entry in zip(group, entries, strict=True):
                chunk_id = entry.chunk.id
                if one.moved_from is not None and self._places.get(chunk_id) != one.moved_from:
                    gone.append(entry)  # removed while it was moved
                    where.dead_bytes += entry.size
                    continue
                before = self._places.get(chunk_id)
                if before is not None:
                    _size(*before, -1)
                self._places[chunk_id] = (where, entry)
                _size(where, entry, 1)
        for one in group:
            one.done = True
        if gone:
            with suppress(OSError):  # they are here again after a start, and removed again
                self._mark_removed(where, gone)

    def _append(self, contents: list[Content]) -> tuple[Segment, list[Entry]]:
        where, file = self._room()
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

    def _room(self) -> tuple[Segment, File]:
        """The segment that takes the next group."""
        if self._active is not None and self._file is not None:
            if self._active.end < self._segment_bytes and _is_here(self._file):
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
        with suppress(OSError):  # then the next start reads it record by record
            segment.end(self._active, self._file, self._entries)
        self._let_go(self._file)

    def _abandon(self, where: Segment, file: File) -> None:
        """A group failed: nothing is tried again, and the segment takes no more (R16)."""
        with suppress(OSError):
            file.truncate(where.end)
        self._let_go(file)
        with self._lock:
            empty = not where.groups
            if empty:
                del self._segments[where.path]
        if empty:
            with suppress(OSError):
                segment.remove(self._disk, where)

    def _let_go(self, file: File) -> None:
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
                    _size(*place, -1)
                    where, entry = place
                    dropped.setdefault(where.path, (where, []))[1].append(entry)
        return dropped.values()

    def _mark_removed(self, where: Segment, entries: list[Entry], *, durable: bool = False) -> None:
        with self._marking:
            segment.mark_removed(self._disk, where, entries, durable=durable)

    # Compacting.

    def _begin(self, room_bytes: int) -> Compaction | None:
        with self._writing:
            with self._lock:
                segments = list(self._segments.values())
            where = compaction.emptiest(segments, self._active, self._segment_bytes, room_bytes)
            if where is None:
                return None
            if where is self._active and self._file is not None:
                self._let_go(self._file)
        leaving = Compaction(
            where, [entry for place, entry in self._all_places() if place is where]
        )
        segment.cut(self._disk, where, leaving.end)
        return leaving

    def _move(self, leaving: Compaction, moving: list[Entry]) -> list[Chunk]:
        """Returns those that are damaged."""
        where = leaving.where
        moved, waiting, damaged = [], [], []
        with closing(self._disk.open(where.path)) as file:
            size = file.size()
            for entry in moving:
                if self._places.get(entry.chunk.id) != (where, entry):
                    continue  # removed since
                content = compaction.read_back(where, entry, file, size)
                if content is None:
                    damaged.append(entry)
                else:
                    moved.append(entry)
                    waiting.append(_Waiting(content, (where, entry)))
        for error in self._write(waiting):
            if error is not None:
                raise error
        leaving.keep(damaged)
        segment.cut(self._disk, where, leaving.end)
        # Otherwise a chunk that is removed from its new place would be back in its old one.
        still_there = [entry for entry in moved if entry.record_at < where.end]
        if still_there:
            self._mark_removed(where, still_there)
        return [entry.chunk for entry in damaged]

    def _room_to_move(self) -> int:
        """Never all that is free: other servers may do the same on the same disk."""
        free = self._disk.space(self._folder)[1]
        return (free - record.HEADER_BYTES) // 2  # it may take a new segment

    def _cut_all(self) -> None:
        """There is no room to move anything: give back what can be had without."""
        with self._writing:
            if self._file is not None:
                self._let_go(self._file)  # nobody adds to what is cut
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


def _is_here(file: File) -> bool:
    """Whether its disk was there all the time: after a moment away what is open stays lost, though
    all else on the disk is fine again."""
    try:
        return bool(file.pread(1, 0))
    except OSError:
        return False


def _fail(group: list[_Waiting], error: GridError) -> None:
    for one in group:
        one.error, one.done = error, True


def _size(where: Segment, entry: Entry, sign: int) -> None:
    """A record begins to count, or ends."""
    where.live_bytes += sign * entry.size
    if sign < 0:
        where.dead_bytes += entry.size
