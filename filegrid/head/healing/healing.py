"""Assemble the leader's workers that keep every chunk's replicas complete and well placed."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterator, Sequence

from filegrid.config.settings import Settings
from filegrid.head.healing.drain import Drainer
from filegrid.head.healing.forecast import Forecaster
from filegrid.head.healing.garbage_collector import GarbageCollector
from filegrid.head.healing.pruner import Pruner
from filegrid.head.healing.re_replication import Repairer
from filegrid.head.healing.rebalancer import Rebalancer
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.reachability import ReachabilityMonitor
from filegrid.head.servers.roster import RecordEvent
from filegrid.head.state.view import NamespaceView
from filegrid.model import ChunkId
from filegrid.net.tasks import FatalCheck
from filegrid.plurals import plural
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.head_pb2 import Work
from filegrid.runtime import Runtime

FORGET_BATCH = 1024


class Healing:
    """The repair, pruning, garbage collection, drain and rebalancing workers of one term.

    :param ends: called with the error of a failed task, to stop the head if the metadata database
        is corrupt.
    :param propose: commits a command.
    :param tell: records an event.
    """

    def __init__(
        self,
        runtime: Runtime,
        settings: Settings,
        fleet: Fleet,
        namespace: NamespaceView,
        reach: ReachabilityMonitor,
        *,
        ends: FatalCheck,
        propose: Callable[[journal.Command], Awaitable[journal.Outcome]],
        tell: RecordEvent,
    ) -> None:
        mib_per_second = settings.repair.mib_per_second
        self.repair = Repairer(
            runtime, fleet, namespace, reach, ends=ends, mib_per_second=mib_per_second
        )
        self.pruning = Pruner(runtime, fleet, self.repair.work)
        self.balance = Rebalancer(
            runtime,
            fleet,
            namespace,
            reach,
            self.repair,
            mib_per_second=mib_per_second,
            band_percent=settings.balance.band_percent,
        )
        self.collector = GarbageCollector(
            runtime,
            fleet,
            namespace,
            grace_seconds=settings.grid.collection_grace_seconds,
            forget=self._forget_deleted,
        )
        self.drain = Drainer(runtime, fleet, namespace, propose=propose, tell=tell)
        self.forecasts = Forecaster(runtime, settings, fleet, namespace)
        self.workers = self.repair, self.pruning, self.collector, self.drain, self.balance
        self._fleet = fleet
        self._chunk_bytes = settings.grid.chunk_bytes
        self._propose = propose

    async def _forget_deleted(self, chunk_ids: Sequence[ChunkId]) -> None:
        for start in range(0, len(chunk_ids), FORGET_BATCH):
            gone = journal.ForgetReleased(chunk_ids=chunk_ids[start : start + FORGET_BATCH])
            await self._propose(journal.Command(forget_released=gone))

    def work(self) -> Iterator[Work]:
        """Yield the progress of each running repair, drain or rebalancing job, with time estimates
        based on the bandwidth limits.
        """
        redundancy = self._fleet.redundancy
        if deficits := redundancy.deficits:
            waits_for = self.repair.waits_for or self._repair_blocker()
            yield self._copying("repair", len(deficits), deficits.bytes, waits_for)
        if together := redundancy.together:
            waits_for = self.repair.waits_for or self._fleet.capacity.rack_spread_blocker(
                self._chunk_bytes
            )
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

    def _repair_blocker(self) -> str:
        """Return why no under-replicated chunk can be repaired, or "" if at least one can."""
        writable = len(self._fleet.capacity.candidates())
        if any(left < writable for left, _, _ in self._fleet.redundancy.deficits.groups()):
            return ""
        return (
            f"only {plural(writable, 'chunk server accepts', 'chunk servers accept')} writes; "
            "start or add another"
        )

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
