"""Ask the leader where to place new chunks, several chunks at a time."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from filegrid.client.core.lock import IterativeLock
from filegrid.client.core.retry import RetryBudget
from filegrid.client.rpc.session import SESSION_ENDED, Session
from filegrid.client.rpc.session_state import OpenedSession
from filegrid.client.servers.backoff import ServerBackoff
from filegrid.client.servers.proximity import Proximity
from filegrid.client.servers.routes import Routes
from filegrid.errors import InvalidPath, NoSpace, Unavailable
from filegrid.protocol.wire import head_pb2 as wire
from filegrid.protocol.wire.values_pb2 import Spread

MAX_PREFETCHED = 8
"""The most placements requested in one call, because unused placements become stale."""

EXCLUDE_SECONDS = 2.0
"""How long to try for a placement that excludes failed servers before allowing them again."""


@dataclass(frozen=True, slots=True)
class PlacementRule:
    """The replication and failure-domain spread that apply to the placement of a chunk.

    :ivar replication: the number of replicas of each chunk.
    """

    replication: int
    spread: Spread.ValueType


@dataclass(frozen=True, slots=True)
class Placement:
    """The state that all of a client's uploads share when they choose chunk servers for new chunks.

    :ivar unwritable: servers that recently failed a write.
    :ivar routes: the known pairs of servers that cannot reach each other.
    """

    session: Session
    unwritable: ServerBackoff
    proximity: Proximity
    routes: Routes


class Allocator:
    """Asks the leader which chunk servers should store each chunk of one upload.

    :param replication: the number of replicas of each chunk; 0 follows the folder's policy.
    :param spread: the failure domain to spread over; None follows the folder's policy.
    :ivar required_replicas: how many replicas must be durable before a chunk counts as stored
        (R16).
    """

    def __init__(
        self,
        placement: Placement,
        session: OpenedSession,
        replication: int,
        path: str,
        spread: Spread.ValueType | None = None,
    ) -> None:
        self.session = session
        self.replication = replication
        self.required_replicas = min(replication or session.replication, session.min_replicas)
        self._placement = placement
        self._path = path
        self._spread = spread
        self._ready: deque[Sequence[wire.Target]] = deque()
        self._ready_length = 0
        self._asking = IterativeLock()
        self._expected = 1

    def expect(self, chunks: int) -> None:
        """Set how many chunks of equal length will follow, so that their placements can be
        prefetched.
        """
        self._expected = chunks

    def avoid(self, servers: Collection[str]) -> None:
        """Avoid servers that failed, and discard the prefetched placements that may name them."""
        self._placement.unwritable.add(servers)
        self._ready.clear()

    async def targets(self, length: int) -> Sequence[wire.Target]:
        """Return the servers for one chunk, in pipeline order.

        :raises NoSpace: if no server has space for it.
        :raises Unavailable: if too few servers are live.
        """
        async with self._asking:
            if not self._ready or length > self._ready_length:
                count = max(1, min(MAX_PREFETCHED, self._expected))
                found, _ = await self.find(count, length)
                self._ready = deque(found)
                self._ready_length = length
            self._expected -= 1
            return self._ready.popleft()

    async def find(
        self, count: int, length: int, path: str = ""
    ) -> tuple[list[Sequence[wire.Target]], PlacementRule]:
        """Ask the leader for a list of chunk servers for each of `count` chunks of `length` bytes.
        Return the lists, and the replication and failure-domain rule that they satisfy.

        :param path: the file whose policy applies, if the allocator serves several files.
        :raises NoSpace, Unavailable: if too few servers have space or are live.
        """
        path = path or self._path
        calls = self._placement.session
        avoided = self._placement.unwritable.servers()
        if avoided:
            try:
                retry_budget = RetryBudget(calls.runtime, EXCLUDE_SECONDS)
                return await self._ask(path, count, length, avoided, retry_budget)
            except (NoSpace, Unavailable):
                self._placement.unwritable.clear()  # a failed server is better than none
        return await self._ask(path, count, length, (), calls.retry_budget())

    async def _ask(
        self,
        path: str,
        count: int,
        length: int,
        exclude: Collection[str],
        retry_budget: RetryBudget,
    ) -> tuple[list[Sequence[wire.Target]], PlacementRule]:
        calls = self._placement.session
        request = wire.Allocate(
            session=self.session.id,
            count=count,
            bytes=length,
            replication=self.replication,
            exclude=sorted(exclude),
            path=path,
            spread=self._spread,
            rack=self._placement.proximity.rack,
        )
        try:
            answer = await calls.call(request, wire.Allocation, retry_budget)
        except InvalidPath:  # a subclass of InvalidRequest, but unrelated to the session
            raise
        except SESSION_ENDED as error:
            calls.forget(self.session)
            raise Unavailable(
                "the session expired during the upload, so nothing was published",
                self._path,  # not `path`, because every file in a batch gets this error
                advice="upload it again",
            ) from error
        self.session.ticket = answer.ticket
        placed: list[Sequence[wire.Target]] = [
            list(targets.targets) for targets in answer.chunks if targets.targets
        ]
        for one in answer.apart:
            self._placement.routes.learn(one.server, one.other)
        if answer.replication:
            self.required_replicas = min(answer.replication, self.session.min_replicas)
        if not placed:
            raise Unavailable("the leader returned no chunk servers for a new chunk", self._path)
        return placed, PlacementRule(answer.replication, answer.spread)
