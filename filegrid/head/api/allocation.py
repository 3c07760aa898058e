"""Allocate chunk servers for the chunks of an upload."""

from __future__ import annotations

from filegrid.auth.tickets import session_scope
from filegrid.config.settings import GridSettings
from filegrid.errors import GridError, NoSpace, Unavailable
from filegrid.head.api.caller import asker_of, require_session
from filegrid.head.api.tickets import TicketIssuer
from filegrid.head.healing.garbage_collector import GarbageCollector
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.placement import pipeline_order, place
from filegrid.head.servers.reachability import ReachabilityMonitor
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.redundancy_scheme import decode_scheme
from filegrid.model import CLIENTS, Right, SessionId, unique_id
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire import head_pb2, values_pb2
from filegrid.runtime import Runtime

MAX_ALLOCATED = 64
"""The maximum number of chunks placed per call. Placing far ahead would rely on stale load data."""


class AllocationHandlers:
    """Handles clients' requests for chunk placement."""

    def __init__(
        self,
        runtime: Runtime,
        settings: GridSettings,
        *,
        namespace: Namespace,
        fleet: Fleet,
        reach: ReachabilityMonitor,
        collector: GarbageCollector,
        tickets: TicketIssuer,
    ) -> None:
        self._runtime = runtime
        self._settings = settings
        self._view = namespace
        self._roster = fleet.roster
        self._capacity = fleet.capacity
        self._reach = reach
        self._collector = collector
        self._tickets = tickets

    @answers(CLIENTS, head_pb2.Allocate)
    async def _allocate(self, caller: Caller, request: head_pb2.Allocate) -> head_pb2.Allocation:
        """Choose servers for chunks that are about to be written. The choice is not logged."""
        require_session(self._view, caller, request.session)
        self._view.seen_by(asker_of(caller)).need(Right.ADD, request.path or "/")
        policy = self._view.policy_of(request.path or "/")
        scheme = decode_scheme(
            request.replication or policy.replication or self._settings.replication
        )
        spread = request.spread if request.HasField("spread") else policy.spread
        needed = scheme.write_quorum(self._settings.min_replicas)
        candidates, suspects = self._capacity.candidates(), self._capacity.candidates(suspect=True)
        ticket = self._tickets.maker(caller)(
            session_scope(unique_id(SessionId(request.session), 0))
        )
        answer = head_pb2.Allocation(replication=scheme.encode(), ticket=ticket)
        if spread == values_pb2.SPREAD_HOST:
            answer.spread = values_pb2.SPREAD_HOST
            candidates = [one.apart() for one in candidates]
            suspects = [one.apart() for one in suspects]
        exclude = frozenset(request.exclude)
        names: set[str] = set()
        for _ in range(min(request.count, MAX_ALLOCATED)):
            chosen = place(
                candidates,
                scheme.replicas,
                chunk_bytes=request.bytes,
                random=self._runtime.random,
                exclude=exclude,
            )
            chosen = pipeline_order(chosen, request.rack, self._roster.racks())
            # Suspect servers are a last resort, and go at the end of the pipeline.
            chosen += place(
                suspects,
                scheme.replicas - len(chosen),
                chunk_bytes=request.bytes,
                random=self._runtime.random,
                holder_racks=[one.rack for one in chosen],
                exclude=exclude,
            )
            if len(chosen) < needed:
                raise self._too_few(needed, request)
            answer.chunks.add(
                targets=[
                    head_pb2.Target(server=one.name, address=self._roster[one.name].address)
                    for one in chosen
                ]
            )
            names.update(one.name for one in chosen)
        for server, other in self._reach.among(names):
            answer.apart.add(server=server, other=other)
        return answer

    def _too_few(self, needed: int, request: head_pb2.Allocate) -> GridError:
        both = self._capacity.candidates() + self._capacity.candidates(suspect=True)
        usable = [one for one in both if one.name not in request.exclude]
        if len(usable) < needed:
            what = (
                f"too few chunk servers accept writes ({len(usable)} available, {needed} required)"
            )
            for server in self._roster:
                if server.load.trouble:
                    what = f"{what}; {server.name} cannot accept writes: {server.load.trouble}"
                    break
            return Unavailable(what, advice="start more chunk servers, or see 'filegrid status'")
        with_space = sum(one.has_room(request.bytes) for one in usable)
        return NoSpace(
            f"too few chunk servers have {request.bytes} bytes of free space ({with_space} "
            f"available, {needed} required)",
            advice="add chunk servers or disks, or remove files with 'filegrid rm --now'; "
            f"{self._collector.reclaim_notice()}",
        )
