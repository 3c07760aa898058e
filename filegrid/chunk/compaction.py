"""Segment compaction: choose the segment to reclaim space from, and the records to move next.

Live records move to the active segment, last record first, and the file is truncated after each
step. Compaction therefore never needs more extra space than one step takes.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable

from filegrid.chunk import record, segment
from filegrid.chunk.record import Content, Entry
from filegrid.chunk.segment import Segment
from filegrid.runtime import File

MIN_LIVE_FRACTION = 0.5
"""A segment is compacted when its live data falls below this fraction of a full segment. On
average, one byte is then moved for each byte freed.
"""

MAX_DEAD_FRACTION = 0.1
"""The fraction of a full segment that removed records may occupy before the segment is compacted,
if all removed records together exceed the disk's free space. A user who deletes files from a full
disk wants the space back, even if up to nine bytes are moved for each byte freed.
"""


def emptiest(
    segments: Collection[Segment], active: Segment | None, segment_bytes: int, available_bytes: int
) -> Segment | None:
    """Return the segment that is most worth compacting, or None if there is none.

    :param active: the segment being filled, which is not compacted merely for being small.
    :param available_bytes: the space available for new chunks.
    """
    is_short = sum(one.dead_bytes for one in segments) > available_bytes
    max_dead = MAX_DEAD_FRACTION if is_short else 1 - MIN_LIVE_FRACTION
    worth = [
        one
        for one in segments
        if one.dead_bytes > max_dead * segment_bytes
        or (one is not active and one.live_bytes < MIN_LIVE_FRACTION * segment_bytes)
    ]
    return min(worth, key=lambda one: one.live_bytes, default=None)


class Compaction:
    """The progress of compacting one segment.

    :param entries: all live records in the segment.
    """

    def __init__(self, where: Segment, entries: Iterable[Entry]) -> None:
        self.where = where
        self.left = sorted(entries, key=lambda entry: entry.record_at)
        self._stays_until = record.HEADER_BYTES

    @property
    def end(self) -> int:
        """The offset at which the segment being compacted can be truncated without losing a record
        that is still needed.
        """
        return max(self._stays_until, self.left[-1].end if self.left else 0)

    def take(self, most_bytes: int, available_bytes: int) -> list[Entry]:
        """Take the next live records to move, starting from the end of the segment.

        :param most_bytes: the size limit of this compaction step, which only the first record may
            exceed.
        :param available_bytes: the free disk space, which is never exceeded.
        """
        taken: list[Entry] = []
        size = 0
        while self.left:
            size += self.left[-1].size
            if size > available_bytes or (taken and size > most_bytes):
                break
            taken.append(self.left.pop())
        return taken

    def keep(self, damaged: Iterable[Entry]) -> None:
        """Prevent compaction from truncating these damaged records, so that they can be
        quarantined.
        """
        self._stays_until = max([self._stays_until, *(entry.end for entry in damaged)])


def read_back(where: Segment, entry: Entry, file: File, size: int) -> Content | None:
    """Read and verify a record for rewriting elsewhere. Return None if it is damaged."""
    found = record.decode(where.key, file, entry.record_at, size)
    content = segment.read_back(entry, file)
    if found is None or found.entry != entry or content is None:
        return None
    data, block_digests = content
    return Content(
        description=record.describe(found.header),
        chunk=entry.chunk,
        pieces=[data],
        block_digests=block_digests,
    )
