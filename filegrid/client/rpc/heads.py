"""Connections to the heads, and leader discovery."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial

from twisted.internet.defer import Deferred, TimeoutError

from filegrid.client.core.retry import RetryBudget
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

POLL_SECONDS = 0.25
"""How often to check whether the heads have rejected this client while no connection is up."""

_REJECTIONS = (NotPermitted, WrongGrid, UnsupportedVersion)


class HeadLinks(NoService):
    """The connections to all heads, ordered by which head is most likely to be the leader.

    :ivar waits: the number of long polls in flight.
    """

    def __init__(
        self, runtime: Runtime, addresses: Sequence[Address], hello: Callable[[], frame_pb2.Hello]
    ) -> None:
        self.waits = 0
        self._runtime = runtime
        self.methods = methods_of(self)
        dialler = partial(Dialler, runtime, role=Role.HEAD, hello=hello, service=self)
        self._diallers = Diallers(dialler, addresses)  # the likely leader comes first
        self._diallers.learn(remembered_heads(runtime))

    def start(self) -> None:
        self._diallers.start()

    async def stop(self) -> None:
        await self._diallers.stop()

    def __str__(self) -> str:
        return ", ".join(str(dialler.address) for dialler in self._diallers)

    def connection_errors(self) -> list[str]:
        """Return the address and the connection error of each unreachable head."""
        return [
            f"{dialler.address}: {dialler.trouble.what}"
            for dialler in self._diallers
            if dialler.link is None
        ]

    @property
    def stopped(self) -> bool:
        return self._diallers.stopped

    def best(self) -> tuple[Address, Link] | None:
        """Return the connected head that is most likely to be the leader, or None."""
        if not self._diallers.stopped:
            for dialler in self._diallers:
                if dialler.link is not None:
                    return dialler.address, dialler.link
        return None

    async def link(self, retry_budget: RetryBudget) -> tuple[Address, Link]:
        """Wait for a connection, and return the connected head that is most likely to lead.

        :raises Unavailable: if no connection comes up within the retry budget.
        :raises NotPermitted, WrongGrid, UnsupportedVersion: if most heads reject this client.
        """
        while True:
            if self._diallers.stopped:
                raise Unavailable("the client is closed", advice="connect again")
            best = self.best()
            if best is not None:
                return best
            troubles = [dialler.trouble for dialler in self._diallers]
            rejections = [trouble for trouble in troubles if isinstance(trouble, _REJECTIONS)]
            if 2 * len(rejections) > len(troubles):  # the other heads would reject it too
                raise rejections[0]
            if not retry_budget.left_seconds:
                why = "; ".join(self.connection_errors())
                raise DeadlineExceeded(
                    f"no head can be reached ({why})", advice="check that the grid is running"
                )
            with part("no head reached"):
                await self._any_up(min(POLL_SECONDS, retry_budget.left_seconds))

    def learn(self, address: Address, error: GridError) -> None:
        """Reorder the heads after a failed call to `address`, so that another head is tried
        next.
        """
        best = self.best()  # heads ahead of it are down and reconnect on their own
        if isinstance(error, NotLeader) and error.leader:
            leader = Address.parse(error.leader)
            self._diallers.learn([leader])
            self._diallers.order(lambda one: one.address != leader)  # move to the front
        elif best is not None and best[0] == address:  # unless another call has moved it
            self._diallers.order(lambda one: one.address == address)  # move to the back

    def add(self, addresses: Iterable[str]) -> None:
        """Connect to heads that were added to the grid after this client was configured."""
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
