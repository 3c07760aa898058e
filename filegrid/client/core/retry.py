"""Retry budgets and backoff."""

from __future__ import annotations

from twisted.internet.task import deferLater

from filegrid.errors import DeadlineExceeded, GridError, Unavailable
from filegrid.runtime import Runtime
from filegrid.trace import part

MIN_PAUSE_SECONDS = 0.05
MAX_PAUSE_SECONDS = 0.1
"""The longest backoff, so a new leader or a restarted chunk server is used within this time."""


class RetryBudget:
    """A retry budget that expires after `timeout_seconds` without progress."""

    def __init__(self, runtime: Runtime, timeout_seconds: float) -> None:
        self._runtime = runtime
        self.timeout_seconds = timeout_seconds
        self.renew()

    def renew(self) -> None:
        """Restart the retry timeout and the backoff, because the operation has made progress."""
        self._deadline_at = self._runtime.clock.seconds() + self.timeout_seconds
        self._pause_seconds = MIN_PAUSE_SECONDS

    def extend(self, seconds: float) -> None:
        """Allow the operation `seconds` more for its retries before it times out."""
        self._deadline_at += seconds

    @property
    def left_seconds(self) -> float:
        return max(0.0, self._deadline_at - self._runtime.clock.seconds())

    async def pause(self, at_least_seconds: float = 0.0) -> bool:
        """Sleep with exponential backoff, and return whether time is left for another attempt."""
        left = self.left_seconds
        # Add jitter, so that clients do not all retry at once when a head comes back.
        seconds = self._pause_seconds * self._runtime.random.uniform(0.5, 1.0)
        self._pause_seconds = min(self._pause_seconds * 2, MAX_PAUSE_SECONDS)
        with part("before trying again"):
            await deferLater(self._runtime.clock, min(left, max(seconds, at_least_seconds)))
        return self.left_seconds > MIN_PAUSE_SECONDS


def as_timeout(error: GridError) -> GridError:
    """Return the error to raise when the time for retries runs out: Unavailable becomes
    DeadlineExceeded, and any other error is unchanged.
    """
    if not isinstance(error, Unavailable) or isinstance(error, DeadlineExceeded):
        return error
    return DeadlineExceeded(error.what, error.subject, advice=error.advice)
