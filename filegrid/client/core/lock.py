"""A lock that supports thousands of waiters."""

from __future__ import annotations

from typing import Any

from twisted.internet.defer import DeferredLock


class IterativeLock(DeferredLock):
    """A DeferredLock that wakes its waiters in a loop instead of recursively.

    Twisted's lock resumes the next waiter inside `release`. If a hundred waiters each finish
    without blocking, the recursion limit is exceeded and the lock stays held forever.
    """

    def __init__(self) -> None:
        super().__init__()
        self._ended = 0

    def release(self: Any) -> None:
        self._ended += 1
        if self._ended > 1:
            return  # a nested call from a waiter that the loop below resumed
        while self._ended:
            super().release()
            self._ended -= 1
