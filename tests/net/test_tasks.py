"""Tests for :mod:`filegrid.net.tasks`."""

from __future__ import annotations

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock
from twisted.logger import capturedLogs
from twisted.trial import unittest

from filegrid.errors import Unavailable
from filegrid.net.tasks import Loop, release_if_cancelled, shielded, start_eagerly


class Shielded(unittest.SynchronousTestCase):
    async def work(self, step: Deferred[int]) -> int:
        self.found = await step
        return self.found

    def test_outcome_reaches_caller(self) -> None:
        """The caller receives the result or the error."""
        step: Deferred[int] = Deferred()
        waiting = shielded(self.work(step))
        step.callback(3)
        self.assertEqual(self.successResultOf(waiting), 3)
        failing: Deferred[int] = Deferred()
        waiting = shielded(self.work(failing))
        failing.errback(Unavailable("away"))
        self.failureResultOf(waiting, Unavailable)

    def test_cancelled(self) -> None:
        """Cancelling stops the wait but not the task."""
        step: Deferred[int] = Deferred()
        waiting = shielded(self.work(step))
        waiting.cancel()
        self.failureResultOf(waiting, CancelledError)
        step.callback(3)
        self.assertEqual(self.found, 3)

    def test_failure_after_cancel_is_logged(self) -> None:
        """A failure after cancellation is logged, with a traceback only if it is unexpected."""
        for error, bugs in ((KeyError("bug"), 1), (Unavailable("away"), 0)):
            step: Deferred[int] = Deferred()
            waiting = shielded(self.work(step))
            waiting.cancel()
            self.failureResultOf(waiting, CancelledError)
            with capturedLogs() as events:
                step.errback(error)
            self.assertEqual(len(events), 1)
            self.assertEqual(len(self.flushLoggedErrors(KeyError)), bugs)


class Claimed(unittest.SynchronousTestCase):
    def test_result_after_cancel_is_released(self) -> None:
        """A result is released only if it arrives after cancellation."""
        released: list[str] = []
        opening: Deferred[str] = Deferred()
        waiting = release_if_cancelled(opening, released.append)
        opening.callback("a file")
        self.assertEqual((self.successResultOf(waiting), released), ("a file", []))
        late: Deferred[str] = Deferred()
        waiting = release_if_cancelled(late, released.append)
        waiting.cancel()
        self.failureResultOf(waiting, CancelledError)
        self.assertEqual(released, [])
        late.callback("another file")
        self.assertEqual(released, ["another file"])


class Loops(unittest.SynchronousTestCase):
    def test_continues_after_failure(self) -> None:
        """A failed tick is logged, and the loop continues."""
        clock, turns = Clock(), []

        def turn() -> None:
            turns.append(clock.seconds())
            if len(turns) == 2:
                raise KeyError("a bug")

        loop = Loop(clock, turn, seconds=0.5, what="the turn")
        with capturedLogs() as events:
            loop.start()
            clock.pump([0.5] * 3)
        self.assertEqual(turns, [0.0, 0.5, 1.0, 1.5])
        self.assertEqual([event["what"] for event in events], ["the turn"])
        self.assertEqual(len(self.flushLoggedErrors(KeyError)), 1)
        loop.stop()
        loop.stop()
        self.assertEqual(clock.getDelayedCalls(), [])


class Begun(unittest.SynchronousTestCase):
    def test_completes_synchronously(self) -> None:
        """A coroutine that never blocks completes synchronously, and None is returned."""
        done: list[int] = []

        async def work() -> None:
            done.append(1)

        self.assertIs(start_eagerly(work()), None)
        self.assertEqual(done, [1])

    def test_resumes(self) -> None:
        """A coroutine that blocks is resumed with each result or error."""
        first: Deferred[int] = Deferred()
        second: Deferred[int] = Deferred()

        async def work() -> list[object]:
            found: list[object] = [await first]
            try:
                await second
            except Unavailable as error:
                found.append(error.what)
            return found

        going = start_eagerly(work())
        assert going is not None
        first.callback(1)
        self.assertNoResult(going)
        second.errback(Unavailable("away"))
        self.assertEqual(self.successResultOf(going), [1, "away"])

    def test_error(self) -> None:
        """An error after blocking fails the Deferred; an earlier error is raised immediately."""

        async def work(step: Deferred[int] | None) -> None:
            if step is not None:
                await step
            raise Unavailable("away")

        step: Deferred[int] = Deferred()
        going = start_eagerly(work(step))
        assert going is not None
        step.callback(1)
        self.failureResultOf(going, Unavailable)
        self.assertRaises(Unavailable, start_eagerly, work(None))

    def test_cancelled(self) -> None:
        """Cancellation is propagated to the awaited Deferred and raised in the coroutine."""
        step: Deferred[int] = Deferred()
        found: list[str] = []

        async def work() -> None:
            try:
                await step
            except CancelledError:
                found.append("cancelled")

        going = start_eagerly(work())
        assert going is not None
        going.cancel()
        self.assertEqual(found, ["cancelled"])
        self.successResultOf(going)
