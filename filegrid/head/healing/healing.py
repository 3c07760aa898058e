"""All that a leader does so that chunks have their replicas where these belong."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence

from filegrid.config.settings import Settings
from filegrid.head.healing.drain import Drain
from filegrid.head.healing.forecast import Forecasts
from filegrid.head.healing.garbage_collector import Collector
from filegrid.head.healing.pruner import Pruning
from filegrid.head.healing.re_replication import Repair
from filegrid.head.healing.rebalancer import Balance
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.reachability import Reach
from filegrid.head.servers.roster import Tell
from filegrid.head.state.view import NamespaceView
from filegrid.model import ChunkId
from filegrid.net.tasks import Ends
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.head_pb2 import Work
from filegrid.runtime import Runtime

WRITTEN_OFF_AT_ONCE = 1024


class Healing:
    """Its parts, and what they have to do yet.

    :param ends: asked what orders that read the state failed with.
    :param propose: commits a command.
    :param tell: notes what comes to pass.
    """

    def __init__(
        self,
        runtime: Runtime,
        settings: Settings,
        fleet: Fleet,
        namespace: NamespaceView,
        reach: Reach,
        *,
        ends: Ends,
        propose: Callable[[journal.Command], Awaitable[journal.Outcome]],
        tell: Tell,
    ) -> None:
        mib_per_second = settings.repair.mib_per_second
        self.repair = Repair(
            runtime, fleet, namespace, reach, ends=ends, mib_per_second=mib_per_second
        )
        self.pruning = Pruning(runtime, fleet, self.repair.work)
        self.balance = Balance(
            runtime,
            fleet,
            namespace,
            reach,
            self.repair,
            mib_per_second=mib_per_second,
            band_percent=settings.balance.band_percent,
        )
        self.collector = Collector(
            runtime,
            fleet,
            namespace,
            grace_seconds=settings.grid.collection_grace_seconds,
            forget=self._write_off,
        )
        self.drain = Drain(runtime, fleet, namespace, propose=propose, tell=tell)
        self.forecasts = Forecasts(runtime, settings, fleet, namespace)
        self.workers = self.repair, self.pruning, self.collector, self.drain, self.balance
        self._fleet = fleet
        self._chunk_bytes = settings.grid.chunk_bytes
        self._propose = propose

    async def _write_off(self, chunk_ids: Sequence[ChunkId]) -> None:
        for start in range(0, len(chunk_ids), WRITTEN_OFF_AT_ONCE):
            gone = journal.ForgetReleased(chunk_ids=chunk_ids[start : start + WRITTEN_OFF_AT_ONCE])
            await self._propose(journal.Command(forget_released=gone))

    def work(self) -> Iterator[Work]:
        """What goes on, and how long it takes at the most: what may be spent on it decides."""
        redundancy = self._fleet.redundancy
        if deficits := redundancy.deficits:
            waits_for = self.repair.waits_for or self._lacks_servers()
            yield self._copying("repair", len(deficits), deficits.bytes, waits_for)
        if together := redundancy.together:
            waits_for = self.repair.waits_for or self._fleet.capacity.lacks_racks(self._chunk_bytes)
            yield self._copying("spread", len(together), together.bytes, waits_for)
        for name in sorted(self._fleet.registry.leaving):
            if self.drain.state(name) == "draining":
                left = self.drain.waiting(name)
                blockers = "; ".join(left.blockers)
                yield self._copying("drain", left.chunks, left.bytes, blockers, server=name)
        if self.balance.active:
            yield Work(
                kind="balance",
                bytes_left=self.balance.bytes_left,
                seconds_left=self.balance.bytes_left / self.balance.bytes_per_second,
            )

    def _lacks_servers(self) -> str:
        """Why no chunk gets another replica; empty where one can."""
        taking = len(self._fleet.capacity.candidates())
        if any(left < taking for left, _, _ in self._fleet.redundancy.deficits.groups()):
            return ""
        return f"chunk servers that take chunks: {taking}, and more are needed"

    def _copying(
        self, kind: str, chunks: int, size: int, waits_for: str, *, server: str = ""
    ) -> Work:
        return Work(
            kind=kind,
            server=server,
            chunks_left=chunks,
            bytes_left=size,
            seconds_left=size / self.repair.bytes_per_second,
            waits_for=waits_for,
        )
