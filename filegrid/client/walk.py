"""All that is beneath a folder, in order; folders whose turn is near are listed ahead."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, NamedTuple

from twisted.internet.defer import Deferred

from filegrid.client.core.paths import AnyPath
from filegrid.client.stat import Stat
from filegrid.errors import NoSuchPath, NotAFolder

AHEAD = 16
"""Pages that are asked for before they are wanted: one after the other, a thousand folders would be
a thousand round trips."""

Page = tuple[list[Stat], str | None]


class _Place(NamedTuple):
    path: AnyPath
    after: str


class Walk:
    """Each folder comes before what is in it. One that is removed meanwhile is passed over.

    :param list_page: as of :meth:`~filegrid.client.namespace.Names.list_page`.
    """

    def __init__(
        self,
        list_page: Callable[[AnyPath, str], Coroutine[Deferred[Any], Any, Page]],
        path: AnyPath,
    ) -> None:
        self._list_page = list_page
        self._top = _Place(path, "")
        self._places = [self._top]  # the next one last
        self._below: list[_Place] = []  # of the folder that is being listed
        self._asked: dict[_Place, Deferred[Page]] = {}

    async def next(self) -> list[Stat]:
        """The next entries, some at a time; none at the end.

        :raises NoSuchPath: where the folder itself is not there.
        """
        while self._places:
            for place in self._places[: -AHEAD - 1 : -1]:
                if place not in self._asked:
                    self._asked[place] = Deferred.fromCoroutine(self._list_page(*place))
            place = self._places.pop()
            try:
                page, after = await self._asked.pop(place)
            except (NoSuchPath, NotAFolder):
                if place == self._top:
                    raise
                page, after = [], None
            self._below += [_Place(entry.path, "") for entry in page if entry.is_folder]
            if after is not None:
                self._places.append(_Place(place.path, after))
            else:
                self._places += reversed(self._below)
                self._below = []
            if page:
                return page
        return []

    def close(self) -> None:
        """Nobody wants the rest."""
        for asked in self._asked.values():
            asked.addErrback(lambda _: None).cancel()
        self._asked.clear()
