"""Taking away what nothing refers to: after a grace, after a second look, and never on a guess.

A chunk goes only where committed state shows that no later command can refer to it (R14): it was
released by a logged removal, or its session has ended, or has said in the log that the upload has
ended, without publishing it. A chunk of a session that this history never opened is not ours to
judge, and stays.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections import Counter, defaultdict, deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import cache
from itertools import islice

from twisted.logger import Logger

from filegrid.errors import GridError
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.liveness import State
from filegrid.head.servers.redundancy import Stray
from filegrid.head.servers.server import Server
from filegrid.head.state.schema import MAX_INTEGER
from filegrid.head.state.sessions import lineage_of
from filegrid.head.state.view import NamespaceView
from filegrid.head.worker import Worker
from filegrid.model import ChunkId, session_of
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire import frame_pb2, head_pb2
from filegrid.runtime import Runtime

CHUNKS_PER_ORDER = 256
CHUNKS_PER_TURN = 400
"""Ten times a second: some ten milliseconds of a head's time, and a hundred where many processes
want the core (R5)."""

FIRST_COPIED = 1024
"""Strays, to see which of them are old enough; then four times as many."""

COUNTED_CHUNKS = 4096
"""Of those that are to go: more say nothing new."""

DISCARD_SECONDS = 60.0

MAX_UNEXPLAINED_FRACTION = 0.05
MAX_UNEXPLAINED = 1000
"""More chunks than both, unpublished and of ended sessions at once, wait for a person (R14)."""

_log = Logger()


class Collector(Worker):
    """Removes strays from the chunk servers.

    :param grace_seconds: how long a chunk must have been a stray, in this head's own running time.
    :param forget: logs that released chunks are gone from all servers.
    :ivar held_back: how many strays wait for a person.
    """

    def __init__(
        self,
        runtime: Runtime,
        fleet: Fleet,
        namespace: NamespaceView,
        *,
        grace_seconds: float,
        forget: Callable[[Sequence[ChunkId]], Awaitable[None]],
    ) -> None:
        self.held_back = 0
        self._runtime = runtime
        self._roster = fleet.roster
        self._redundancy = fleet.redundancy
        self._locations = fleet.locations
        self._namespace = namespace
        self._grace_seconds = grace_seconds
        self._forget = forget
        self._let_go_until = -math.inf
        self._ordered: set[ChunkId] = set()
        self._left: deque[ChunkId] = deque()  # to be looked at in this round
        self._unexplained: list[ChunkId] = []  # found in it
        self._orders = Tasks("a removal order")

    async def stop(self) -> None:
        await self._orders.stop()

    def tick(self) -> None:
        """Order the removal of what has been a stray for the grace and still is one.

        Not before every holder has reported to this leader (R17). There may be many that have to
        stay, as of a long upload: each turn looks at some, and a round goes through all.
        """
        if not self._roster.complete or not self._redundancy.settled:
            return
        if not self._left:
            self._left = deque(self._ripe())
        explained, unexplained = self._judge(
            [self._left.popleft() for _ in range(min(len(self._left), CHUNKS_PER_TURN))]
        )
        self._discard(explained)
        self._unexplained += unexplained
        if not self._left:  # all were counted
            unexplained, self._unexplained = self._unexplained, []
            is_much = len(unexplained) > MAX_UNEXPLAINED and (
                len(unexplained) > MAX_UNEXPLAINED_FRACTION * self._namespace.counts().chunks
            )
            self.held_back = len(unexplained) if is_much else 0
            if not is_much:  # some were looked at some turns ago
                self._discard(self._judge(unexplained[:CHUNKS_PER_TURN])[1])

    def _judge(self, chunk_ids: Sequence[ChunkId]) -> tuple[list[ChunkId], list[ChunkId]]:
        """The second look: which of them may go for a reason that is known, and which without."""
        here = [one for one in chunk_ids if one not in self._ordered and self._can_go(one)]
        if not here:  # mostly
            return [], []
        records = self._namespace.records(here)
        publishable = set(self._namespace.publishable(here))
        was_opened = cache(self._namespace.session_was_opened)
        lineage = self._namespace.registers().lineage
        explained: list[ChunkId] = []
        unexplained: list[ChunkId] = []
        for chunk_id in here:
            record, session = records.get(chunk_id), session_of(chunk_id)
            if record is not None:
                if record.released_ms is not None:
                    explained.append(chunk_id)
            elif was_opened(session) and chunk_id not in publishable:
                known = self._redundancy.strays.get(chunk_id)
                by_a_person = known is not None and known.since <= self._let_go_until
                let_go = lineage_of(session) < lineage or by_a_person
                (explained if let_go else unexplained).append(chunk_id)
        return explained, unexplained

    async def take_back(self, chunk_ids: Sequence[ChunkId]) -> None:
        """Remove now what this head wrote and never named, once its session has ended: nobody reads
        it. What is not reported yet goes as all else does, after the grace."""
        if not self._roster.complete or not self._redundancy.settled:
            return
        for start in range(0, len(chunk_ids), CHUNKS_PER_TURN):
            explained, unexplained = self._judge(chunk_ids[start : start + CHUNKS_PER_TURN])
            self._discard(explained + unexplained)
            await self._runtime.sleep(0)

    def let_go(self) -> None:
        """A person said that what is held back may go; what comes later is counted anew."""
        self._let_go_until = self._runtime.clock.seconds() - self._grace_seconds

    def _ripe(self) -> list[ChunkId]:
        """Strays of which the grace is over, the longest known first."""
        until = self._runtime.clock.seconds() - self._grace_seconds
        strays, forgettable = self._redundancy.strays, self._redundancy.forgettable
        return known_until(strays, until) + known_until(forgettable, until)

    def _can_go(self, chunk_id: ChunkId) -> bool:
        """Whether there is somebody to tell; or all are here, and nobody has it."""
        if chunk_id in self._redundancy.forgettable:
            return self._all_are_here()
        return bool(self._live_holders(chunk_id))

    def coming_bytes(self) -> Counter[str]:
        """What each server gets back once the grace of what was released is over; of very many
        chunks the first stand for all."""
        coming: Counter[str] = Counter()
        counted = self._namespace.released_before(MAX_INTEGER, COUNTED_CHUNKS)
        for chunk in counted:
            coming.update(dict.fromkeys(self._locations.reporters(chunk.id), chunk.length))
        if len(counted) == COUNTED_CHUNKS:
            _, size = self._namespace.count_released()
            share = size / sum(chunk.length for chunk in counted)
            coming = Counter({name: round(length * share) for name, length in coming.items()})
        return coming

    def removed(self) -> head_pb2.Removed:
        """What was removed for good, and still takes room."""
        chunks, size = self._namespace.count_released()
        waits = self._waits()
        return head_pb2.Removed(
            chunks=chunks,
            bytes=size,
            first_seconds=waits[0] if waits else 0.0,
            last_seconds=waits[-1] if waits else 0.0,
        )

    def outlook(self) -> str:
        """When what was removed, or is removed now, gives its room back; for people."""
        grace = f"after {_minutes(self._grace_seconds)}"
        rule = f"what is removed gives its room back {grace}, as others may be reading it"
        if waits := self._waits():
            return f"{rule}; the first that was removed in {_minutes(waits[0])}"
        return rule

    def _waits(self) -> list[float]:
        """For how long the chunk yet stays that was removed first, and the one that was last."""
        strays, now = self._redundancy.strays, self._runtime.clock.seconds()
        found = []
        for known in (strays.values(), reversed(strays.values())):
            some = (one.since for one in islice(known, COUNTED_CHUNKS) if one.released)
            if (since := next(some, None)) is not None:
                found.append(max(0.0, since + self._grace_seconds - now))
        return found

    def _live_holders(self, chunk_id: ChunkId) -> list[str]:
        holders = self._locations.reporters(chunk_id)
        return [name for name in holders if self._roster.state(name) is State.LIVE]

    def _discard(self, chunk_ids: list[ChunkId]) -> None:
        by_server: defaultdict[str, list[ChunkId]] = defaultdict(list)
        gone: list[ChunkId] = []
        for chunk_id in chunk_ids:
            holders = self._live_holders(chunk_id)
            for name in holders:
                by_server[name].append(chunk_id)
            if not holders:
                gone.append(chunk_id)
        for name, theirs in by_server.items():
            for start in range(0, len(theirs), CHUNKS_PER_ORDER):
                batch = theirs[start : start + CHUNKS_PER_ORDER]
                self._ordered.update(batch)
                self._orders.begin(self._order(self._roster[name], batch))
        if gone:  # nobody is away: see _can_go
            self._ordered.update(gone)
            self._orders.begin(self._write_off(gone))

    def _all_are_here(self) -> bool:
        """Or a server or disk may come back with chunks that, once they are written off, nobody
        knows."""
        return not self._roster.lost_disks and all(
            self._roster.state(server.name) is State.LIVE or self._roster.is_gone(server.name)
            for server in self._roster
        )

    async def _order(self, server: Server, chunk_ids: list[ChunkId]) -> None:
        try:
            if server.link is None:
                return
            request = wire.DiscardChunks(order=self._roster.order(server), chunk_ids=chunk_ids)
            await server.link.call(request, frame_pb2.Done, timeout_seconds=DISCARD_SECONDS)
            _log.info("{server} removed {count} chunks", server=server.name, count=len(chunk_ids))
        except GridError as error:
            _log.warn("{server} did not remove: {error}", server=server.name, error=error)
        finally:
            self._ordered.difference_update(chunk_ids)
            self._redundancy.touch(chunk_ids)

    async def _write_off(self, chunk_ids: list[ChunkId]) -> None:
        """Nobody holds them any more: the log may forget them too."""
        try:
            await self._forget(chunk_ids)
        except GridError as error:
            _log.warn("released chunks are not written off: {error}", error=error)
        finally:
            self._ordered.difference_update(chunk_ids)
            self._redundancy.touch(chunk_ids)


def known_until(known: Mapping[ChunkId, Stray], until: float) -> list[ChunkId]:
    """Those that have been strays since then or longer, of some in that order.

    There may be millions: to look at each takes ten times as long as to copy them.
    """
    count = FIRST_COPIED
    while True:
        first = list(islice(known, count))
        if len(first) < count or known[first[-1]].since > until:
            return first[: bisect_right(first, until, key=lambda one: known[one].since)]
        count *= 4


def _minutes(seconds: float) -> str:
    return f"{seconds:.0f} s" if seconds < 100 else f"{seconds / 60:.0f} minutes"
