"""Tests for the threads and the clock of the real runtime."""

from __future__ import annotations

import queue
import threading
import time
from collections.abc import Callable
from typing import Any
from unittest import mock

from twisted.internet.base import ReactorBase
from twisted.internet.defer import Deferred
from twisted.internet.epollreactor import EPollReactor
from twisted.internet.task import Clock
from twisted.internet.testing import MemoryReactorClock
from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import Busy, Unavailable
from filegrid.net import reactor as net_reactor
from filegrid.net.reactor import (
    BootClock,
    ReactorThreads,
    boot_seconds,
    detach_dns_lookups,
    make_runtime,
)
from tests.net.pki_fixtures import credentials

PATIENCE_SECONDS = 10.0
"""The timeout for thread results. Only a failing test waits this long."""


class Inbox:
    """A minimal reactor that queues calls from threads until the test runs them."""

    def __init__(self) -> None:
        self._calls: queue.Queue[Callable[[], object]] = queue.Queue()

    def callFromThread(self, work: Callable[..., object], *args: object, **named: object) -> None:
        self._calls.put(lambda: work(*args, **named))

    def wait_for(self, *results: Deferred[Any]) -> None:
        while not all(result.called for result in results):
            self._calls.get(timeout=PATIENCE_SECONDS)()


class ThreadsTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.inbox = Inbox()
        self.threads = ReactorThreads(self.inbox, 2)
        self.addCleanup(self.threads.stop)

    def test_result(self) -> None:
        """Work runs in another thread; its result and its error come back."""
        good = self.threads.run(threading.get_ident)
        bad = self.threads.run(int, "x")
        self.inbox.wait_for(good, bad)
        self.assertNotEqual(self.successResultOf(good), threading.get_ident())
        self.failureResultOf(bad, ValueError)

    def test_concurrent(self) -> None:
        """The pool's threads run concurrently."""
        both = threading.Barrier(2, timeout=PATIENCE_SECONDS)
        results = [self.threads.run(both.wait) for _ in range(2)]
        self.inbox.wait_for(*results)
        self.assertEqual({self.successResultOf(result) for result in results}, {0, 1})

    def test_more_threads(self) -> None:
        """If all threads hang, `more` adds threads that run queued and new work."""
        over = threading.Event()
        self.addCleanup(over.set)  # before the threads are stopped
        hanging = [self.threads.run(over.wait, PATIENCE_SECONDS) for _ in range(2)]
        waiting = self.threads.run(int)
        self.threads.more()
        later = self.threads.run(int)
        self.inbox.wait_for(waiting, later)
        self.assertFalse(any(one.called for one in hanging))

    def test_lane(self) -> None:
        """A lane runs its work in order in one thread, and a name always maps to the same lane."""
        done: list[tuple[int, int]] = []

        def work(number: int) -> None:
            done.append((number, threading.get_ident()))

        lane = self.threads.lane("journal")
        self.assertIs(lane, self.threads.lane("journal"))
        self.assertIs(lane, self.threads.lane("other").lane("journal"))
        self.inbox.wait_for(*[lane.run(work, number) for number in range(100)])
        self.assertEqual([number for number, _ in done], list(range(100)))
        self.assertEqual(len({thread for _, thread in done}), 1)

    def test_no_thread(self) -> None:
        """If a thread cannot be started, the call fails with Busy and later calls succeed."""
        for threads in (self.threads, self.threads.lane("votes")):
            with mock.patch.object(threading.Thread, "start", side_effect=RuntimeError("no more")):
                self.failureResultOf(threads.run(int, "1"), Busy)
            later = threads.run(int, "1")
            self.inbox.wait_for(later)
            self.assertEqual(self.successResultOf(later), 1)

    def test_stop(self) -> None:
        """Stopping waits for queued work and rejects new work."""
        done: list[int] = []
        lane = self.threads.lane("journal")
        results = [lane.run(done.append, number) for number in range(100)]
        self.threads.stop()
        self.assertEqual(done, list(range(100)))
        self.inbox.wait_for(*results)
        self.failureResultOf(lane.run(done.append, 0), Unavailable)
        self.failureResultOf(self.threads.run(done.append, 0), Unavailable)


class Idle(ReactorBase):
    """A reactor that is never started."""

    def installWaker(self) -> None:
        pass


class RuntimeTests(SynchronousTestCase):
    def test_clock(self) -> None:
        """The clock shows time since boot; its timers are the reactor's."""
        inner = Clock()
        clock = BootClock(inner)
        before = time.clock_gettime(time.CLOCK_BOOTTIME)
        self.assertTrue(before <= clock.seconds() < before + 1)
        fired: list[str] = []
        call = clock.callLater(2.0, fired.append, "now")
        self.assertEqual(clock.getDelayedCalls(), [call])
        inner.advance(2.0)
        self.assertEqual(fired, ["now"])

    def test_runtime_lifecycle(self) -> None:
        """A runtime's threads stop with the reactor, and a running reactor's clock is not
        changed.
        """
        reactor = MemoryReactorClock()
        runtime = make_runtime(reactor, credentials("head-1"))
        self.assertEqual(reactor.seconds(), 0.0)
        self.assertTrue(abs(runtime.wall_seconds() - time.time()) < 1)
        for stop, args, named in reactor.triggers["during"]["shutdown"]:
            stop(*args, **named)
        self.failureResultOf(runtime.threads.run(int), Unavailable)

    def test_stop_does_not_wait_for_dns(self) -> None:
        """Stopping the reactor does not wait for a pending DNS lookup."""
        reactor: Any = EPollReactor()
        detach_dns_lookups(reactor)
        begun, over = threading.Event(), threading.Event()

        def look() -> None:
            begun.set()
            over.wait(PATIENCE_SECONDS)

        reactor.callWhenRunning(reactor.callInThread, look)
        reactor.callWhenRunning(lambda: begun.wait(PATIENCE_SECONDS) and reactor.stop())
        started = time.monotonic()
        reactor.run(installSignalHandlers=False)
        self.assertTrue(begun.is_set())
        over.set()
        self.assertLess(time.monotonic() - started, PATIENCE_SECONDS)

    def test_fresh_random(self) -> None:
        """No two runtimes draw the same numbers."""
        reactor = MemoryReactorClock()
        draws = {make_runtime(reactor, credentials("head-1")).random.random() for _ in range(3)}
        self.assertEqual(len(draws), 3)

    def test_steps_of_the_wall_clock(self) -> None:
        """Timers created before or after the runtime are unaffected by wall clock changes."""
        wall, boot = time.time(), boot_seconds()
        self.patch(net_reactor, "boot_seconds", lambda: boot)
        self.patch(Idle, "seconds", lambda _: wall)
        reactor = Idle()
        fired: list[str] = []
        reactor.callLater(5, fired.append, "before")
        clock = make_runtime(reactor, credentials("head-1")).clock
        clock.callLater(10, fired.append, "after")
        make_runtime(reactor, credentials("head-1"))
        wall -= 3600
        for seconds, due in ((4, []), (2, ["before"]), (3, ["before"]), (2, ["before", "after"])):
            boot += seconds
            reactor.runUntilCurrent()
            self.assertEqual(fired, due)
