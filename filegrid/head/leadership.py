"""The life cycle of a head's term as leader."""

from __future__ import annotations

from collections.abc import Sequence

from google.protobuf.message import Message
from twisted.internet.defer import CancelledError
from twisted.logger import Logger

from filegrid.election.quorum import Member
from filegrid.errors import GridError, InvalidRequest, NotLeader
from filegrid.head.api import permissions
from filegrid.head.api.access_keys import resolve_acting_user
from filegrid.head.context import HeadContext
from filegrid.head.leader_handlers import LeaderHandlers
from filegrid.head.leader_workers import LeaderWorkers
from filegrid.head.servers.server import ServerRecord
from filegrid.head.term import Term
from filegrid.model import Epoch
from filegrid.net.rpc.calls import Caller
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.head_pb2 import Changed
from filegrid.protocol.wire.joining_pb2 import Renew, Renewed
from filegrid.protocol.wire.journal_pb2 import Entry, Outcome

FIRST_LINEAGE = 1
"""The lineage number of a newly created grid. Each restore or rebuild starts a higher one (R12)."""

_log = Logger()


class Leadership:
    """One head's leadership during one epoch.

    :ivar serving: true from when the epoch's first log entry, the barrier, is committed (R4) until
        the term ends.
    """

    def __init__(self, head: HeadContext, epoch: Epoch) -> None:
        self.serving = False
        self.term = Term(head, epoch, self._require_leadership)
        self.workers = LeaderWorkers(head, self.term)
        self._handlers = LeaderHandlers(head, self.term, self.workers)
        self._head = head
        self._log = head.log
        self._name = head.identity.name

    # Starting and ending the term.

    def begin(self) -> None:
        self._log.grown = self.term.replicator.replicate
        self._log.followed = self.term.replicator.followed
        self.term.other_heads.replicate_to_all()
        self.term.tasks.begin(self._begin())

    async def _begin(self) -> None:
        try:
            await self.term.pipeline.start()
            await self._ensure_grid()
        except (GridError, CancelledError) as error:
            _log.info("lost leadership before starting to serve: {error}", error=error)
            return
        self._head.fleet.registry.refresh()  # a state transfer changes it without any command
        self._head.fleet.roster.lead(
            self._head.namespace.registers().lineage,
            self.term.epoch,
            self._head.namespace.servers(),
            lambda server: self.term.tasks.begin(self._register(server)),
            self.workers.recorder.record,
            self.workers.tickets.keys_for_servers,
        )
        self.serving = True
        _log.info("{name} is the leader in epoch {epoch}", name=self._name, epoch=self.term.epoch)

    def end(self, reason: str) -> None:
        """Stop serving as the leader immediately."""
        self.serving = False
        self._log.grown = lambda: None
        self._log.followed = lambda: self._log.last_index
        self.term.replicator.end()
        self._head.fleet.roster.follow()
        self.workers.watches.end()
        self.term.pipeline.end(
            NotLeader(f"this head is no longer the leader ({reason})", self._name)
        )

    async def ended(self) -> None:
        """Stop the term's workers and wait until all its tasks have ended."""
        for worker in self.workers.all:
            await worker.stop()
        await self.term.replicator.ended()
        await self.term.pipeline.drained()

    async def _ensure_grid(self) -> None:
        """Create the grid if none exists and this head was started with ``--create`` (R1)."""
        if self._head.namespace.registers().grid_id or not self._head.create:
            return
        created = journal.CreateGrid(
            grid_id=self._head.identity.grid_id,
            lineage=FIRST_LINEAGE,
            founding=self._head.runtime.random.randbytes(16),
        )
        await self.term.pipeline.propose(journal.Command(create_grid=created))
        await self.term.other_heads.configure({self._head.election_driver.me})

    # Notifications and requests.

    def applied(self, entries: Sequence[Entry], outcomes: Sequence[Outcome]) -> None:
        self.term.pipeline.applied(entries, outcomes)
        for worker in self.workers.all:
            worker.applied(entries, outcomes)

    def log_moved(self) -> None:
        """Recompute the commit index after the durable log or the set of voters has changed."""
        self.term.replicator.advance_commit()

    async def serve(self, name: str, caller: Caller, request: Message) -> Message:
        """Handle a request as the leader. A read fails if the leader lease expires meanwhile
        (R5).
        """
        self._require_leadership()
        revocations = self._head.runtime.revocations
        caller = resolve_acting_user(
            name, caller, self._head.namespace, revocations, self.term.log_time_ms
        )
        permissions.check(name, caller, self._head.namespace)
        try:
            answer = await self._handlers.methods[name].handle(caller, request)
        except OverflowError as error:  # SQLite integers have at most 63 bits
            raise InvalidRequest(f"a number in the request is too large ({error})") from error
        if not caller.call.HasField("once") and not isinstance(answer, Changed):
            # A read is answered only while the lease is still valid. A change is already committed,
            # whichever head is the leader now.
            self._require_leadership()
        return answer

    def _require_leadership(self) -> None:
        if not self.serving or self._log.failure or not self._head.election_driver.may_serve():
            raise NotLeader("this head is not the leader", self._name)

    def renew(self, request: Renew) -> Renewed:
        """Issue this head a renewed certificate of its own. It must be the leader."""
        self._require_leadership()
        return self._handlers.enrollment.renew(self._head.identity, request)

    # Periodic work.

    def tick(self) -> None:
        if self.serving:
            self._head.fleet.roster.judge()
            for worker in self.workers.all:
                worker.tick()

    def housekeep(self) -> None:
        if self._log.is_disk_stalled:
            _log.warn("{name} is giving up leadership because its disk is stalled", name=self._name)
            self._head.election_driver.hand_over(None)
            return
        self.term.other_heads.replicate_to_all()
        if self.serving:
            for worker in self.workers.all:
                worker.housekeep()

    async def _register(self, server: ServerRecord) -> None:
        known = journal.RegisterServer(
            name=server.name,
            incarnation=server.incarnation,
            rack=server.rack,
            address=server.address,
        )
        try:
            await self.term.pipeline.propose(journal.Command(register_server=known))
        except GridError as error:
            # This head still uses the server, and retries when the server next joins.
            _log.error(
                "could not register chunk server {name}: {error}", name=server.name, error=error
            )

    async def hand_over(self, target: Member) -> None:
        """Transfer leadership to `target`. See :meth:`.Followers.hand_over` for the errors."""
        await self.term.other_heads.hand_over(target)

    async def hand_over_to_preferred(self, target: Member) -> None:
        """Transfer leadership to a preferred head, if it can reach enough chunk servers."""
        await self.workers.connectivity.require_connectivity(target)
        await self.term.other_heads.hand_over(target)
