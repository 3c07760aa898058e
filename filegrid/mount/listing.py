"""What is in a folder, for somebody who goes through it with readdir(3)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence

from filegrid.client import Stat

Page = tuple[Sequence[Stat], str | None]

AT_ONCE = 200
"""Entries that are renewed together: some more than fit into the 32 KiB that programs read at a
time."""


class Listing:
    """Entries by their number, a page of them at a time.

    :param fetch: gives the entries behind a name, and the name behind which the next ones are; None
        where none follow.
    :param more: gives what is there and not in the grid yet, to come last.
    :param renew: makes of an entry what it is now, as pages are handed out some entries at a time.
    """

    def __init__(
        self,
        fetch: Callable[[str], Awaitable[Page]],
        more: Callable[[], Sequence[Stat]],
        renew: Callable[[Stat], Stat] = lambda stat: stat,
    ) -> None:
        self._fetch = fetch
        self._more = more
        self._renew = renew
        self._begin()

    def _begin(self) -> None:
        self._number = self._first = 0
        self._ready: list[Stat] = []
        self._page: Sequence[Stat] = ()
        self._after: str | None = ""
        self._is_over = False

    def at_hand(self, number: int) -> Iterator[Stat]:
        """Those from this number on that :meth:`load` has brought."""
        return iter(self._ready[max(0, number - self._first) :])

    async def load(self, number: int) -> bool:
        """Bring the entry with this number, and some behind it; whether there is one."""
        if number < self._number or number == 0:
            self._begin()  # as after rewinddir(3): what there is now
        while number >= self._number + len(self._page) and not self._is_over:
            if self._after is None:
                page, self._is_over = self._more(), True
            else:
                page, self._after = await self._fetch(self._after)
            self._number += len(self._page)  # not before: after an error the same page comes next
            self._page = page
        self._first, start = number, number - self._number
        self._ready = [*map(self._renew, self._page[start : start + AT_ONCE])]
        return bool(self._ready)
