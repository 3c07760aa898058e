"""A chunk server's links to the heads: joining, and telling what came and went."""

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
"""Chunks in one message; more wait for the next. A head takes some milliseconds for them."""

FOLLOWER_SECONDS = 2.0
"""How late a head that only follows may hear of changes: told of each group of small files at once,
it and we would spend more on telling than on the files. The leader is told at once: whoever writes
a file may read it a moment later. So is a new one, when it asks for the first heartbeat."""

ANSWER_SECONDS = 10.0

MIN_PAUSE_SECONDS = 0.5
MAX_PAUSE_SECONDS = 10.0
"""Between two tries to join a head that refuses us: as a copy of another machine, for ever."""

LEAVE_SECONDS = 1.0
"""Whoever stops this server waits for it."""

_log = Logger()


class HeadLinks:
    """One kept link to each head. This server joins over it and then tells its changes.

    :param methods: what the head may ask over the link.
    :param join: what to say at joining, made anew each time.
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
        self._told: dict[Link, _Telling] = {}
        self._leader: Link | None = None
        self._joining = Tasks("joining a head")
        dialler = partial(Dialler, runtime, role=Role.HEAD, hello=hello, service=self)
        self._diallers = Diallers(dialler, addresses)
        self._diallers.learn(remembered_heads(runtime))

    def start(self) -> None:
        self._diallers.start()

    async def stop(self) -> None:
        """Take leave of all heads that can be reached, so that nobody takes this for a crash."""
        await self._joining.stop()
        joined = [link for link, telling in self._told.items() if telling.joined]
        await gather(self._say_leave(link) for link in joined)
        await self._diallers.stop()

    @property
    def has_leader(self) -> bool:
        """Whether a head that gives orders is linked."""
        return self._leader is not None and self._leader in self._told

    def joined(self) -> list[wire.JoinedHead]:
        """The heads that have taken this server in, and know what it holds or ask for it."""
        return [
            wire.JoinedHead(name=link.peer.name, boot_count=link.peer_hello.boot_count)
            for link, telling in self._told.items()
            if telling.joined and link.peer_hello is not None
        ]

    def learn(self, addresses: Iterable[str]) -> None:
        """Join the heads too that were added since this server was configured."""
        self._diallers.learn(map(Address.parse, addresses))

    def leads(self, link: Link) -> None:
        """The head on this link gives orders: it is told of changes at once."""
        if self._leader is link:
            return
        for each, telling in self._told.items():
            telling.leads = each is link
        self._leader = link
        if link in self._told:
            self._told[link].hurry()

    def tell_all(self, link: Link) -> bool:
        """Send what has changed and waits, before anything else that this link is to carry; False
        where the head at its other end is not told of changes yet."""
        telling = self._told.get(link)
        if telling is None or not telling.joined:
            return False
        telling.tell_all()
        return True

    def link_up(self, link: Link) -> None:
        if any(one.peer == link.peer for one in self._told):
            # It is dialled under two addresses, and would take the one link for a second body.
            raise DuplicateName("this head is linked already", link.peer.name)
        # Listening begins before the head can ask for the inventory, so nothing falls between.
        telling = self._told[link] = _Telling(self._runtime, link, self._run)
        telling.forget = self._inventory.listen(telling.add)
        self._joining.begin(self._say_join(link))

    def link_down(self, link: Link, error: GridError) -> None:
        telling = self._told.pop(link, None)
        if telling is not None:
            telling.stop()

    async def _say_join(self, link: Link) -> None:
        pause_seconds, told = MIN_PAUSE_SECONDS, ""
        while (telling := self._told.get(link)) is not None:
            telling.begin()
            try:
                joined = await link.call(self._join(), wire.Joined, timeout_seconds=ANSWER_SECONDS)
            except GridError as error:
                if link.alive and str(error) != told:
                    told = str(error)
                    _log.error("{head} does not take this server: {why}", head=link.peer, why=told)
                await self._runtime.sleep(pause_seconds)
                pause_seconds = min(2 * pause_seconds, MAX_PAUSE_SECONDS)
                continue
            self.learn(joined.heads)
            if link in self._told:
                telling.start()
            return

    async def _say_leave(self, link: Link) -> None:
        try:
            leave = wire.Leave(run=self._run)
            await link.call(leave, frame_pb2.Done, timeout_seconds=LEAVE_SECONDS)
        except GridError as error:
            _log.info("{head} was not told of the stop: {error}", head=link.peer, error=error)


class _Telling:
    """Changes on their way to one head, in order, gathered meanwhile. Nothing answers them: they
    come over the link as they went, or it is lost, and we join anew with all that we have."""

    forget: Callable[[], None]

    def __init__(self, runtime: Runtime, link: Link, run: int) -> None:
        self._clock = runtime.clock
        self._link = link
        self._waiting: list[wire.Changes] = []
        self._run = run
        self._started = False
        self._sending = False
        self._is_behind = False  # more waited than goes into one message
        self._soon: IDelayedCall | None = None
        self.leads = False

    @property
    def joined(self) -> bool:
        return self._started

    def add(self, change: wire.Changes) -> None:
        self._waiting.append(change)
        self._tell_soon()

    def begin(self) -> None:
        """We are about to join: the head asks for all that is here, and then needs what follows."""
        self._waiting.clear()

    def start(self) -> None:
        self._started = True
        self._tell_soon()

    def stop(self) -> None:
        self.forget()
        self._waiting.clear()
        if self._soon is not None and self._soon.active():
            self._soon.cancel()

    def hurry(self) -> None:
        """Tell now what waits."""
        self._forget_timer()
        self._tell_soon()

    def tell_all(self) -> None:
        """Tell what waits within this turn."""
        self._forget_timer()
        while self._waiting:
            self._link.tell(self._next_message())

    def _forget_timer(self) -> None:
        if self._soon is not None:
            self._soon.cancel()
            self._soon = None

    def _tell_soon(self) -> None:
        if self._started and not self._sending and self._soon is None and self._waiting:
            delay_seconds = 0 if self.leads or self._is_behind else FOLLOWER_SECONDS
            self._soon = self._clock.callLater(delay_seconds, self._tell)

    def _tell(self) -> None:
        self._soon = None
        self._link.tell(self._next_message())
        self._sending = True  # until the link takes more: a head may be slow
        drained = Deferred.fromCoroutine(self._link.drained())
        drained.addCallbacks(lambda _: self._go_on(), lambda failure: failure.trap(GridError))

    def _go_on(self) -> None:
        self._sending = False
        self._tell_soon()

    def _next_message(self) -> wire.Changes:
        """The changes that wait, up to the first that is of a chunk already in the message.

        A message has no order between coming and going, so each chunk is in it once.
        """
        message = wire.Changes(run=self._run)
        named: set[bytes] = set()
        for count, change in enumerate(self._waiting):
            ids = [ref.id for ref in change.added] + [*change.removed, *change.damaged]
            if count and (len(named) + len(ids) > MAX_CHANGES or not named.isdisjoint(ids)):
                del self._waiting[:count]
                self._is_behind = True
                return message
            named.update(ids)
            message.MergeFrom(change)
        self._waiting.clear()
        self._is_behind = False
        return message
