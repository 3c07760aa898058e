"""The ways on which a chunk gets to its servers.

As a rule the client sends it to the first, and each passes it on to the next. Where one cannot
reach the next, as a firewall or a name that only clients resolve keeps them apart, the client sends
to both itself.
"""

from __future__ import annotations

from collections.abc import Sequence

from twisted.internet.interfaces import IReactorTime

from filegrid.protocol.wire.head_pb2 import Target

REMEMBERED_SECONDS = 60.0
"""By then somebody may have mended it, or the head knows and tells."""


class Ways:
    """Remembers which chunk servers cannot reach which."""

    def __init__(self, clock: IReactorTime) -> None:
        self._clock = clock
        self._apart: dict[tuple[str, str], float] = {}

    def learn(self, server: str, other: str) -> None:
        """The first cannot reach the second."""
        self._apart[server, other] = self._clock.seconds() + REMEMBERED_SECONDS

    def plan(self, targets: Sequence[Target]) -> list[list[Target]]:
        """The pipelines that lead to all of these, one where that can be."""
        now = self._clock.seconds()
        self._apart = {pair: until for pair, until in self._apart.items() if until > now}
        pipelines: list[list[Target]] = []
        for target in targets:
            for pipeline in reversed(pipelines):
                if (pipeline[-1].server, target.server) not in self._apart:
                    pipeline.append(target)
                    break
            else:
                pipelines.append([target])
        return pipelines
