"""List and stat paths over a lightweight connection to the leader, falling back to the full
client.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from types import TracebackType
from typing import TYPE_CHECKING

from filegrid.cli.common.output import Invocation
from filegrid.cli.quick.config import config_file
from filegrid.cli.quick.rpc import LeaderConnection, NeedsFullClient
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


class QuickClient:
    """The `stat` and `listdir` of :class:`~filegrid.Grid`, for commands that must start fast."""

    def __init__(self, invocation: Invocation) -> None:
        self._invocation = invocation
        self._grid: Grid | None = None
        self._connection: LeaderConnection | None = None
        if not invocation.trace:
            with suppress(NeedsFullClient):
                self._connection = LeaderConnection(
                    config_file(invocation.grid), invocation.timeout_seconds
                )

    def __enter__(self) -> QuickClient:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self._connection is not None:
            self._connection.close()
        if self._grid is not None:
            self._grid.close()

    def client(self) -> Grid:
        """Return the full client, which from now on also serves this object's requests."""
        from filegrid.cli.common.connection import open_grid

        self._grid = self._grid or open_grid(self._invocation)
        return self._grid

    def stat(self, path: str) -> Stat:
        """Return the metadata of `path`, raising NoSuchPath if it does not exist."""
        try:
            node = self._ask(STAT, field(PATH, path), NODE)
        except NeedsFullClient:
            return self.client().stat(path)
        from filegrid.client.stat import Stat
        from filegrid.protocol.wire.values_pb2 import Node

        return Stat.from_wire(Node.FromString(node))

    def names(self, path: str) -> Iterator[str]:
        """Yield the names in a folder without decoding the rest of their metadata."""
        after: str | None = ""
        while after is not None:
            try:
                listing = self._ask(LIST, list_request(path, after), LISTING)
            except NeedsFullClient:
                self.client()  # so that the quick connection is not tried again
                yield from (entry.name for entry in self.listdir(path, after))
                return
            page = [name.removesuffix("/") for name in names(listing)]
            yield from page
            after = page[-1] if first(listing, MORE) and page else None

    def listdir(self, path: str, after: str | None = "") -> Iterator[Stat]:
        """Yield the entries of a folder whose names sort after `after`, in byte order."""
        while after is not None:
            page, after = self._page(path, after)
            yield from page

    def _page(self, path: str, after: str) -> tuple[list[Stat], str | None]:
        """Return one page of a listing, and the name after which the next page starts, if any."""
        try:
            found = self._ask(LIST, list_request(path, after), LISTING)
        except NeedsFullClient:
            grid = self.client()
            return grid.runner.run(lambda: grid.client.list_page(path, after))
        from filegrid.client.stat import Stat
        from filegrid.protocol.wire.head_pb2 import Listing

        listing = Listing.FromString(found)
        page = [Stat.from_wire(node) for node in listing.nodes]
        return page, page[-1].name if listing.more and page else None

    def _ask(self, request: int, wanted: bytes, answer: int) -> bytes:
        if self._connection is None or self._grid is not None:
            raise NeedsFullClient
        return self._connection.ask(request, wanted, answer)
