"""Even out disk usage across chunk servers: slowly by default, or at full speed on request.

A move copies a chunk to an emptier server, as repair does. The pruner then verifies the other
replicas and removes the surplus one from the fullest server. A move therefore never lowers
redundancy, and an interrupted move leaves one replica too many rather than too few.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from filegrid.head.healing.re_replication import Repairer
from filegrid.head.healing.rebalance_plan import RebalancePlan, ServerUsage
from filegrid.head.healing.replication_plan import PlannedCopy
from filegrid.head.servers.deficits import Deficit
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.liveness import State
from filegrid.head.servers.reachability import ReachabilityMonitor
from filegrid.head.state.view import NamespaceView
from filegrid.head.worker import Worker
from filegrid.model import ChunkId
from filegrid.runtime import Runtime

START_DELAY_SECONDS = 30.0
"""How long usage must be uneven, with no repair pending, before rebalancing starts
automatically.
"""

BACKGROUND_FRACTION = 0.25
"""The fraction of the repair bandwidth that automatic rebalancing uses."""

DEFAULT_MIB_PER_SECOND = 100.0
"""The bandwidth per server to assume if repair has no limit."""

MAX_MOVES = 32
MAX_MOVING_BYTES = 256 * 1024 * 1024
"""The limits on moves in flight, exceeded by at most one chunk. Started moves are not cancelled."""

SCAN_PAGE = 256
SCANS_PER_TICK = 4
"""The number of pages searched for movable chunks per tick."""

RETRY_SECONDS = 60.0
"""The pause after a search has found no movable chunk."""

_MIB = 1024 * 1024


@dataclass(frozen=True, slots=True, kw_only=True)
class _Move:
    giver: str
    receiver: str
    length: int


class Rebalancer(Worker):
    """Moves replicas between servers during one term.

    :param mib_per_second: the repair bandwidth limit per server; 0 means no limit.
    :param band_percent: how far a server's usage may be from the mean, in percent of its capacity.
    """

    def __init__(
        self,
        runtime: Runtime,
        fleet: Fleet,
        namespace: NamespaceView,
        reach: ReachabilityMonitor,
        repair: Repairer,
        *,
        mib_per_second: float,
        band_percent: float,
    ) -> None:
        self._runtime = runtime
        self._roster = fleet.roster
        self._capacity = fleet.capacity
        self._redundancy = fleet.redundancy
        self._locations = fleet.locations
        self._registry = fleet.registry
        self._namespace = namespace
        self._reach = reach
        self._repair = repair
        self._bytes_per_second = (mib_per_second or DEFAULT_MIB_PER_SECOND) * _MIB
        self._band = band_percent / 100
        self._moving: dict[ChunkId, _Move] = {}
        self._cursors: dict[str, bytes] = {}
        self._exhausted: set[str] = set()  # sources with no movable chunk since the last move
        self._to_rescan: set[str] = set()  # sources whose scan started before the last move
        self._ordered = False
        self._active = False
        self._uneven_since: float | None = None
        self._rest_until = 0.0
        self._allowance_bytes = 0.0
        self._allowed_at = runtime.clock.seconds()

    @property
    def bytes_left(self) -> int:
        """The number of bytes that still have to move between servers to even out their disk
        usage.
        """
        return self._plan().bytes_left

    @property
    def active(self) -> bool:
        """Whether rebalancing is moving replicas or is about to start."""
        return self._active or self._ordered or bool(self._moving)

    @property
    def bytes_per_second(self) -> float:
        """The combined rebalancing bandwidth limit of all servers."""
        servers = max(1, len(self._capacity.candidates()))
        share = 1.0 if self._ordered else BACKGROUND_FRACTION
        return self._bytes_per_second * share * servers

    def start(self) -> None:
        """Start rebalancing now, at the full repair bandwidth, until usage is even."""
        self._ordered = True
        self._rest_until = 0.0

    def housekeep(self) -> None:
        """Start moving some replicas if disk usage is uneven and no repair or drain is pending."""
        now = self._runtime.clock.seconds()
        elapsed, self._allowed_at = now - self._allowed_at, now
        rate = self.bytes_per_second
        self._allowance_bytes = min(rate, self._allowance_bytes + elapsed * rate)
        if not (self._roster.complete and self._redundancy.settled):
            return
        self._forget_ended()
        plan = self._plan()
        if plan.even:
            self._uneven_since, self._active, self._ordered = None, False, False
            self._exhausted.clear()
            return
        if self._redundancy.moves or self._lacks_replicas():
            self._uneven_since = None  # repair and draining take priority
            return
        if now < self._rest_until:
            return
        self._uneven_since = now if self._uneven_since is None else self._uneven_since
        self._active = self._active or now - self._uneven_since >= START_DELAY_SECONDS
        if self._active or self._ordered:
            self._move_some(plan, now)

    def _lacks_replicas(self) -> bool:
        """Return whether any under-replicated chunk can be repaired now.

        A chunk that no server or every server holds cannot be repaired, and must not block
        rebalancing.
        """
        servers = len(self._capacity.candidates())
        return any(0 < left < servers for left, _, _ in self._redundancy.deficits.groups())

    def _plan(self) -> RebalancePlan:
        usages = {
            server.name: ServerUsage(
                name=server.name,
                rack=server.rack,
                held_bytes=server.load.held_bytes,
                usable_bytes=server.load.held_bytes + server.load.free_bytes,
            )
            for server in self._roster
            if self._roster.state(server.name) is State.LIVE
            and server.load.writable
            and not self._roster.suspicion(server.name)
            and server.name not in self._registry.leaving
        }
        for chunk_id, move in self._moving.items():
            if move.giver in usages:
                usages[move.giver].held_bytes -= move.length
            arrived = move.receiver in self._locations.reporters(chunk_id)
            if move.receiver in usages and not arrived:
                usages[move.receiver].held_bytes += move.length
        return RebalancePlan(list(usages.values()), band=self._band)

    def _forget_ended(self) -> None:
        """Stop tracking the rebalancing moves whose copy has finished and whose surplus replica is
        gone.
        """
        self._moving = {
            chunk_id: move
            for chunk_id, move in self._moving.items()
            if chunk_id in self._repair.running or chunk_id in self._redundancy.surplus
        }

    def _move_some(self, plan: RebalancePlan, now: float) -> None:
        racks = self._roster.racks()
        givers = plan.overfull_servers()
        left = [giver for giver in givers if giver not in self._exhausted]
        for giver in left[:SCANS_PER_TICK]:
            if not self._may_move():
                return
            after = self._cursors.get(giver, b"")
            ids, following = self._locations.of_server(giver, after)
            copies = self._choose(plan, giver, ids, racks)
            self._cursors[giver] = following or b""
            if copies:
                self._repair.begin(copies)
                # Chunks that did not fit before may fit now, so rescan every source.
                self._exhausted.clear()
                self._to_rescan.update(givers)
            elif following is None and giver not in self._to_rescan:
                self._exhausted.add(giver)
            if following is None:
                self._to_rescan.discard(giver)
        if not left and not self._moving:
            # Usage is as even as chunk sizes and racks allow.
            self._exhausted.clear()
            self._rest_until = now + RETRY_SECONDS
            self._active, self._ordered = False, False

    def _may_move(self) -> bool:
        moving = sum(move.length for move in self._moving.values())
        return (
            self._allowance_bytes > 0
            and len(self._moving) < MAX_MOVES
            and moving < MAX_MOVING_BYTES
        )

    def _choose(
        self,
        plan: RebalancePlan,
        giver: str,
        ids: Sequence[ChunkId],
        racks: Mapping[str, str],
    ) -> list[PlannedCopy]:
        copies = []
        for chunk_id, record in self._namespace.records(ids).items():
            if not self._may_move():
                break
            chunk = record.chunk
            if record.released_ms is not None or chunk_id in self._moving:
                continue
            if chunk_id in self._redundancy.together:
                continue  # it is about to move to another rack anyway
            holders = self._locations.holders(chunk)
            if len(holders) != record.scheme.replicas or giver not in holders:
                continue  # repair or pruning is handling it
            receiver = plan.receiver(giver, chunk.length, holders, racks)
            if receiver is None or not (sources := self._reach.reaches(receiver, holders)):
                continue
            plan.move(giver, receiver, chunk.length)
            self._moving[chunk_id] = _Move(giver=giver, receiver=receiver, length=chunk.length)
            self._allowance_bytes -= chunk.length
            need = Deficit(record=record, holders=tuple(holders), since=0.0, ready_at=0.0)
            sources.sort(key=lambda name: name != giver)
            copies.append(PlannedCopy(deficit=need, sources=tuple(sources), target=receiver))
        return copies
