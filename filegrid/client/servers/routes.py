"""Plan write pipelines around chunk servers that cannot reach each other.

Normally the client sends a chunk to the first server, and each server forwards it to the next. If
one cannot reach the next, for example because of a firewall or a name that only clients can
resolve, the client sends to both.
"""

from __future__ import annotations

from collections.abc import Sequence

from twisted.internet.interfaces import IReactorTime

from filegrid.protocol.wire.head_pb2 import Target

REMEMBERED_SECONDS = 60.0
"""How long the client remembers that one chunk server cannot reach another. By then the fault is
fixed, or the leader reports it with each placement.
"""


class Routes:
    """The known pairs of chunk servers that cannot reach each other."""

    def __init__(self, clock: IReactorTime) -> None:
        self._clock = clock
        self._broken: dict[tuple[str, str], float] = {}

    def learn(self, server: str, other: str) -> None:
        """Record that `server` cannot reach `other`."""
        self._broken[server, other] = self._clock.seconds() + REMEMBERED_SECONDS

    def plan(self, targets: Sequence[Target]) -> list[list[Target]]:
        """Split the targets into pipelines that avoid broken routes; a single one if possible."""
        now = self._clock.seconds()
        self._broken = {pair: until for pair, until in self._broken.items() if until > now}
        pipelines: list[list[Target]] = []
        for target in targets:
            for pipeline in reversed(pipelines):
                if (pipeline[-1].server, target.server) not in self._broken:
                    pipeline.append(target)
                    break
            else:
                pipelines.append([target])
        return pipelines
