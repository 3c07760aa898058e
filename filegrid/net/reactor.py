"""The production runtime: Twisted's reactor, threads, TLS over TCP and real disks."""

from __future__ import annotations

import random
import time
from collections.abc import Callable
from functools import partial
from queue import SimpleQueue
from threading import Thread
from typing import Any, TypeVar

from twisted.internet.base import ReactorBase
from twisted.internet.defer import Deferred, fail
from twisted.internet.interfaces import IDelayedCall, IReactorTime
from twisted.internet.threads import deferToThreadPool
from twisted.python.failure import Failure
from twisted.python.threadpool import ThreadPool
from zope.interface import implementer

from filegrid.errors import Unavailable
from filegrid.monitoring.work import measured
from filegrid.net.pki.credentials import Credentials
from filegrid.net.transport.fd_passing import DescriptorLending
from filegrid.net.transport.network import TlsNetwork
from filegrid.runtime import Runtime, Threads
from filegrid.storage import descriptors

T = TypeVar("T")

_CLOCK_BOOTTIME = 7  # from <linux/time.h>; missing in Python builds for an old C library

boot_seconds: Callable[[], float] = partial(time.clock_gettime, _CLOCK_BOOTTIME)
"""Return the seconds since boot, including suspend, unaffected by the wall clock (R5)."""


@implementer(IReactorTime)
class BootClock:
    """The reactor's timers, with a clock that never jumps and keeps running while the machine is
    suspended, so that leader leases expire on time (R5).
    """

    seconds = staticmethod(boot_seconds)

    def __init__(self, reactor: Any) -> None:
        self._reactor = reactor

    def callLater(
        self, delay: float, callable: Callable[..., object], *args: object, **kwargs: object
    ) -> IDelayedCall:
        call: IDelayedCall = self._reactor.callLater(delay, callable, *args, **kwargs)
        return call

    def getDelayedCalls(self) -> list[IDelayedCall]:
        return list(self._reactor.getDelayedCalls())


class ReactorThreads:
    """The production implementation of :class:`filegrid.runtime.Threads`: a thread pool, plus
    dedicated named threads (lanes) that each run their calls in order.

    Use it only from the reactor thread. Threads are started on demand.

    :param max_threads: the size of the pool. Further calls are queued.
    """

    def __init__(self, reactor: Any, max_threads: int) -> None:
        self.reactor = reactor
        self._stopped = False
        self._max_threads = max_threads
        self._pool = _pool(max_threads, "filegrid")
        self._lanes: dict[str, _Lane] = {}

    def run(self, work: Callable[..., T], *args: object) -> Deferred[T]:
        run = partial(deferToThreadPool, self.reactor, self._pool)
        return self.measured("disk", run, work, *args)

    def lane(self, name: str) -> Threads:
        """Return the dedicated thread with this name, which runs its calls in order. It is created
        on first use.
        """
        if name not in self._lanes:
            self._lanes[name] = _Lane(self, name)
        return self._lanes[name]

    def more(self) -> None:
        """Grow the thread pool by its original size, to replace threads that are stuck in I/O on a
        failed disk.
        """
        if not self._stopped:
            max_threads = self._pool.max + self._max_threads
            self._pool.adjustPoolsize(minthreads=max_threads, maxthreads=max_threads)

    def stop(self) -> None:
        """Wait for running and queued work, then stop all threads."""
        if self._stopped:
            return
        self._stopped = True
        for lane in self._lanes.values():
            lane.stop()
        self._pool.stop()

    def measured(
        self, part: str, run: Callable[..., Deferred[T]], work: Callable[..., T], *args: object
    ) -> Deferred[T]:
        if self._stopped:  # otherwise the call would never complete
            return fail(Unavailable("this node is stopping"))
        try:
            return measured(part, run, work, *args)
        except RuntimeError as error:  # a thread could not be started, so the work did not run
            return fail(descriptors.thread_limit_error(error))


