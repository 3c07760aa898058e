"""Send a batch of small chunks to several chunk servers at once, and track which stored it, failed
or are late.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import TypeAlias

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from filegrid.client.core.replies import ReplyCollector
from filegrid.errors import GridError, Unavailable
from filegrid.model import ChunkId

MIN_LATE_SECONDS = 1.0
"""The minimum time to wait for the remaining chunk servers once enough others have stored a batch.
It is longer than the delay of a typical busy disk.
"""

LATE_FACTOR = 4.0
"""A chunk server is late once it has taken this many times as long as those that stored the batch.
The test is relative because a slow network or uniformly slow disks affect all servers.
"""

Outcome: TypeAlias = Mapping[ChunkId, GridError] | GridError
"""A server's errors for individual chunks of a batch, or its error for the whole batch."""


class BatchDelivery(ReplyCollector[str, Mapping[ChunkId, GridError], None]):
    """Collects the chunk servers' replies to one batched write of small chunks, until all have
    replied or the rest are much slower than the others (late).

    A late server counts as failed (R16). The sender decides whether the remaining replicas suffice.

    :param sent: the pending reply of each server.
    :param required_replicas: the required number of replicas. Lateness is measured once this many
        servers have stored the whole batch. If too few remain for that, the last one is measured
        against the rest.
    :ivar outcomes: the outcome for each server that has replied or is late.
    """

    def __init__(
        self,
        clock: IReactorTime,
        sent: Mapping[str, Deferred[Mapping[ChunkId, GridError]]],
        required_replicas: int,
    ) -> None:
        super().__init__()
        self._clock = clock
        self._required_replicas = required_replicas
        self._begun_at = clock.seconds()
        self._succeeded = 0  # the number of servers that stored the whole batch
        self._took_seconds = 0.0  # the time taken by the slowest of them
        self.outcomes: dict[str, Outcome] = {}
        self.left.update(sent)  # register all replies before the first is judged
        for server, answer in sent.items():
            self.wait_for(server, answer)

    def judge(self, asked: str, outcome: Mapping[ChunkId, GridError] | Failure) -> None:
        if isinstance(outcome, Failure):
            assert isinstance(outcome.value, GridError)
            self.outcomes[asked] = outcome.value
        else:
            self.outcomes[asked] = outcome
            if not outcome:
                self._succeeded += 1
                self._took_seconds = self._clock.seconds() - self._begun_at
        if not self.left:
            self.end(None)
        elif self.timer is None and self._succeeded >= self._enough:
            seconds = max(MIN_LATE_SECONDS, LATE_FACTOR * self._took_seconds)
            self.timer = self._clock.callLater(seconds, self._late)

    @property
    def _enough(self) -> int:
        """The number of servers that must succeed before the others can be considered late.

        Failed servers do not count, because they do not show how long a write takes.
        """
        return max(1, min(self._required_replicas, self._succeeded + len(self.left) - 1))

    def _late(self) -> None:
        seconds = self._clock.seconds() - self._begun_at
        for server in self.left:
            self.outcomes[server] = Unavailable(
                f"no reply within {seconds:.1f} s, although other servers replied"
            )
        self.end(None)
