"""The heads of the grid: links to them, and which one to ask."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial

from twisted.internet.defer import Deferred, TimeoutError

from filegrid.client.core.retry import Patience
from filegrid.errors import (
    DeadlineExceeded,
    GridError,
    NotLeader,
    NotPermitted,
    Unavailable,
    UnsupportedVersion,
    WrongGrid,
)
from filegrid.model import HEADS, Address, Role
from filegrid.net.known_heads import remember_heads, remembered_heads
from filegrid.net.rpc.calls import Caller, NoService, answers, methods_of
from filegrid.net.rpc.dial import Dialler, Diallers
from filegrid.net.rpc.link import Link
from filegrid.protocol.wire import frame_pb2
from filegrid.runtime import Runtime
from filegrid.trace import part

LOOK_SECONDS = 0.25
"""How often we look, while no link is up, whether the heads have turned us away."""

_TURNED_AWAY = (NotPermitted, WrongGrid, UnsupportedVersion)


class Heads(NoService):
    """Keeps a link to every head, and remembers which one answered last.

    :ivar waits: calls under way whose answers may take long.
    """

    def __init__(
        self, runtime: Runtime, addresses: Sequence[Address], hello: Callable[[], frame_pb2.Hello]
    ) -> None:
        self.waits = 0
        self._runtime = runtime
        self.methods = methods_of(self)
        dialler = partial(Dialler, runtime, role=Role.HEAD, hello=hello, service=self)
        self._diallers = Diallers(dialler, addresses)  # the best one first
        self._diallers.learn(remembered_heads(runtime))

    def start(self) -> None:
        self._diallers.start()

    async def stop(self) -> None:
        await self._diallers.stop()

    def __str__(self) -> str:
        return ", ".join(str(dialler.address) for dialler in self._diallers)

    def away(self) -> list[str]:
        """The heads that cannot be reached, and why."""
        return [
            f"{dialler.address}: {dialler.trouble.what}"
            for dialler in self._diallers
            if dialler.link is None
        ]

    @property
    def stopped(self) -> bool:
        return self._diallers.stopped

    def best(self) -> tuple[Address, Link] | None:
        """A link that is up, to the head that is the likeliest to lead; None for none."""
        if not self._diallers.stopped:
            for dialler in self._diallers:
                if dialler.link is not None:
                    return dialler.address, dialler.link
        return None

    async def link(self, patience: Patience) -> tuple[Address, Link]:
        """As :meth:`best`, waiting for one.

        :raises Unavailable: when none comes up while the patience lasts.
        :raises NotPermitted: where most heads turn us away; so WrongGrid, UnsupportedVersion.
        """
        while True:
            if self._diallers.stopped:
                raise Unavailable("this client is closed", advice="connect again")
            best = self.best()
            if best is not None:
                return best
            troubles = [dialler.trouble for dialler in self._diallers]
            turned_away = [trouble for trouble in troubles if isinstance(trouble, _TURNED_AWAY)]
            if 2 * len(turned_away) > len(troubles):  # the others would say the same
                raise turned_away[0]
            if not patience.left_seconds:
                why = "; ".join(self.away())
                raise DeadlineExceeded(
                    f"no head can be reached ({why})", advice="is the grid running?"
                )
            with part("no head reached"):
                await self._any_up(min(LOOK_SECONDS, patience.left_seconds))

    def learn(self, address: Address, error: GridError) -> None:
        """Asking the head at `address` came to this: ask another one next."""
        best = self.best()  # those before it are down, and dialled again by themselves
        if isinstance(error, NotLeader) and error.leader:
            leader = Address.parse(error.leader)
            self._diallers.learn([leader])
            self._diallers.order(lambda one: one.address != leader)  # it comes first
        elif best is not None and best[0] == address:  # or somebody else came to it first
            self._diallers.order(lambda one: one.address == address)  # it comes last

    def add(self, addresses: Iterable[str]) -> None:
        """Heads that were added to the grid since this client was configured."""
        self._diallers.learn(map(Address.parse, addresses))

    @answers(HEADS, frame_pb2.CurrentHeads)
    async def _current_heads(
        self, caller: Caller, request: frame_pb2.CurrentHeads
    ) -> frame_pb2.Done:
        self.add(request.addresses)
        remember_heads(self._runtime, request.addresses)
        return frame_pb2.Done()

    async def _any_up(self, seconds: float) -> None:
        up: Deferred[None] = Deferred()
        over = False

        def wake(_: object) -> None:
            if not over and not up.called:
                up.callback(None)

        waiters = [dialler.when_up().addBoth(wake) for dialler in self._diallers]
        try:
            await up.addTimeout(seconds, self._runtime.clock)
        except TimeoutError:
            pass
        finally:
            over = True
            for waiter in waiters:
                waiter.cancel()
