"""Learning what chunk servers hold, a page after the other, beside all else that a head does.

There may be millions of chunks, and the lease of a leader is renewed some times a second (R5): so
pages are short, and at most half of the time goes into them, however many servers there are.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from twisted.logger import Logger

from filegrid.errors import GridError
from filegrid.head.servers.locations import Locations
from filegrid.head.servers.server import Server
from filegrid.model import Chunk
from filegrid.net.rpc.link import Link
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import Runtime

PAGE = 256
"""Chunks asked for at once: a few milliseconds, and ten times as many where ten processes want the
core."""

PAGE_SECONDS = 30.0

MAX_REST_SECONDS = 0.5
"""A process that was stopped meanwhile did not work so long."""

_log = Logger()


class Inventories:
    """Reads them, of several servers at the same time.

    :param look_at: told of chunks that a server holds, or holds no more.
    """

    def __init__(
        self,
        runtime: Runtime,
        locations: Locations,
        look_at: Callable[[Iterable[bytes]], None],
    ) -> None:
        self._runtime = runtime
        self._locations = locations
        self._look_at = look_at
        self._rested_at = 0.0

    async def read(self, server: Server, order: Callable[[], wire.Order | None]) -> bool:
        """Learn all that a server holds; its changes come over the same link meanwhile.

        Where that was done before over this link, changes that are on their way are enough; but
        servers of earlier releases tell all anew.

        :param order: what a request carries: with one the server obeys no older leader (R13).
        :returns: False where the link was lost.
        """
        link = server.link
        if link is None:
            return False
        told = self._locations.begin_report(server.name)
        try:
            await self._read_pages(server, link, order)
        except GridError as error:
            _log.warn("no inventory of {name}: {error}", name=server.name, error=error)
            link.close(error)
        finally:
            self._locations.end_report(server.name, told)
        return link.alive

    async def _read_pages(
        self, server: Server, link: Link, order: Callable[[], wire.Order | None]
    ) -> None:
        after, more = b"", True
        while more and link.alive:
            is_known = server.listed and not after
            request = wire.Inventory(after=after, limit=PAGE, order=order(), listed=is_known)
            page = await link.call(request, wire.InventoryPage, timeout_seconds=PAGE_SECONDS)
            if not after:  # later ones may overtake changes that are on their way
                server.lost_disks = page.lost_disks
            if page.listed:
                return
            begun_at = self._runtime.clock.seconds()
            chunks = [Chunk.from_wire(ref) for ref in page.chunks]
            self._locations.add_page(server.name, chunks)
            self._look_at(chunk.id for chunk in chunks)
            await self._rest(begun_at)
            more = page.more
            await self._forget_stale(server.name, link, after, chunks, more)
            after = chunks[-1].id if more else b""

    async def _forget_stale(
        self, name: str, link: Link, after: bytes, chunks: Sequence[Chunk], more: bool
    ) -> None:
        """What a page does not name is gone."""
        named = {chunk.id for chunk in chunks}
        last = chunks[-1].id if more else None
        stale_after: bytes | None = after
        while stale_after is not None and link.alive:
            begun_at = self._runtime.clock.seconds()
            stale, stale_after = self._locations.forget_stale(name, stale_after, last, named)
            self._look_at(stale)
            await self._rest(begun_at)

    async def _rest(self, begun_at: float) -> None:
        """Leave as much time to others as was worked since, and as all of us have worked."""
        now = self._runtime.clock.seconds()
        worked_seconds = min(now - begun_at, MAX_REST_SECONDS)
        self._rested_at = max(now, self._rested_at + worked_seconds) + worked_seconds
        await self._runtime.sleep(self._rested_at - now)
