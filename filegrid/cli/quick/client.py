"""A grid at which a command has one look: by a question or two, and by the client where need be."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from types import TracebackType
from typing import TYPE_CHECKING

from filegrid.cli.common.output import Invocation
from filegrid.cli.quick.config import config_file
from filegrid.cli.quick.rpc import Questions, Unusual
from filegrid.cli.quick.wire import (
    LIST,
    LISTING,
    MORE,
    NODE,
    PATH,
    STAT,
    field,
    first,
    list_request,
    names,
)

if TYPE_CHECKING:
    from filegrid.client.blocking import Grid
    from filegrid.client.stat import Stat


class Glance:
    """Looks as :class:`~filegrid.client.blocking.Grid` does."""

    def __init__(self, invocation: Invocation) -> None:
        self._invocation = invocation
        self._grid: Grid | None = None
        self._questions: Questions | None = None
        if not invocation.trace:
            with suppress(Unusual):
                self._questions = Questions(
                    config_file(invocation.grid), invocation.timeout_seconds
                )

    def __enter__(self) -> Glance:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self._questions is not None:
            self._questions.close()
        if self._grid is not None:
            self._grid.close()

    def client(self) -> Grid:
        """For all else; from now on it also looks."""
        from filegrid.cli.common.connection import open_grid

        self._grid = self._grid or open_grid(self._invocation)
        return self._grid

    def stat(self, path: str) -> Stat:
        """:raises NoSuchPath: where nothing has this path."""
        try:
            node = self._ask(STAT, field(PATH, path), NODE)
        except Unusual:
            return self.client().stat(path)
        from filegrid.client.stat import Stat
        from filegrid.protocol.wire.values_pb2 import Node

        return Stat.from_wire(Node.FromString(node))

    def names(self, path: str) -> Iterator[str]:
        """Those of :meth:`listdir`, of which nothing else is read."""
        after: str | None = ""
        while after is not None:
            try:
                listing = self._ask(LIST, list_request(path, after), LISTING)
            except Unusual:
                self.client()  # or the same question would be tried again
                yield from (entry.name for entry in self.listdir(path, after))
                return
            page = [name.removesuffix("/") for name in names(listing)]
            yield from page
            after = page[-1] if first(listing, MORE) and page else None

    def listdir(self, path: str, after: str | None = "") -> Iterator[Stat]:
        """What is in a folder, in the byte order of the names; those greater than `after`."""
        while after is not None:
            page, after = self._page(path, after)
            yield from page

    def _page(self, path: str, after: str) -> tuple[list[Stat], str | None]:
        """As :meth:`~filegrid.client.namespace.Names.list_page`."""
        try:
            found = self._ask(LIST, list_request(path, after), LISTING)
        except Unusual:
            grid = self.client()
            return grid.runner.run(lambda: grid.client.list_page(path, after))
        from filegrid.client.stat import Stat
        from filegrid.protocol.wire.head_pb2 import Listing

        listing = Listing.FromString(found)
        page = [Stat.from_wire(node) for node in listing.nodes]
        return page, page[-1].name if listing.more and page else None

    def _ask(self, request: int, wanted: bytes, answer: int) -> bytes:
        if self._questions is None or self._grid is not None:
            raise Unusual
        return self._questions.ask(request, wanted, answer)
