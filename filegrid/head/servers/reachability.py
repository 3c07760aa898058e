"""Verify failure reports, and detect chunk servers that cannot reach each other.

A client's failure may be its own fault: DNS, a firewall or a loose cable. The leader therefore
probes the server itself, on the port that clients use. Only failures that the leader or a second
reporter confirms count (see :mod:`.suspicion`).

Chunk servers connect to each other for pipelines and copies. Each is asked which peers it cannot
reach, periodically and after a failure report. Such pairs are shown to operators. Writers send to
both servers directly, and repair chooses other pairs.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Sequence

from twisted.logger import Logger

from filegrid.errors import GridError
from filegrid.head.servers.liveness import State
from filegrid.head.servers.roster import Roster
from filegrid.head.servers.server import ServerRecord
from filegrid.head.worker import Worker
from filegrid.model import Address
from filegrid.net.rpc.dial import DataPool
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import Runtime

FIRST_CHECK_SECONDS = 3.0
"""The delay before a new server is first checked, because its peers may still be starting."""

CHECK_SECONDS = 60.0
"""The interval between checks of a server that reaches all its peers."""

RECHECK_SECONDS = 10.0
"""The interval between checks of a server that cannot reach a peer, so that a fix is soon
noticed.
"""

MAX_PEERS = 16
"""The maximum number of peers per check. Each costs both ends a handshake."""

TIMEOUT_SECONDS = 15.0
"""The timeout of a check, which exceeds the servers' own connection timeout."""

MAX_INVESTIGATIONS = 64
"""The maximum number of clients' failure reports that are verified at once. Clients repeat reports
that are dropped.
"""

SLOW_SECONDS = 1.0
"""A connection that takes longer than this is slow. Clients use the same threshold."""

_log = Logger()


class ReachabilityMonitor(Worker):
    """Probes chunk servers, and tracks which pairs cannot connect, during one term.

    :param name: this head's name, under which it reports the failures that it confirms.
    :ivar apart: for each broken pair, why the first server cannot reach the second.
    """

    def __init__(self, runtime: Runtime, roster: Roster, pool: DataPool, *, name: str) -> None:
        self.apart: dict[tuple[str, str], str] = {}
        self._runtime = runtime
        self._roster = roster
        self._pool = pool
        self._name = name
        self._due: dict[str, float] = {}
        self._asked: set[str] = set()  # servers with a check in flight
        self._probed_at: dict[str, float] = {}
        self._tasks = Tasks("checking connectivity between chunk servers")

    async def stop(self) -> None:
        await self._tasks.stop()

    def reaches(self, name: str, others: Iterable[str]) -> list[str]:
        """Return those of `others` that server `name` is not known to be cut off from."""
        return [other for other in others if (name, other) not in self.apart]

    def among(self, names: Collection[str]) -> list[tuple[str, str]]:
        """Return the pairs of chunk servers within `names` in which the first cannot reach the
        second.
        """
        return [pair for pair in self.apart if pair[0] in names and pair[1] in names]

    def not_reached(self, name: str) -> dict[str, str]:
        """Return the peers that a server cannot reach, with the reason for each."""
        return {other: why for (one, other), why in self.apart.items() if one == name}

    # Failure reports.

    def heard(self, name: str, reporter: str, reason: str, *, via: str = "") -> None:
        """Investigate a failure report about a server that still responds to heartbeats.

        :param via: the server that saw the failure, if the reporter did not see it directly.
        """
        if self._is_live(name) and len(self._tasks) < MAX_INVESTIGATIONS:
            self._tasks.begin(self._investigate(name, reporter, reason, via))

    async def _investigate(self, name: str, reporter: str, reason: str, via: str) -> None:
        if via and self._is_live(via):
            await self._ask(self._roster[via], [self._roster[name]])
            if (via, name) in self.apart:
                return  # only the path between those two servers is broken
        self._roster.complain(name, reporter, reason)
        now = self._runtime.clock.seconds()
        if now - self._probed_at.get(name, -math.inf) >= SLOW_SECONDS:
            self._probed_at[name] = now
            if trouble := await self._probe(name):
                self._roster.complain(name, self._name, trouble)

    async def _probe(self, name: str) -> str:
        """Connect to a server, and return what went wrong, or "" if nothing did."""
        begun = self._runtime.clock.seconds()
        try:
            await self._pool.reach(Address.parse(self._roster[name].address))
        except GridError as error:
            return error.what
        seconds = self._runtime.clock.seconds() - begun
        return f"connecting took {seconds:.1f} s" if seconds > SLOW_SECONDS else ""

    # Checks between chunk servers.

    def housekeep(self) -> None:
        """Ask each chunk server that is due for a connectivity check which peers it can reach."""
        now = self._runtime.clock.seconds()
        live = [server for server in self._roster if self._is_live(server.name)]
        names = {server.name for server in live}
        self.apart = {pair: why for pair, why in self.apart.items() if names.issuperset(pair)}
        self._due = {name: self._due.get(name, now + FIRST_CHECK_SECONDS) for name in names}
        for server in live:
            if self._due[server.name] <= now and server.name not in self._asked:
                self._tasks.begin(self._periodic_check(server, self._others(server, live)))

    async def _periodic_check(self, server: ServerRecord, others: Sequence[ServerRecord]) -> None:
        self._asked.add(server.name)
        try:
            await self._ask(server, others)
        finally:
            self._asked.discard(server.name)
            seconds = RECHECK_SECONDS if self.not_reached(server.name) else CHECK_SECONDS
            self._due[server.name] = self._runtime.clock.seconds() + seconds

    def _others(self, server: ServerRecord, live: Sequence[ServerRecord]) -> list[ServerRecord]:
        """Choose the chunk servers that `server` should try to connect to: those that it could not
        reach last time, then random ones.
        """
        others = [one for one in live if one is not server]
        self._runtime.random.shuffle(others)
        others.sort(key=lambda one: (server.name, one.name) not in self.apart)
        return others[:MAX_PEERS]

    async def _ask(self, server: ServerRecord, others: Sequence[ServerRecord]) -> None:
        if server.link is None or not others:
            return
        hops = [wire.Hop(server=one.name, address=one.address) for one in others]
        try:
            answer = await server.link.call(
                wire.ReachServers(servers=hops), wire.Reached, timeout_seconds=TIMEOUT_SECONDS
            )
        except GridError:  # it is going down, or its release lacks this request
            return
        failures = {one.server: one.fault.what for one in answer.failures}
        for other in others:
            pair = (server.name, other.name)
            if other.name not in failures:
                self.apart.pop(pair, None)
            elif self._is_live(server.name) and self._is_live(other.name):
                if pair not in self.apart:
                    self._due = dict.fromkeys(self._due, 0.0)  # other pairs may be affected too
                    _log.warn(
                        "{one} cannot reach {other}: {why}",
                        one=pair[0],
                        other=pair[1],
                        why=failures[other.name],
                    )
                self.apart[pair] = failures[other.name]

    def _is_live(self, name: str) -> bool:
        return any(one.name == name for one in self._roster) and (
            self._roster.state(name) is State.LIVE
        )
