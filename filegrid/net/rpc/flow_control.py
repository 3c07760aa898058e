"""Backpressure primitives for coroutines and write pipelines."""

from __future__ import annotations

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IPushProducer
from zope.interface import implementer

from filegrid.errors import GridError
from filegrid.runtime import Transport


@implementer(IPushProducer)
class SendGate:
    """A push producer that lets a coroutine wait until the consumer can take more data.

    :ivar closed: True while the consumer's buffer is full.
    """

    def __init__(self) -> None:
        self.closed = False
        self._error: GridError | None = None
        self._waiting: list[Deferred[None]] = []

    def pauseProducing(self) -> None:
        self.closed = True

    def resumeProducing(self) -> None:
        self.closed = False
        waiting, self._waiting = self._waiting, []
        for waiter in waiting:
            waiter.callback(None)

    def stopProducing(self) -> None:
        """Do nothing. The owner reports the loss of the consumer with :meth:`fail`."""

    def fail(self, error: GridError) -> None:
        """Fail all current and future waiters with `error`."""
        self._error = error
        waiting, self._waiting = self._waiting, []
        for waiter in waiting:
            waiter.errback(error)

    async def wait_until_open(self) -> None:
        """Wait until the consumer can take more data.

        :raises GridError: the error passed to :meth:`fail`.
        """
        if self._error is not None:
            raise self._error
        if self.closed:
            waiter: Deferred[None] = Deferred(self._forget)
            self._waiting.append(waiter)
            await waiter

    def _forget(self, waiter: Deferred[None]) -> None:
        self._waiting.remove(waiter)


class Signal:
    """A wake-up signal for one waiting coroutine. It is lost if no coroutine is waiting."""

    def __init__(self) -> None:
        self._waiting: Deferred[None] | None = None

    async def wait(self) -> None:
        self._waiting = Deferred()
        await self._waiting

    def give(self) -> None:
        waiting, self._waiting = self._waiting, None
        if waiting is not None and not waiting.called:
            waiting.callback(None)


class Brake:
    """Pauses one producer for as long as any of several consumers requires it."""

    def __init__(self, producer: Transport) -> None:
        self._producer = producer
        self._held: dict[int, object] = {}  # keyed by identity

    @property
    def held(self) -> bool:
        return bool(self._held)

    def hold(self, who: object) -> None:
        if not self._held:
            self._producer.pauseProducing()
        self._held[id(who)] = who

    def release(self, who: object) -> None:
        if self._held.pop(id(who), None) is not None and not self._held:
            self._producer.resumeProducing()

    def release_all(self) -> None:
        for who in list(self._held.values()):
            self.release(who)


@implementer(IPushProducer)
class BrakeHandle:
    """A push producer that holds and releases a :class:`Brake` on behalf of one consumer."""

    def __init__(self, brake: Brake) -> None:
        self._brake = brake

    def pauseProducing(self) -> None:
        self._brake.hold(self)

    def resumeProducing(self) -> None:
        self._brake.release(self)

    def stopProducing(self) -> None:
        self._brake.release(self)
