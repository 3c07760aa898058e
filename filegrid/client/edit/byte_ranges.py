"""A set of byte ranges."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator


class ByteRanges:
    """A set of file offsets, stored as sorted ranges that neither overlap nor touch.

    :ivar size: the total number of bytes in the set.
    """

    def __init__(self) -> None:
        self._starts: list[int] = []
        self._ends: list[int] = []
        self.size = 0

    def __len__(self) -> int:
        return len(self._starts)

    def __iter__(self) -> Iterator[tuple[int, int]]:
        return iter([*zip(self._starts, self._ends, strict=True)])

    def add(self, start: int, end: int) -> None:
        """Add the range from `start` up to but excluding `end`."""
        if start < end:
            first = bisect_left(self._ends, start)  # adjacent ranges merge too
            last = bisect_right(self._starts, end)
            if first < last:
                start, end = min(start, self._starts[first]), max(end, self._ends[last - 1])
            self._replace(first, last, [(start, end)])

    def cut(self, start: int, end: int) -> None:
        """Remove the range from `start` up to but excluding `end`."""
        first = bisect_right(self._ends, start)
        last = bisect_left(self._starts, end)
        if start < end and first < last:
            left = (self._starts[first], start), (end, self._ends[last - 1])
            self._replace(first, last, [one for one in left if one[0] < one[1]])

    def split(self, start: int, end: int) -> Iterator[tuple[int, int, bool]]:
        """Split a range into pieces, and yield each with whether it is in the set."""
        for number in range(bisect_right(self._ends, start), len(self._starts)):
            there, until = max(start, self._starts[number]), min(end, self._ends[number])
            if there >= end:
                break
            if start < there:
                yield start, there, False
            yield there, until, True
            start = until
        if start < end:
            yield start, end, False

    def touch(self, start: int, end: int) -> bool:
        """Return whether a range overlaps the set."""
        return any(is_here for _, _, is_here in self.split(start, end))

    def _replace(self, first: int, last: int, ranges: list[tuple[int, int]]) -> None:
        self.size -= sum(self._ends[first:last]) - sum(self._starts[first:last])
        self._starts[first:last] = [start for start, _ in ranges]
        self._ends[first:last] = [end for _, end in ranges]
        self.size += sum(end - start for start, end in ranges)
