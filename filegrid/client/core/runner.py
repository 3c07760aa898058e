"""Where blocking callers meet the reactor."""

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
from filegrid.net.reactor import leave_lookups
from filegrid.trace import enter

T = TypeVar("T")

Work: TypeAlias = Callable[[], Coroutine[Deferred[Any], Any, T]]

CANCEL_SECONDS = 5.0
"""What Ctrl-C waits for at most, so that a cancelled operation can leave nothing behind."""


_SILENT = logging.NullHandler()

_starting = threading.Lock()
"""Threads may connect for the first time at once."""


def _start_anew() -> None:
    """In a forked process: another thread of its parent may have held it."""
    global _starting
    _starting = threading.Lock()


os.register_at_fork(after_in_child=_start_anew)


class Runner(Protocol):
    """Runs coroutines on the reactor, for callers that are not on it."""

    def run(self, work: Work[T]) -> T:
        """The coroutine's result, or its error. One who is interrupted cancels it first."""

    def post(self, work: Work[None]) -> None:
        """Run it some time; nobody waits, and errors are not told."""


class ReactorThread:
    """The client's own reactor, in a thread of its own. It ends with the process, when all threads
    that this waits for have done their work, and whoever asked to be told of it.

    There is one in each process. What is forked has no threads but the one that forked it: it gets
    a reactor of its own when it connects, and cannot use what was connected before.
    """

    _latest: ClassVar[_Loop | None] = None

    def __init__(self) -> None:
        with _starting:
            if self._latest is None or self._latest.process != os.getpid():
                if self._latest is None:
                    _log_as_python_does()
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
                "this process was forked from the one that connected to the grid",
                advice="connect again in this one",
            )
        if loop.thread is threading.current_thread():
            raise InvalidRequest(
                "a blocking call in the client's own thread would wait for itself",
                advice="make it in another thread",
            )
        result: Future[T] = Future()
        running: list[Deferred[T]] = []

        trace = self._tracer.begin()

        async def whole() -> T:
            enter(trace)
            try:
                return await work()  # which may raise before there is a coroutine
            finally:
                trace.over = True

        def begin() -> None:
            running.append(Deferred.fromCoroutine(whole()))
            running[0].addBoth(tell)

        def tell(outcome: T | Failure) -> None:
            if result.done():
                return  # this process is ending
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
            if not (result.done() or loop.has_ended):  # Ctrl-C, or what another signal raises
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

    :ivar waiting: what other threads wait for.
    """

    def __init__(self) -> None:
        self.process = os.getpid()
        self.reactor: Any = EPollReactor()
        leave_lookups(self.reactor)
        self.waiting: set[Future[Any]] = set()
        self.has_ended = False
        self.reactor.addSystemEventTrigger("before", "shutdown", self._end)
        # Python waits neither for it nor for those that it makes, but for what we register.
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
        """Nobody may wait for what does not come any more."""
        self.has_ended = True
        for result in list(self.waiting):
            if not result.done():
                result.set_exception(_ending())


def _ending() -> Unavailable:
    return Unavailable("this process is ending")


def _log_as_python_does() -> None:
    """Twisted's log goes to `logging`; who sets up nothing there shall not see it on stderr, but
    the warnings of the program itself, which Twisted would take into its log."""
    logging.getLogger("twisted").addHandler(_SILENT)
    show = warnings.showwarning
    globalLogBeginner.beginLoggingTo([STDLibLogObserver()], redirectStandardIO=False)
    warnings.showwarning = show
