"""The real runtime: Twisted's reactor, threads, TLS over TCP and the machine's disks."""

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

_CLOCK_BOOTTIME = 7  # from <linux/time.h>; Python builds for an old C library lack the name

boot_seconds: Callable[[], float] = partial(time.clock_gettime, _CLOCK_BOOTTIME)
"""Seconds since the machine started, its sleep included; no wall clock moves them (R5)."""


@implementer(IReactorTime)
class BootClock:
    """The reactor's timers, and time that neither leaps nor stands still while asleep (R5)."""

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
    """:class:`filegrid.runtime.Threads`: a pool, and a single thread for every lane.

    Used from the reactor's thread only. Threads are made as they are needed.

    :param most: the pool's threads; calls above that number wait.
    """

    def __init__(self, reactor: Any, most: int) -> None:
        self.reactor = reactor
        self._stopped = False
        self._most = most
        self._pool = _pool(most, "filegrid")
        self._lanes: dict[str, _Lane] = {}

    def run(self, work: Callable[..., T], *args: object) -> Deferred[T]:
        run = partial(deferToThreadPool, self.reactor, self._pool)
        return self.measured("disk", run, work, *args)

    def lane(self, name: str) -> Threads:
        """The lane of this name; the same one at every call."""
        if name not in self._lanes:
            self._lanes[name] = _Lane(self, name)
        return self._lanes[name]

    def more(self) -> None:
        """Begin as many threads again: those that there are may hang, each with a lost disk."""
        if not self._stopped:
            most = self._pool.max + self._most
            self._pool.adjustPoolsize(minthreads=most, maxthreads=most)

    def stop(self) -> None:
        """Wait for the work that was begun or queued, and let all threads end."""
        if self._stopped:
            return
        self._stopped = True
        for lane in self._lanes.values():
            lane.stop()
        self._pool.stop()

    def measured(
        self, part: str, run: Callable[..., Deferred[T]], work: Callable[..., T], *args: object
    ) -> Deferred[T]:
        if self._stopped:  # nobody would do it, nor say so
            return fail(Unavailable("this node is stopping"))
        try:
            return measured(part, run, work, *args)
        except RuntimeError as error:  # of a thread that could not be started; nothing was done
            return fail(descriptors.no_thread(error))


class _Lane:
    """A thread with a queue in C: who hands something over here and gets it back has done less than
    half of what that takes with Twisted's pools."""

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
        """Wait for all that was queued."""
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
            self._threads.reactor.callFromThread(_tell, done, outcome)

        self._queue.put(do)
        return done

    def _work(self) -> None:
        while (do := self._queue.get()) is not None:
            do()
            del do  # it holds what it was given until the next one comes


def _tell(done: Deferred[T], outcome: T | Failure) -> None:
    if not done.called:  # by being cancelled
        done.callback(outcome)


class _Awaited(Thread):
    """A thread of a pool, which waits in the end also for one that could not be started."""

    def join(self, timeout: float | None = None) -> None:
        if self.ident is not None:
            super().join(timeout)


def _pool(most: int, name: str) -> ThreadPool:
    pool = ThreadPool(minthreads=0, maxthreads=most, name=name)
    pool.threadFactory = _Awaited
    pool.start()
    return pool


class _Unawaited(Thread):
    """A thread for whose end nobody waits, neither the reactor nor Python."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, daemon=True, **kwargs)

    def join(self, timeout: float | None = None) -> None:
        pass


def leave_lookups(reactor: ReactorBase) -> None:
    """Let a reactor of our own stop while names of hosts are looked up: where no server of names
    answers, the system tries for half a minute or more, and nothing can take that back.

    Nothing else runs in the reactor's own threads: our work has :class:`ReactorThreads`.
    """
    pool = reactor.getThreadPool()
    pool.threadFactory = _Unawaited


async def end_runtime(runtime: Runtime) -> None:
    """Give back what a runtime holds of its reactor, which goes on: connections and threads."""
    if isinstance(runtime.network, TlsNetwork):
        await runtime.network.connections.over()
    if isinstance(runtime.threads, ReactorThreads):
        runtime.threads.stop()


def keep_steady(reactor: ReactorBase) -> None:
    """Let a reactor's own time, which Twisted takes from the wall clock, go on without its steps.

    They would fire all timers at once, or none for hours. As its time goes on from where it is,
    this may be done at any moment, also to a reactor that others use.
    """
    if "seconds" not in vars(reactor):
        ahead_seconds = reactor.seconds() - boot_seconds()
        reactor.seconds = lambda: ahead_seconds + boot_seconds()


def make_runtime(reactor: Any, credentials: Credentials, threads: int = 8) -> Runtime:
    """The world as it is. The threads end with the reactor."""
    from filegrid.storage.disk import RealDisk

    if isinstance(reactor, ReactorBase):
        keep_steady(reactor)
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
        most_open=descriptors.most_open(),
        lending=DescriptorLending(reactor),
        more_threads=pool.more,
    )
