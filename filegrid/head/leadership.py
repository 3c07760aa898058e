"""What a head does while it leads, and only then."""

from __future__ import annotations

from collections.abc import Sequence

from google.protobuf.message import Message
from twisted.internet.defer import CancelledError
from twisted.logger import Logger

from filegrid.election.quorum import Member
from filegrid.errors import GridError, InvalidRequest, NotLeader
from filegrid.head.api import permissions
from filegrid.head.api.access_keys import acting
from filegrid.head.context import HeadContext
from filegrid.head.leader_handlers import LeaderHandlers
from filegrid.head.leader_workers import LeaderWorkers
from filegrid.head.servers.server import Server
from filegrid.head.term import Term
from filegrid.model import Epoch
from filegrid.net.rpc.calls import Caller
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.head_pb2 import Changed
from filegrid.protocol.wire.joining_pb2 import Renew, Renewed
from filegrid.protocol.wire.journal_pb2 import Entry, Outcome

FIRST_LINEAGE = 1
"""Of a grid that was created; a restored or rebuilt one has a higher one (R12)."""

_log = Logger()


class Leadership:
    """One epoch of one leader.

    :ivar serving: from when the barrier of the epoch is committed (R4) until the end.
    """

    def __init__(self, head: HeadContext, epoch: Epoch) -> None:
        self.serving = False
        self.term = Term(head, epoch, self._need_lead)
        self.workers = LeaderWorkers(head, self.term)
        self._handlers = LeaderHandlers(head, self.term, self.workers)
        self._head = head
        self._log = head.log
        self._name = head.identity.name

    # From the beginning to the end.

    def begin(self) -> None:
        self._log.grown = self.term.shipping.tell
        self._log.followed = self.term.shipping.followed
        self.term.other_heads.meet()
        self.term.tasks.begin(self._begin())

    async def _begin(self) -> None:
        try:
            await self.term.ledger.start()
            await self._need_grid()
        except (GridError, CancelledError) as error:
            _log.info("the term ended before it began: {error}", error=error)
            return
        self._head.fleet.registry.refresh()  # a state that was installed says so without commands
        self._head.fleet.roster.lead(
            self._head.namespace.registers().lineage,
            self.term.epoch,
            self._head.namespace.servers(),
            lambda server: self.term.tasks.begin(self._register(server)),
            self.workers.recorder.tell,
            self.workers.tickets.word,
        )
        self.serving = True
        _log.info("{name} leads epoch {epoch}", name=self._name, epoch=self.term.epoch)

    def end(self, reason: str) -> None:
        """Answer nothing as leader any more, from this very moment."""
        self.serving = False
        self._log.grown = lambda: None
        self._log.followed = lambda: self._log.last_index
        self.term.shipping.end()
        self._head.fleet.roster.follow()
        self.workers.watches.end()
        self.term.ledger.end(NotLeader(f"this head leads no more ({reason})", self._name))

    async def ended(self) -> None:
        """Return once nothing of it runs any more."""
        for worker in self.workers.all:
            await worker.stop()
        await self.term.shipping.ended()
        await self.term.ledger.drained()

    async def _need_grid(self) -> None:
        """Create the grid where this head was told to, once (R1)."""
        if self._head.namespace.registers().grid_id or not self._head.create:
            return
        created = journal.CreateGrid(
            grid_id=self._head.identity.grid_id,
            lineage=FIRST_LINEAGE,
            founding=self._head.runtime.random.randbytes(16),
        )
        await self.term.ledger.propose(journal.Command(create_grid=created))
        await self.term.other_heads.configure({self._head.council.me})

    # What it is told.

    def applied(self, entries: Sequence[Entry], outcomes: Sequence[Outcome]) -> None:
        self.term.ledger.applied(entries, outcomes)
        for worker in self.workers.all:
            worker.applied(entries, outcomes)

    def log_moved(self) -> None:
        """More is durable here, or the configuration has changed."""
        self.term.shipping.count()

    async def serve(self, name: str, caller: Caller, request: Message) -> Message:
        """Answer as the leader; and only if this head was it all the time (R5)."""
        self._need_lead()
        revocations = self._head.runtime.revocations
        caller = acting(name, caller, self._head.namespace, revocations, self.term.log_time_ms)
        permissions.check(name, caller, self._head.namespace)
        try:
            answer = await self._handlers.methods[name].handle(caller, request)
        except OverflowError as error:  # SQLite takes none above 63 bits
            raise InvalidRequest(f"a number in it is too large ({error})") from error
        if not caller.call.HasField("once") and not isinstance(answer, Changed):
            # What was read is answered only under a lease that still runs. A change is committed,
            # whoever leads by now.
            self._need_lead()
        return answer

    def _need_lead(self) -> None:
        if not self.serving or self._log.failure or not self._head.council.may_serve():
            raise NotLeader("this head does not lead", self._name)

    def renew(self, request: Renew) -> Renewed:
        """The next certificate of this very head."""
        self._need_lead()
        return self._handlers.joining.renew(self._head.identity, request)

    # By itself.

    def tick(self) -> None:
        if self.serving:
            self._head.fleet.roster.judge()
            for worker in self.workers.all:
                worker.tick()

    def housekeep(self) -> None:
        if self._log.is_outrun:
            _log.warn("{name} gives way: its disk hangs", name=self._name)
            self._head.council.hand_over(None)
            return
        self.term.other_heads.meet()
        if self.serving:
            for worker in self.workers.all:
                worker.housekeep()

    async def _register(self, server: Server) -> None:
        known = journal.RegisterServer(
            name=server.name,
            incarnation=server.incarnation,
            rack=server.rack,
            address=server.address,
        )
        try:
            await self.term.ledger.propose(journal.Command(register_server=known))
        except GridError as error:
            # Known to this head all the same; it is logged when it joins the next time.
            _log.error("{name} is not registered: {error}", name=server.name, error=error)

    async def hand_over(self, target: Member) -> None:
        """Let another head lead; raises as :meth:`.OtherHeads.hand_over` does."""
        await self.term.other_heads.hand_over(target)

    async def give_way(self, target: Member) -> None:
        """As :meth:`hand_over`, to a head that is preferred; but not where it would be no use."""
        await self.workers.hearing.need_ears(target)
        await self.term.other_heads.hand_over(target)
