"""A lock for which thousands may wait."""

from __future__ import annotations

from typing import Any

from twisted.internet.defer import DeferredLock


class Turns(DeferredLock):
    """Twisted's own lets the next one go on within the call by which one ends. Where all find what
    they came for at once, a hundred of them lie deeper inside each other than Python goes, and then
    the lock is held for ever. Here each has its turn once the one before it is through.
    """

    def __init__(self) -> None:
        super().__init__()
        self._ended = 0

    def release(self: Any) -> None:
        self._ended += 1
        if self._ended > 1:
            return  # called by one whom the loop below lets go on
        while self._ended:
            super().release()
            self._ended -= 1
