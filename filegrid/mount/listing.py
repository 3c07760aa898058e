"""A paginated folder listing for readdir(3)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence

from filegrid.client import Stat

Page = tuple[Sequence[Stat], str | None]

BATCH_ENTRIES = 200
"""The number of entries refreshed together: slightly more than fit into a program's 32 KiB
buffer.
"""


class Listing:
    """A folder's entries, addressed by index and fetched one page at a time.

    :param fetch: returns the entries after a name, and the name after which the next page starts,
        or None on the last page.
    :param more: returns the local files that are not in the grid yet. They are listed last.
    :param renew: returns an entry's current state, since a page is consumed over several calls.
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

    def cached(self, number: int) -> Iterator[Stat]:
        """Return the folder entries of the batch that :meth:`load` last fetched, from index
        `number` in the listing on.
        """
        return iter(self._ready[max(0, number - self._first) :])

    async def load(self, number: int) -> bool:
        """Fetch the batch of folder entries that starts at index `number` in the listing, for
        :meth:`cached` to return. Return whether an entry exists at that index.
        """
        if number < self._number or number == 0:
            self._begin()  # as after rewinddir(3), list the current contents
        while number >= self._number + len(self._page) and not self._is_over:
            if self._after is None:
                page, self._is_over = self._more(), True
            else:
                page, self._after = await self._fetch(self._after)
            self._number += len(self._page)  # only now, so that a failed fetch is retried
            self._page = page
        self._first, start = number, number - self._number
        self._ready = [*map(self._renew, self._page[start : start + BATCH_ENTRIES])]
        return bool(self._ready)
