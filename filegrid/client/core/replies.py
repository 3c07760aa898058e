"""Collect the replies of several servers until the outcome is decided."""

from __future__ import annotations

from typing import Generic, TypeVar

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.python.failure import Failure

from filegrid.errors import GridError

Key = TypeVar("Key")
Answer = TypeVar("Answer")
Decided = TypeVar("Decided")


class ReplyCollector(Generic[Key, Answer, Decided]):
    """A base class that waits for several replies; :meth:`judge` decides when to stop.

    :ivar left: the outstanding replies. After the decision, the caller may take them over.
    :ivar over: fires with the decision. It fails immediately on an error other than
        :class:`GridError`, which is a bug. If it fails or is cancelled, the outstanding replies are
        cancelled.
    :ivar timer: a timer for the subclass to use, which is cancelled at the decision.
    """

    def __init__(self) -> None:
        self.left: dict[Key, Deferred[Answer]] = {}
        self.over: Deferred[Decided] = Deferred(lambda _: self.give_up())
        self.timer: IDelayedCall | None = None

    def wait_for(self, asked: Key, answer: Deferred[Answer]) -> None:
        self.left[asked] = answer
        answer.addBoth(self._on_reply, asked)

    def judge(self, asked: Key, outcome: Answer | Failure) -> None:
        """Handle one server's reply or :class:`GridError`, and end the wait if the outcome is now
        decided.
        """
        raise NotImplementedError

    def end(self, decided: Decided) -> None:
        self._stop_timer()
        self.over.callback(decided)

    def fail(self, failure: Failure) -> None:
        self.give_up()
        self.over.errback(failure)

    def give_up(self) -> None:
        """Stop waiting: cancel every request whose server has not replied yet."""
        self._stop_timer()
        left, self.left = self.left, {}
        for answer in left.values():
            answer.addErrback(lambda _: None)
            answer.cancel()

    def _on_reply(self, outcome: Answer | Failure, asked: Key) -> Answer | Failure | None:
        if self.over.called or asked not in self.left:
            return outcome  # the reply was taken over or cancelled
        del self.left[asked]
        if isinstance(outcome, Failure) and not outcome.check(GridError):
            self.fail(outcome)
        else:
            self.judge(asked, outcome)
        return None

    def _stop_timer(self) -> None:
        if self.timer is not None and self.timer.active():
            self.timer.cancel()
