"""Where new chunks may go: asked of the head, several chunks at a time."""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from filegrid.client.core.lock import Turns
from filegrid.client.core.retry import Patience
from filegrid.client.rpc.session import SESSION_ENDED, Session
from filegrid.client.rpc.session_state import OpenedSession
from filegrid.client.servers.backoff import Avoided
from filegrid.client.servers.proximity import Nearness
from filegrid.client.servers.routes import Ways
from filegrid.errors import InvalidPath, NoSpace, Unavailable
from filegrid.protocol.wire import head_pb2 as wire
from filegrid.protocol.wire.values_pb2 import Spread

MAX_AHEAD = 8
"""Chunks asked for in one call: a placement grows old while it waits."""

AGAIN_SECONDS = 2.0
"""How long to ask for a placement without the servers that failed, before taking them again."""


@dataclass(frozen=True, slots=True)
class Rule:
    """What placements follow.

    :ivar replication: replicas of each chunk.
    """

    replication: int
    spread: Spread.ValueType


@dataclass(frozen=True, slots=True)
class Placement:
    """The state that all allocators of a client share.

    :ivar unwritable: servers that recently failed a write.
    :ivar ways: the known pairs of servers that cannot reach each other.
    """

    session: Session
    unwritable: Avoided
    nearness: Nearness
    ways: Ways


class Allocator:
    """Gives each chunk of one upload its pipeline.

    :param replication: replicas of each chunk; 0: as the policy of its folder says.
    :param spread: None: as the policy of its folder says.
    :ivar least_replicas: how many must be durable before a chunk counts as stored (R16).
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
        self.least_replicas = min(replication or session.replication, session.min_replicas)
        self._placement = placement
        self._path = path
        self._spread = spread
        self._ready: deque[Sequence[wire.Target]] = deque()
        self._ready_length = 0
        self._asking = Turns()
        self._expected = 1

    def expect(self, chunks: int) -> None:
        """So many chunks of one length come next."""
        self._expected = chunks

    def avoid(self, servers: Collection[str]) -> None:
        """They failed; what was given out ahead may name them."""
        self._placement.unwritable.add(servers)
        self._ready.clear()

    async def targets(self, length: int) -> Sequence[wire.Target]:
        """The servers for one chunk, in the order of the pipeline.

        :raises NoSpace: where no server has room for it.
        :raises Unavailable: where too few servers are live.
        """
        async with self._asking:
            if not self._ready or length > self._ready_length:
                count = max(1, min(MAX_AHEAD, self._expected))
                found, _ = await self.find(count, length)
                self._ready = deque(found)
                self._ready_length = length
            self._expected -= 1
            return self._ready.popleft()

    async def find(
        self, count: int, length: int, path: str = ""
    ) -> tuple[list[Sequence[wire.Target]], Rule]:
        """The servers for each of `count` chunks, and why these; raises as :meth:`targets`.

        :param path: of a file that one of them is for, where they are not all for the same.
        """
        path = path or self._path
        calls = self._placement.session
        avoided = self._placement.unwritable.servers()
        if avoided:
            try:
                patience = Patience(calls.runtime, AGAIN_SECONDS)
                return await self._ask(path, count, length, avoided, patience)
            except (NoSpace, Unavailable):
                self._placement.unwritable.clear()  # better one that failed before than none
        return await self._ask(path, count, length, (), calls.patience())

    async def _ask(
        self, path: str, count: int, length: int, exclude: Collection[str], patience: Patience
    ) -> tuple[list[Sequence[wire.Target]], Rule]:
        calls = self._placement.session
        request = wire.Allocate(
            session=self.session.id,
            count=count,
            bytes=length,
            replication=self.replication,
            exclude=sorted(exclude),
            path=path,
            spread=self._spread,
            rack=self._placement.nearness.rack,
        )
        try:
            answer = await calls.call(request, wire.Allocation, patience)
        except InvalidPath:  # which is an InvalidRequest as well
            raise
        except SESSION_ENDED as error:
            calls.forget(self.session)
            raise Unavailable(
                "the session ran out during the upload; nothing was published",
                self._path,  # not `path`: all for whom this is asked are told
                advice="upload it again",
            ) from error
        self.session.ticket = answer.ticket
        placed: list[Sequence[wire.Target]] = [
            list(targets.targets) for targets in answer.chunks if targets.targets
        ]
        for one in answer.apart:
            self._placement.ways.learn(one.server, one.other)
        if answer.replication:
            self.least_replicas = min(answer.replication, self.session.min_replicas)
        if not placed:
            raise Unavailable("the head named no chunk server for a chunk", self._path)
        return placed, Rule(answer.replication, answer.spread)
