"""A bounded, deduplicated log of elections and of the health nodes' verdicts that a leader is
unfit.
"""

from __future__ import annotations

from collections.abc import Iterable

from filegrid.protocol.wire.health_pb2 import Event


class ElectionEventLog:
    """The most recent events, oldest first. An event that several nodes report appears once.

    :param most: the number of events to keep.
    """

    def __init__(self, events: Iterable[Event] = (), *, most: int) -> None:
        self.events: list[Event] = []
        self.last_verdict: Event | None = None
        self._max_events = most
        self._keys: set[tuple[int, ...]] = set()
        for event in events:
            self.add(event)

    def add(self, event: Event) -> bool:
        """Add an event unless it is a duplicate, and return whether it was added."""
        if _key(event) in self._keys:
            return False
        self.events.append(event)
        self.events.sort(key=lambda one: one.at_ms)
        del self.events[: -self._max_events]
        self._keys = {_key(one) for one in self.events}
        last = self.last_verdict
        if event.kind == Event.KIND_VERDICT and (last is None or event.at_ms > last.at_ms):
            self.last_verdict = event
        return True


def _key(event: Event) -> tuple[int, ...]:
    """Return the key by which duplicate election events are detected: the kind and epoch, plus the
    timestamp for a health node verdict.
    """
    is_verdict = event.kind == Event.KIND_VERDICT
    return (event.kind, event.epoch, event.at_ms if is_verdict else 0)
