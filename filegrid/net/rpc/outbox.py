"""Frames on their way out: the small ones of one turn of the reactor leave in one write."""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.interfaces import IDelayedCall, IReactorTime

_JOIN_BYTES = 16 * 1024
"""Of one TLS record. Copying less than this into one write is cheaper than another record."""


class Outbox:
    """Of one link.

    :param take: what waits to be sent, in order.
    :param write: gives it to the transport.
    :ivar held: whether to wait for a :meth:`flush`, as more may come.
    """

    def __init__(
        self,
        clock: IReactorTime,
        take: Callable[[], list[bytes | memoryview]],
        write: Callable[[list[bytes | memoryview]], None],
    ) -> None:
        self.held = True
        self._clock = clock
        self._take = take
        self._write = write
        self._timer: IDelayedCall | None = None

    def flush_soon(self, *, at_once: bool = False) -> None:
        """At the end of this turn; or now, where nothing is coming that could go along."""
        if self.held:
            return
        if at_once:
            self.flush()
        elif self._timer is None:
            self._timer = self._clock.callLater(0, self.flush)

    def flush(self) -> None:
        self.stop()
        if pieces := self._take():
            self._write(_joined(pieces))

    def stop(self) -> None:
        if self._timer is not None:
            if self._timer.active():
                self._timer.cancel()
            self._timer = None


def _joined(pieces: list[bytes | memoryview]) -> list[bytes | memoryview]:
    """The same bytes, small pieces together; bodies go out uncopied."""
    joined: list[bytes | memoryview] = []
    small: list[bytes | memoryview] = []
    for piece in pieces:
        if len(piece) < _JOIN_BYTES:
            small.append(piece)
            continue
        if small:
            joined.append(b"".join(small))
            small = []
        joined.append(piece)
    if small:
        joined.append(b"".join(small))
    return joined
