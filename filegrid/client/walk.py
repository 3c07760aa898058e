"""Walk a folder tree in order, prefetching the listings of the next folders."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, NamedTuple

from twisted.internet.defer import Deferred

from filegrid.client.core.paths import AnyPath
from filegrid.client.stat import Stat
from filegrid.errors import NoSuchPath, NotAFolder

PREFETCH_PAGES = 16
"""The number of pages to prefetch. Without prefetching, each folder would cost a round trip."""

Page = tuple[list[Stat], str | None]


class _Cursor(NamedTuple):
    path: AnyPath
    after: str


class Walk:
    """A tree walk that yields each folder before its contents and skips folders that disappear.

    :param list_page: returns a page of a folder's entries and the cursor of the next page.
    """

    def __init__(
        self,
        list_page: Callable[[AnyPath, str], Coroutine[Deferred[Any], Any, Page]],
        path: AnyPath,
    ) -> None:
        self._list_page = list_page
        self._top = _Cursor(path, "")
        self._cursors = [self._top]  # a stack
        self._below: list[_Cursor] = []  # the subfolders of the folder being listed
        self._prefetched: dict[_Cursor, Deferred[Page]] = {}

    async def next(self) -> list[Stat]:
        """Return the next page of entries, or an empty list at the end.

        :raises NoSuchPath: if the top folder does not exist.
        """
        while self._cursors:
            for cursor in self._cursors[: -PREFETCH_PAGES - 1 : -1]:
                if cursor not in self._prefetched:
                    self._prefetched[cursor] = Deferred.fromCoroutine(self._list_page(*cursor))
            cursor = self._cursors.pop()
            try:
                page, after = await self._prefetched.pop(cursor)
            except (NoSuchPath, NotAFolder):
                if cursor == self._top:
                    raise
                page, after = [], None
            self._below += [_Cursor(entry.path, "") for entry in page if entry.is_folder]
            if after is not None:
                self._cursors.append(_Cursor(cursor.path, after))
            else:
                self._cursors += reversed(self._below)
                self._below = []
            if page:
                return page
        return []

    def close(self) -> None:
        """Cancel the prefetched listings."""
        for asked in self._prefetched.values():
            asked.addErrback(lambda _: None).cancel()
        self._prefetched.clear()
