"""Which head hears the chunk servers: a leader that does not gives way to one that does.

One that is cut off from them alone has a log that moves, and holds the lease; but nothing can be
written or healed under it. So once it has lost most of them it asks the others which ones answer
them, at that very moment, and hands the lead over, as an operator would, to the one that hears the
most, where these are at least twice as many. Each such move doubles what is heard: so no two heads
take turns, whatever parts of the servers they hear, and where all are dead nobody moves. Where ways
come and go, each loss of the lead makes the head wait twice as long before it gives way again.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from twisted.logger import Logger

from filegrid.election.preference import losses
from filegrid.election.quorum import Member
from filegrid.errors import GridError, Unavailable
from filegrid.head.servers.liveness import State
from filegrid.head.servers.roster import Roster
from filegrid.head.state.namespace import Namespace
from filegrid.head.worker import Worker
from filegrid.net.election_driver import Council
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import Tasks, gather
from filegrid.protocol.wire import chunk_pb2
from filegrid.protocol.wire import replication_pb2 as wire
from filegrid.runtime import Runtime

HOLD_SECONDS = 1.0
"""For so long most servers must be silent: a switch that starts anew is back soon."""

MAX_HOLD_SECONDS = 16.0
"""Whoever wants to write waits for it."""

ANSWER_SECONDS = 1.0
"""For a chunk server."""

TOLD_SECONDS = 2 * ANSWER_SECONDS
"""For a head that has to ask them first."""

_log = Logger()


async def heard(roster: Roster) -> list[str]:
    """The chunk servers that answer this head now, whatever their links look like."""
    links = [server.link for server in roster if server.link is not None]
    return [name for name in await gather(map(_answering, links)) if name]


async def _answering(link: Link) -> str:
    """Its name, where it says anything: a short question that every release knows."""
    question = chunk_pb2.Inventory(limit=1)
    try:
        await link.call(question, chunk_pb2.InventoryPage, timeout_seconds=ANSWER_SECONDS)
    except GridError:
        return ""
    return link.peer.name


def joined(roster: Roster, link: Link) -> tuple[int, int]:
    """How many of the live chunk servers have joined the head at the other end of a link, as it
    runs now, and how many there are. Those of an earlier release do not say: they count."""
    assert link.peer_hello is not None
    head = chunk_pb2.JoinedHead(name=link.peer.name, boot_count=link.peer_hello.boot_count)
    live = [one.load.heads for one in roster if roster.state(one.name) is State.LIVE]
    return sum(not heads or head in heads for heads in live), len(live)


class Hearing(Worker):
    """Of one term.

    :param hand_over: lets another head lead.
    """

    def __init__(
        self,
        runtime: Runtime,
        council: Council,
        roster: Roster,
        namespace: Namespace,
        hand_over: Callable[[Member], Awaitable[None]],
    ) -> None:
        self._runtime = runtime
        self._council = council
        self._roster = roster
        self._namespace = namespace
        self._hand_over = hand_over
        self._deaf_since: float | None = None
        self._tasks = Tasks("looking for a head that hears the chunk servers")

    async def stop(self) -> None:
        await self._tasks.stop()

    def housekeep(self) -> None:
        """Some times a second, while this head serves."""
        now = self._runtime.clock.seconds()
        if not self._is_deaf():
            self._deaf_since = None
        elif self._deaf_since is None:
            self._deaf_since = now
        elif now - self._deaf_since >= self._hold_seconds() and not len(self._tasks):
            self._deaf_since = now  # where nobody hears more, ask again after as long
            self._tasks.begin(self._give_way())

    async def need_ears(self, member: Member) -> None:
        """:raises Unavailable: where that head would have to give way again."""
        theirs = await self._heard_by(member)
        if theirs is not None and 2 * theirs <= self._heard():
            raise Unavailable("it does not hear the chunk servers", member.name)

    def _is_deaf(self) -> bool:
        """Whether most of the servers that should be here are not."""
        awaited = [one.name for one in self._roster if not self._roster.is_gone(one.name)]
        return 2 * self._heard() < len(awaited)

    def _heard(self) -> int:
        return sum(self._roster.state(one.name) is State.LIVE for one in self._roster)

    def _hold_seconds(self) -> float:
        name, wall_seconds = self._council.me.name, self._runtime.wall_seconds()
        lost = losses(self._namespace.elections(), name, wall_seconds)
        return min(HOLD_SECONDS * 2.0**lost, MAX_HOLD_SECONDS)

    async def _give_way(self) -> None:
        members = [member for member, _ in self._council.linked()]
        counts = await gather(map(self._heard_by, members))
        most, best = max(
            ((count or 0, member) for count, member in zip(counts, members, strict=True)),
            default=(0, None),
        )
        if best is None or most < 2 * self._heard() or not most or not self._is_deaf():
            return
        _log.warn(
            "{head} hears {most} chunk servers, and this head {few}: it is to lead",
            head=best.name,
            most=most,
            few=self._heard(),
        )
        try:
            await self._hand_over(best)
        except GridError as error:
            _log.warn("{head} does not lead yet: {error}", head=best.name, error=error)

    async def _heard_by(self, member: Member) -> int | None:
        """How many servers answer it; None where it does not say, as earlier releases."""
        link = self._council.link_to(member)
        if link is None:
            return None
        try:
            answer = await link.call(
                wire.HearServers(), wire.ServersHeard, timeout_seconds=TOLD_SECONDS
            )
        except GridError as error:
            _log.info("{head} does not say whom it hears: {error}", head=member.name, error=error)
            return None
        return len(answer.servers)
