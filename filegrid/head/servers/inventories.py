"""Read the chunk servers' inventories page by page, without starving the head's other work.

There may be millions of chunks, and a leader must renew its lease several times a second (R5).
Pages are therefore small, and all inventories together are throttled to half of the head's time.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from twisted.logger import Logger

from filegrid.errors import GridError
from filegrid.head.servers.locations import Locations
from filegrid.head.servers.server import ServerRecord
from filegrid.model import Chunk
from filegrid.net.rpc.link import Link
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import Runtime

PAGE_CHUNKS = 256
"""The number of chunks per page: a few milliseconds of work, or ten times that on an overloaded
core.
"""

PAGE_SECONDS = 30.0

MAX_REST_SECONDS = 0.5
"""The most working time that the throttle attributes to one inventory page, in case the process was
paused meanwhile.
"""

_log = Logger()


class InventoryReader:
    """Reads the full lists of stored chunks (inventories) from several chunk servers concurrently.

    :param queue_chunks: called with the chunks that a server holds or no longer holds.
    """

    def __init__(
        self,
        runtime: Runtime,
        locations: Locations,
        queue_chunks: Callable[[Iterable[bytes]], None],
    ) -> None:
        self._runtime = runtime
        self._locations = locations
        self._queue_chunks = queue_chunks
        self._resume_at = 0.0

    async def read(self, server: ServerRecord, order: Callable[[], wire.Order | None]) -> bool:
        """Read a server's full inventory. Its incremental reports continue over the same link.

        If the inventory was already read over this link, only the reports in flight are awaited.
        Servers of earlier releases always send everything again.

        :param order: returns the fencing token, which makes the server reject older leaders (R13).
        :returns: False if the link was lost.
        """
        link = server.link
        if link is None:
            return False
        added_meanwhile = self._locations.begin_report(server.name)
        try:
            await self._read_pages(server, link, order)
        except GridError as error:
            _log.warn(
                "could not read the inventory of {name}: {error}", name=server.name, error=error
            )
            link.close(error)
        finally:
            self._locations.end_report(server.name, added_meanwhile)
        return link.alive

    async def _read_pages(
        self, server: ServerRecord, link: Link, order: Callable[[], wire.Order | None]
    ) -> None:
        after, more = b"", True
        while more and link.alive:
            is_known = server.listed and not after
            request = wire.Inventory(after=after, limit=PAGE_CHUNKS, order=order(), listed=is_known)
            page = await link.call(request, wire.InventoryPage, timeout_seconds=PAGE_SECONDS)
            if not after:  # later pages may overtake reports that are in flight
                server.lost_disks = page.lost_disks
            if page.listed:
                return
            begun_at = self._runtime.clock.seconds()
            chunks = [Chunk.from_wire(ref) for ref in page.chunks]
            self._locations.add_page(server.name, chunks)
            self._queue_chunks(chunk.id for chunk in chunks)
            await self._throttle(begun_at)
            more = page.more
            await self._forget_stale(server.name, link, after, chunks, more)
            after = chunks[-1].id if more else b""

    async def _forget_stale(
        self, name: str, link: Link, after: bytes, chunks: Sequence[Chunk], more: bool
    ) -> None:
        """Forget a server's known replicas that one page of its chunk list omits, within that
        page's id range.
        """
        listed_ids = {chunk.id for chunk in chunks}
        last = chunks[-1].id if more else None
        stale_after: bytes | None = after
        while stale_after is not None and link.alive:
            begun_at = self._runtime.clock.seconds()
            stale, stale_after = self._locations.forget_stale(name, stale_after, last, listed_ids)
            self._queue_chunks(stale)
            await self._throttle(begun_at)

    async def _throttle(self, begun_at: float) -> None:
        """Sleep as long as an inventory page took to process, plus the sleep that concurrent
        inventories still owe, so that all use at most half of the head's time.
        """
        now = self._runtime.clock.seconds()
        worked_seconds = min(now - begun_at, MAX_REST_SECONDS)
        self._resume_at = max(now, self._resume_at + worked_seconds) + worked_seconds
        await self._runtime.sleep(self._resume_at - now)
