"""Run coroutines on a background reactor thread for blocking callers."""

from __future__ import annotations

import atexit
import logging
import os
import threading
import warnings
from collections.abc import Callable, Coroutine
from concurrent.futures import Future
from contextlib import suppress
from typing import Any, ClassVar, Protocol, TypeAlias, TypeVar

from twisted.internet.defer import Deferred
from twisted.internet.epollreactor import EPollReactor
from twisted.logger import STDLibLogObserver, globalLogBeginner
from twisted.python.failure import Failure

from filegrid.errors import InvalidRequest, Unavailable
from filegrid.monitoring.tracer import Tracer
from filegrid.net.reactor import detach_dns_lookups
from filegrid.trace import enter

T = TypeVar("T")

Work: TypeAlias = Callable[[], Coroutine[Deferred[Any], Any, T]]

CANCEL_SECONDS = 5.0
"""The longest time that Ctrl-C waits for a cancelled operation to clean up."""


_SILENT = logging.NullHandler()

_starting = threading.Lock()
"""Guards the start of the reactor, because several threads may connect at once."""


def _reset_lock() -> None:
    """Replace the lock in a forked child, because a thread of the parent may have held it."""
    global _starting
    _starting = threading.Lock()


os.register_at_fork(after_in_child=_reset_lock)


class Runner(Protocol):
    """An interface that runs coroutines on the reactor for callers in other threads."""

    def run(self, work: Work[T]) -> T:
        """Run a coroutine and return its result. Cancel it if the caller is interrupted."""

    def post(self, work: Work[None]) -> None:
        """Schedule a coroutine without waiting for it, and ignore its errors."""


class ReactorThread:
    """A runner that uses the client's own reactor in a background thread.

    The reactor stops at process exit, after non-daemon threads have finished and later `atexit`
    handlers have run. Each process has one. A forked child gets a new reactor when it connects, and
    cannot use clients that were connected before the fork.
    """

    _latest: ClassVar[_Loop | None] = None

    def __init__(self) -> None:
        with _starting:
            if self._latest is None or self._latest.process != os.getpid():
                if self._latest is None:
                    _route_twisted_log()
                ReactorThread._latest = _Loop()
            assert self._latest is not None
            self._loop = self._latest
        self._tracer = Tracer()

    @property
    def reactor(self) -> Any:
        return self._loop.reactor

    def run(self, work: Work[T]) -> T:
        loop = self._loop
        if loop.process != os.getpid():
            raise Unavailable(
                "a client cannot be used after a fork",
                advice="connect again in the child process",
            )
        if loop.thread is threading.current_thread():
            raise InvalidRequest(
                "a blocking call from the client's reactor thread would deadlock",
                advice="make the call from another thread",
            )
        result: Future[T] = Future()
        running: list[Deferred[T]] = []

        trace = self._tracer.begin()

        async def traced_work() -> T:
            enter(trace)
            try:
                return await work()  # work() itself may raise
            finally:
                trace.over = True

        def begin() -> None:
            running.append(Deferred.fromCoroutine(traced_work()))
            running[0].addBoth(deliver)

        def deliver(outcome: T | Failure) -> None:
            if result.done():
                return  # the process is exiting
            if isinstance(outcome, Failure):
                result.set_exception(outcome.value)
            else:
                result.set_result(outcome)

        def cancel() -> None:
            for one in running:
                one.cancel()

        loop.waiting.add(result)
        try:
            if loop.has_ended:
                raise _ending()
            loop.reactor.callFromThread(begin)
            return result.result()
        except BaseException:
            if not (result.done() or loop.has_ended):  # Ctrl-C or another signal
                loop.reactor.callFromThread(cancel)
                with suppress(Exception):
                    result.result(CANCEL_SECONDS)
            raise
        finally:
            loop.waiting.discard(result)

    def post(self, work: Work[None]) -> None:
        async def quietly() -> None:
            with suppress(Exception):
                await work()

        if self._loop.process == os.getpid():
            self._loop.reactor.callFromThread(lambda: Deferred.fromCoroutine(quietly()))


class _Loop:
    """A reactor that runs until the process ends.

    :ivar waiting: the futures that other threads are waiting for.
    """

    def __init__(self) -> None:
        self.process = os.getpid()
        self.reactor: Any = EPollReactor()
        detach_dns_lookups(self.reactor)
        self.waiting: set[Future[Any]] = set()
        self.has_ended = False
        self.reactor.addSystemEventTrigger("before", "shutdown", self._end)
        # Python does not wait for a daemon thread or its children, but it runs atexit handlers.
        self.thread = threading.Thread(target=self._run, name="filegrid", daemon=True)
        self.thread.start()
        atexit.register(self._stop)

    def _run(self) -> None:
        self.reactor.run(installSignalHandlers=False)

    def _stop(self) -> None:
        if self.process == os.getpid():
            self.reactor.callFromThread(self.reactor.stop)
            self.thread.join()

    def _end(self) -> None:
        """Fail all waiting callers, because their results will never arrive."""
        self.has_ended = True
        for result in list(self.waiting):
            if not result.done():
                result.set_exception(_ending())


def _ending() -> Unavailable:
    return Unavailable("the process is exiting")


def _route_twisted_log() -> None:
    """Send Twisted's log to `logging`, and keep it off stderr unless logging is configured.

    The program's own warnings are still shown, although Twisted would normally capture them.
    """
    logging.getLogger("twisted").addHandler(_SILENT)
    show = warnings.showwarning
    globalLogBeginner.beginLoggingTo([STDLibLogObserver()], redirectStandardIO=False)
    warnings.showwarning = show
