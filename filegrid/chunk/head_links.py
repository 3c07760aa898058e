"""A chunk server's links to the heads: registration and inventory change reports."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import partial

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.logger import Logger

from filegrid.chunk.inventory import Inventory
from filegrid.errors import DuplicateName, GridError
from filegrid.model import Address, Role
from filegrid.net.known_heads import remembered_heads
from filegrid.net.rpc.calls import Method
from filegrid.net.rpc.dial import Dialler, Diallers
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import Tasks, gather
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire import frame_pb2
from filegrid.runtime import Runtime

MAX_CHANGES = 256
"""The maximum number of chunks in one report. A head processes that many in a few milliseconds."""

FOLLOWER_SECONDS = 2.0
"""How long change reports to a follower may be delayed for batching. Reporting each group of small
files at once would cost more than storing the files. Reports to the leader are not delayed, because
a client may read a file right after writing it. A new leader gets the pending reports when it
requests its first heartbeat.
"""

ANSWER_SECONDS = 10.0

MIN_PAUSE_SECONDS = 0.5
MAX_PAUSE_SECONDS = 10.0
"""The longest pause between attempts to join a head that rejects this server. The rejection may be
permanent, for example if this server is a clone of another.
"""

LEAVE_SECONDS = 1.0
"""The timeout for announcing a shutdown. It is short because stopping the server waits for it."""

_log = Logger()


class HeadLinks:
    """One persistent link to each head, over which this server joins and reports changes.

    :param methods: the requests that a head may send over the link.
    :param join: builds the join request for each attempt.
    """

    def __init__(
        self,
        runtime: Runtime,
        addresses: Iterable[Address],
        inventory: Inventory,
        *,
        hello: Callable[[], frame_pb2.Hello],
        methods: dict[str, Method],
        join: Callable[[], wire.Join],
        run: int,
    ) -> None:
        self.methods = methods
        self._runtime = runtime
        self._inventory = inventory
        self._join = join
        self._run = run
        self._reporters: dict[Link, _ChangeReporter] = {}
        self._leader: Link | None = None
        self._joining = Tasks("joining a head")
        dialler = partial(Dialler, runtime, role=Role.HEAD, hello=hello, service=self)
        self._diallers = Diallers(dialler, addresses)
        self._diallers.learn(remembered_heads(runtime))

    def start(self) -> None:
        self._diallers.start()

    async def stop(self) -> None:
        """Announce the shutdown to all reachable heads so that they do not treat it as a crash."""
        await self._joining.stop()
        joined = [link for link, reporter in self._reporters.items() if reporter.joined]
        await gather(self._send_leave(link) for link in joined)
        await self._diallers.stop()

    @property
    def has_leader(self) -> bool:
        """Whether this server has a link to the leader."""
        return self._leader is not None and self._leader in self._reporters

    def joined(self) -> list[wire.JoinedHead]:
        """Return the heads that have accepted this server and have, or are fetching, its
        inventory.
        """
        return [
            wire.JoinedHead(name=link.peer.name, boot_count=link.peer_hello.boot_count)
            for link, reporter in self._reporters.items()
            if reporter.joined and link.peer_hello is not None
        ]

    def learn(self, addresses: Iterable[str]) -> None:
        """Connect to and register with the heads at `addresses` too, which may have been added
        after this chunk server was configured.
        """
        self._diallers.learn(map(Address.parse, addresses))

    def set_leader(self, link: Link) -> None:
        """Mark the head on this link as the leader, which receives change reports without delay."""
        if self._leader is link:
            return
        for each, reporter in self._reporters.items():
            reporter.leads = each is link
        self._leader = link
        if link in self._reporters:
            self._reporters[link].reschedule()

    def flush_changes(self, link: Link) -> bool:
        """Send the pending reports of added and removed chunks to the head on `link`, ahead of any
        later message.

        Return False if this server has not registered with that head yet.
        """
        reporter = self._reporters.get(link)
        if reporter is None or not reporter.joined:
            return False
        reporter.flush_changes()
        return True

    def link_up(self, link: Link) -> None:
        if any(one.peer == link.peer for one in self._reporters):
            # The head was dialled at two addresses, and would take a second link for a clone.
            raise DuplicateName("a link to this head already exists", link.peer.name)
        # Subscribe before the head can request the inventory, so that no change is missed.
        reporter = self._reporters[link] = _ChangeReporter(self._runtime, link, self._run)
        reporter.unsubscribe = self._inventory.listen(reporter.add)
        self._joining.begin(self._send_join(link))

    def link_down(self, link: Link, error: GridError) -> None:
        reporter = self._reporters.pop(link, None)
        if reporter is not None:
            reporter.stop()

    async def _send_join(self, link: Link) -> None:
        pause_seconds, last_error = MIN_PAUSE_SECONDS, ""
        while (reporter := self._reporters.get(link)) is not None:
            reporter.begin()
            try:
                joined = await link.call(self._join(), wire.Joined, timeout_seconds=ANSWER_SECONDS)
            except GridError as error:
                if link.alive and str(error) != last_error:
                    last_error = str(error)
                    _log.error(
                        "{head} refused to register this server: {why}",
                        head=link.peer,
                        why=last_error,
                    )
                await self._runtime.sleep(pause_seconds)
                pause_seconds = min(2 * pause_seconds, MAX_PAUSE_SECONDS)
                continue
            self.learn(joined.heads)
            if link in self._reporters:
                reporter.start()
            return

    async def _send_leave(self, link: Link) -> None:
        try:
            leave = wire.Leave(run=self._run)
            await link.call(leave, frame_pb2.Done, timeout_seconds=LEAVE_SECONDS)
        except GridError as error:
            _log.info(
                "could not notify {head} of the shutdown: {error}", head=link.peer, error=error
            )


class _ChangeReporter:
    """Batches inventory changes and sends them to one head in order.

    Reports are not acknowledged. Either they arrive in order, or the link is lost and this server
    joins again with its full inventory.
    """

    unsubscribe: Callable[[], None]

    def __init__(self, runtime: Runtime, link: Link, run: int) -> None:
        self._clock = runtime.clock
        self._link = link
        self._pending: list[wire.Changes] = []
        self._run = run
        self._started = False
        self._sending = False
        self._is_behind = False  # the pending changes did not fit in one message
        self._soon: IDelayedCall | None = None
        self.leads = False

    @property
    def joined(self) -> bool:
        return self._started

    def add(self, change: wire.Changes) -> None:
        self._pending.append(change)
        self._schedule_send()

    def begin(self) -> None:
        """Drop unsent change reports before registering with a head, which will fetch the full
        inventory.
        """
        self._pending.clear()

    def start(self) -> None:
        self._started = True
        self._schedule_send()

    def stop(self) -> None:
        self.unsubscribe()
        self._pending.clear()
        if self._soon is not None and self._soon.active():
            self._soon.cancel()

    def reschedule(self) -> None:
        """Restart the timer for unsent change reports, with no delay if the head is now the
        leader.
        """
        self._cancel_timer()
        self._schedule_send()

    def flush_changes(self) -> None:
        """Send all pending reports of added and removed chunks to the head now, without waiting for
        the batching timer.
        """
        self._cancel_timer()
        while self._pending:
            self._link.tell(self._next_message())

    def _cancel_timer(self) -> None:
        if self._soon is not None:
            self._soon.cancel()
            self._soon = None

    def _schedule_send(self) -> None:
        if self._started and not self._sending and self._soon is None and self._pending:
            delay_seconds = 0 if self.leads or self._is_behind else FOLLOWER_SECONDS
            self._soon = self._clock.callLater(delay_seconds, self._send)

    def _send(self) -> None:
        self._soon = None
        self._link.tell(self._next_message())
        self._sending = True  # until the link has drained, because a head may be slow
        drained = Deferred.fromCoroutine(self._link.drained())
        drained.addCallbacks(lambda _: self._resume(), lambda failure: failure.trap(GridError))

    def _resume(self) -> None:
        self._sending = False
        self._schedule_send()

    def _next_message(self) -> wire.Changes:
        """Merge pending chunk additions and removals into one report for the head, stopping before
        any chunk that the report already lists.

        A message does not order additions and removals, so a chunk may appear in it only once.
        """
        message = wire.Changes(run=self._run)
        named: set[bytes] = set()
        for count, change in enumerate(self._pending):
            ids = [ref.id for ref in change.added] + [*change.removed, *change.damaged]
            if count and (len(named) + len(ids) > MAX_CHANGES or not named.isdisjoint(ids)):
                del self._pending[:count]
                self._is_behind = True
                return message
            named.update(ids)
            message.MergeFrom(change)
        self._pending.clear()
        self._is_behind = False
        return message
