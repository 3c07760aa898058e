"""Transfer leadership away from a head that has lost contact with the chunk servers.

A leader that is cut off only from the chunk servers keeps its lease and can commit, but nothing can
be written or repaired. When it has lost most servers, it asks the other heads how many respond to
them right now. It hands over to the head that reaches the most, provided that is at least twice as
many.

Each transfer doubles the number of reachable servers, so leadership cannot alternate between two
heads, and it stays put if all servers are dead. If the network flaps, each loss of leadership
doubles the time that a head waits before it hands over again.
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
from filegrid.net.election_driver import ElectionDriver
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import Tasks, gather
from filegrid.protocol.wire import chunk_pb2
from filegrid.protocol.wire import replication_pb2 as wire
from filegrid.runtime import Runtime

HOLD_SECONDS = 1.0
"""How long most chunk servers must be unreachable before the leader transfers leadership. The delay
allows for a switch that reboots.
"""

MAX_HOLD_SECONDS = 16.0
"""The limit to which `HOLD_SECONDS` grows after repeated losses of leadership. Writes are blocked
during the delay.
"""

SERVER_TIMEOUT_SECONDS = 1.0
"""The timeout for a chunk server's response."""

HEAD_TIMEOUT_SECONDS = 2 * SERVER_TIMEOUT_SECONDS
"""The timeout for another head's response, which includes querying its chunk servers."""

_log = Logger()


async def responding_servers(roster: Roster) -> list[str]:
    """Return the chunk servers that respond to this head now, whatever their links' state."""
    links = [server.link for server in roster if server.link is not None]
    return [name for name in await gather(map(_answering, links)) if name]


async def _answering(link: Link) -> str:
    """Return the server's name if it answers a small request that every release supports, or ""."""
    question = chunk_pb2.Inventory(limit=1)
    try:
        await link.call(question, chunk_pb2.InventoryPage, timeout_seconds=SERVER_TIMEOUT_SECONDS)
    except GridError:
        return ""
    return link.peer.name


def count_joined(roster: Roster, link: Link) -> tuple[int, int]:
    """Return how many live chunk servers have joined the head at the other end of `link` since it
    last started, and how many are live.

    Servers of earlier releases do not report this, and count as joined.
    """
    assert link.peer_hello is not None
    head = chunk_pb2.JoinedHead(name=link.peer.name, boot_count=link.peer_hello.boot_count)
    live = [one.load.heads for one in roster if roster.state(one.name) is State.LIVE]
    return sum(not heads or head in heads for heads in live), len(live)


class ConnectivityMonitor(Worker):
    """Watches the leader's connectivity to the chunk servers during one term.

    :param hand_over: transfers leadership to another head.
    """

    def __init__(
        self,
        runtime: Runtime,
        election_driver: ElectionDriver,
        roster: Roster,
        namespace: Namespace,
        hand_over: Callable[[Member], Awaitable[None]],
    ) -> None:
        self._runtime = runtime
        self._election = election_driver
        self._roster = roster
        self._namespace = namespace
        self._hand_over = hand_over
        self._cut_off_since: float | None = None
        self._tasks = Tasks("finding a head that can reach the chunk servers")

    async def stop(self) -> None:
        await self._tasks.stop()

    def housekeep(self) -> None:
        """Start transferring leadership if most chunk servers have been unreachable for long
        enough.
        """
        now = self._runtime.clock.seconds()
        if not self._is_cut_off():
            self._cut_off_since = None
        elif self._cut_off_since is None:
            self._cut_off_since = now
        elif now - self._cut_off_since >= self._hold_seconds() and not len(self._tasks):
            self._cut_off_since = now  # if no head is better, retry after the same delay
            self._tasks.begin(self._hand_over_to_best())

    async def require_connectivity(self, member: Member) -> None:
        """Raise Unavailable if head `member` reaches at most half as many chunk servers as this
        head, since it would transfer leadership back.
        """
        theirs = await self._reached_by(member)
        if theirs is not None and 2 * theirs <= self._live_count():
            raise Unavailable("this head can reach too few chunk servers", member.name)

    def _is_cut_off(self) -> bool:
        """Return whether most of the expected chunk servers are not live."""
        awaited = [one.name for one in self._roster if not self._roster.is_gone(one.name)]
        return 2 * self._live_count() < len(awaited)

    def _live_count(self) -> int:
        return sum(self._roster.state(one.name) is State.LIVE for one in self._roster)

    def _hold_seconds(self) -> float:
        name, wall_seconds = self._election.me.name, self._runtime.wall_seconds()
        lost = losses(self._namespace.elections(), name, wall_seconds)
        return min(HOLD_SECONDS * 2.0**lost, MAX_HOLD_SECONDS)

    async def _hand_over_to_best(self) -> None:
        members = [member for member, _ in self._election.linked()]
        counts = await gather(map(self._reached_by, members))
        most, best = max(
            ((count or 0, member) for count, member in zip(counts, members, strict=True)),
            default=(0, None),
        )
        if best is None or most < 2 * self._live_count() or not most or not self._is_cut_off():
            return
        _log.warn(
            "transferring leadership to {head}, which reaches {most} chunk servers while this "
            "head reaches {few}",
            head=best.name,
            most=most,
            few=self._live_count(),
        )
        try:
            await self._hand_over(best)
        except GridError as error:
            _log.warn(
                "could not transfer leadership to {head}: {error}", head=best.name, error=error
            )

    async def _reached_by(self, member: Member) -> int | None:
        """Return how many chunk servers respond to head `member`, or None if it cannot be asked, as
        with old releases.
        """
        link = self._election.link_to(member)
        if link is None:
            return None
        try:
            answer = await link.call(
                wire.HearServers(), wire.ServersHeard, timeout_seconds=HEAD_TIMEOUT_SECONDS
            )
        except GridError as error:
            _log.info(
                "could not ask {head} which chunk servers it reaches: {error}",
                head=member.name,
                error=error,
            )
            return None
        return len(answer.servers)