class _Lane:
    """A dedicated thread that runs its calls in order, from a SimpleQueue. A round trip costs less
    than half that of a Twisted pool.
    """

    def __init__(self, threads: ReactorThreads, name: str) -> None:
        self._name = name
        self._threads = threads
        self._thread: Thread | None = None
        self._queue: SimpleQueue[Callable[[], None] | None] = SimpleQueue()

    def run(self, work: Callable[..., T], *args: object) -> Deferred[T]:
        return self._threads.measured(self._name, self._run, work, *args)

    def lane(self, name: str) -> Threads:
        return self._threads.lane(name)

    def stop(self) -> None:
        """Wait for all queued work, then stop the thread."""
        if self._thread is not None:
            self._queue.put(None)
            self._thread.join()

    def _run(self, work: Callable[..., T], *args: object) -> Deferred[T]:
        if self._thread is None:
            thread = Thread(target=self._work, name=f"filegrid {self._name}")
            thread.start()
            self._thread = thread
        done: Deferred[T] = Deferred()

        def do() -> None:
            outcome: T | Failure
            try:
                outcome = work(*args)
            except BaseException:
                outcome = Failure()
            self._threads.reactor.callFromThread(_deliver, done, outcome)

        self._queue.put(do)
        return done

    def _work(self) -> None:
        while (do := self._queue.get()) is not None:
            do()
            del do  # release its arguments while waiting for the next call


def _deliver(done: Deferred[T], outcome: T | Failure) -> None:
    if not done.called:  # it may have been cancelled
        done.callback(outcome)


class _PoolThread(Thread):
    """A pool thread that can be joined even if it failed to start."""

    def join(self, timeout: float | None = None) -> None:
        if self.ident is not None:
            super().join(timeout)


def _pool(max_threads: int, name: str) -> ThreadPool:
    pool = ThreadPool(minthreads=0, maxthreads=max_threads, name=name)
    pool.threadFactory = _PoolThread
    pool.start()
    return pool


class _DaemonThread(Thread):
    """A daemon thread that neither the reactor nor Python waits for at exit."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, daemon=True, **kwargs)

    def join(self, timeout: float | None = None) -> None:
        pass


def detach_dns_lookups(reactor: ReactorBase) -> None:
    """Let a private reactor stop without waiting for DNS lookups in progress.

    If no name server responds, a lookup takes half a minute or more and cannot be cancelled.
    Nothing else runs in the reactor's own pool, since FileGrid uses :class:`ReactorThreads`.
    """
    pool = reactor.getThreadPool()
    pool.threadFactory = _DaemonThread


async def end_runtime(runtime: Runtime) -> None:
    """Release a runtime's connections and threads, and leave its reactor running."""
    if isinstance(runtime.network, TlsNetwork):
        await runtime.network.connections.over()
    if isinstance(runtime.threads, ReactorThreads):
        runtime.threads.stop()


def make_monotonic(reactor: ReactorBase) -> None:
    """Make a reactor's clock monotonic. By default, Twisted uses the wall clock.

    A step of the wall clock would fire all timers at once, or none for hours. The new clock
    continues from the current time, so this is safe at any moment, even on a shared reactor.
    """
    if "seconds" not in vars(reactor):
        ahead_seconds = reactor.seconds() - boot_seconds()
        reactor.seconds = lambda: ahead_seconds + boot_seconds()


def make_runtime(reactor: Any, credentials: Credentials, threads: int = 8) -> Runtime:
    """Build the production runtime. Its threads stop when the reactor does."""
    from filegrid.storage.disk import RealDisk

    if isinstance(reactor, ReactorBase):
        make_monotonic(reactor)
    pool = ReactorThreads(reactor, threads)
    reactor.addSystemEventTrigger("during", "shutdown", pool.stop)
    clock = BootClock(reactor)
    return Runtime(
        clock=clock,
        network=TlsNetwork(reactor, credentials, clock),
        disk=RealDisk(),
        threads=pool,
        random=random.Random(random.SystemRandom().getrandbits(128)),
        wall_seconds=time.time,
        most_open=descriptors.open_file_limit(),
        lending=DescriptorLending(reactor),
        more_threads=pool.more,
    )
