"""Coalesce the small outgoing frames of one reactor iteration into one write."""

from __future__ import annotations

from collections.abc import Callable

from twisted.internet.interfaces import IDelayedCall, IReactorTime

_JOIN_BYTES = 16 * 1024
"""The size of a TLS record. Copying less than this is cheaper than sending another record."""


class Outbox:
    """The outgoing buffer of one link.

    :param take: returns the pending data, in order.
    :param write: passes data to the transport.
    :ivar held: whether to wait for an explicit :meth:`flush` because more data may follow.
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
        """Write the buffered outgoing frames at the end of this reactor iteration, or now if
        `at_once` is set.
        """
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
    """Concatenate adjacent small outgoing buffers to save TLS records, and leave large ones
    uncopied.
    """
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
