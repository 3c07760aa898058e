"""The connections, caches and batch queues that all operations of a client share."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import dataclass, field, replace

from twisted.internet.defer import Deferred, DeferredList

from filegrid.client.local.payload import Spool
from filegrid.client.read.hedging import Hedges
from filegrid.client.rpc.key_session import KeySession
from filegrid.client.rpc.lookups import LookupBatcher
from filegrid.client.rpc.session import CLOSE_SECONDS, Session
from filegrid.client.servers.backoff import ServerBackoff
from filegrid.client.servers.digest_cache import DigestCache
from filegrid.client.servers.latencies import Latencies
from filegrid.client.servers.proximity import Proximity
from filegrid.client.servers.range_batches import RangeBatcher
from filegrid.client.servers.read_batches import ReadBatcher
from filegrid.client.servers.routes import Routes
from filegrid.client.servers.short_circuit import ShortCircuit
from filegrid.client.write.allocation import Placement
from filegrid.client.write.batches import WriteBatcher
from filegrid.errors import Busy, Cancelled, GridError, NoSpace, TicketRefused
from filegrid.model import ChunkId
from filegrid.net.rpc.dial import DataPool
from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire.frame_pb2 import Done
from filegrid.runtime import Runtime

MAX_COMPLAINTS = 64
"""The most reports of bad replicas or failed servers that may be in flight to the leader. Further
ones are dropped, and scrubbing finds the damage later.
"""

MAX_TICKETS = 3
"""How many consecutive refusals of an access ticket by chunk servers make an operation fail. When a
permission is revoked, all clients need new tickets, and that can happen twice in quick succession.
"""

REPORT_SECONDS = 2.0
"""The minimum interval between reports about one server; the leader ignores more."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientContext:
    """A client's connections to the heads and chunk servers, and its knowledge of both."""

    runtime: Runtime
    session: Session
    pool: DataPool
    unreadable: ServerBackoff
    """Servers that recently failed a read."""
    unwritable: ServerBackoff
    """Servers that recently failed a write. A new chunk may be stored with fewer replicas only
    because of these servers (R16).
    """
    short_circuit: ShortCircuit
    digests: DigestCache
    proximity: Proximity
    latencies: Latencies = field(default_factory=Latencies)
    complaints: set[Deferred[None]] = field(default_factory=set)
    reported: dict[str, float] = field(default_factory=dict)
    """The time at which each server was last reported."""
    spool: Spool = field(default_factory=Spool)
    fetches: ReadBatcher = field(init=False)
    ranges: RangeBatcher = field(init=False)
    routes: Routes = field(init=False)
    hedges: Hedges = field(init=False)
    placement: Placement = field(init=False)
    write_batcher: WriteBatcher = field(init=False)
    lookups: LookupBatcher = field(init=False)

    def __post_init__(self) -> None:
        # These fields derive from the others, and the dataclass is frozen.
        object.__setattr__(self, "fetches", ReadBatcher(self.runtime.clock, self.pool))
        object.__setattr__(self, "ranges", RangeBatcher(self.runtime.clock, self.pool))
        object.__setattr__(self, "routes", Routes(self.runtime.clock))
        object.__setattr__(self, "hedges", Hedges(self.runtime.clock, self.latencies))
        placement = Placement(self.session, self.unwritable, self.proximity, self.routes)
        object.__setattr__(self, "placement", placement)
        object.__setattr__(self, "write_batcher", WriteBatcher(placement, self.pool, self.report))
        object.__setattr__(self, "lookups", LookupBatcher(self.session))

    def acting_for(self, access_key: str) -> ClientContext:
        """Return a context for the requests of one access key; end it with :meth:`close_queues`.

        It shares the connections and caches, but has its own batch queues, so requests of
        different keys are never sent together.
        """
        return replace(self, session=KeySession(self.session, access_key))

    async def close_queues(self) -> None:
        """Fail this context's requests in flight, and leave the shared connections open."""
        await self.hedges.close()
        await self.write_batcher.close()
        await self.fetches.close()
        await self.ranges.close()
        await self.lookups.close()

    async def close(self) -> None:
        """Wait briefly for failure reports to reach the leader, then close the connections and the
        session.
        """
        pending = DeferredList(list(self.complaints), consumeErrors=True)
        await pending.addTimeout(CLOSE_SECONDS, self.runtime.clock)
        await self.close_queues()
        self.short_circuit.close()
        self.pool.close()
        await self.session.close()

    def cap_timeout(self, seconds: float) -> float:
        """Return `seconds`, capped at the client's timeout."""
        return min(seconds, self.session.timeout_seconds)

    def complain(self, chunk_id: ChunkId, server: str, reason: GridError) -> None:
        """Report a bad replica to the leader in the background."""
        self._send_in_background(
            head_pb2.Complain(chunk_id=chunk_id, server=server, reason=str(reason))
        )

    def report(self, server: str, error: GridError, *, via: str = "") -> None:
        """Report a chunk server's failure to the leader, unless the server was only busy or full,
        or rejected the request's authorization ticket.

        :param via: the other chunk server that could not reach it, if this client did not try
            itself.
        """
        if not isinstance(error, (Busy, Cancelled, NoSpace, TicketRefused)):
            self._report(server, error.what, head_pb2.Complain.KIND_FAILED, via)

    def report_slow(self, server: str, reason: str) -> None:
        """Report a server that is much slower than the others to the leader."""
        self._report(server, reason, head_pb2.Complain.KIND_SLOW)

    def _report(
        self, server: str, reason: str, kind: head_pb2.Complain.Kind.ValueType, via: str = ""
    ) -> None:
        now = self.runtime.clock.seconds()
        if now - self.reported.get(server, -REPORT_SECONDS) < REPORT_SECONDS:
            return
        self.reported[server] = now
        self._send_in_background(
            head_pb2.Complain(server=server, reason=reason, kind=kind, via=via)
        )

    def _send_in_background(self, complaint: head_pb2.Complain) -> None:
        if len(self.complaints) >= MAX_COMPLAINTS:
            return
        sending = Deferred.fromCoroutine(self._complain(complaint))
        self.complaints.add(sending)
        sending.addBoth(lambda _: self.complaints.discard(sending))

    async def _complain(self, complaint: head_pb2.Complain) -> None:
        with suppress(GridError):  # scrubbing finds it later
            await self.session.call(complaint, Done)
