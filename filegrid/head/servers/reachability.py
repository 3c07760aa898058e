"""Who reaches whom: what the leader finds out itself, where others only complain.

Somebody who was not served by a chunk server may have himself to blame for it: a name that he
cannot resolve, a firewall, a loose cable. So the leader looks for itself, on the way that clients
take, and only what it meets there, or what others meet as well, counts (see :mod:`.suspicion`).

Chunk servers need each other for pipelines and copies. Each is asked now and then whom of the
others it cannot reach, and at once where somebody says so. Such a pair is told to operators, to
writers, who send to both themselves then, and to repair, which takes other pairs.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Iterable, Sequence

from twisted.logger import Logger

from filegrid.errors import GridError
from filegrid.head.servers.liveness import State
from filegrid.head.servers.roster import Roster
from filegrid.head.servers.server import Server
from filegrid.head.worker import Worker
from filegrid.model import Address
from filegrid.net.rpc.dial import DataPool
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import Runtime

FIRST_SECONDS = 3.0
"""After a server came it is asked for the first time: others may be coming too."""

ROUND_SECONDS = 60.0
"""Between two questions to one server that reaches all others."""

AGAIN_SECONDS = 10.0
"""Likewise, while it does not: somebody may be mending it."""

MAX_ASKED = 16
"""Others that one question is about: each costs both ends a handshake."""

ANSWER_SECONDS = 15.0
"""Longer than the servers themselves wait for a connection."""

MAX_LOOKS = 64
"""At a time; whoever was not served complains again."""

SLOW_SECONDS = 1.0
"""For one connection; as much as clients call slow."""

_log = Logger()


class Reach(Worker):
    """Asks, and looks, for a leader.

    :param name: this head's, as a witness.
    :ivar apart: why the first server of a pair cannot reach the second.
    """

    def __init__(self, runtime: Runtime, roster: Roster, pool: DataPool, *, name: str) -> None:
        self.apart: dict[tuple[str, str], str] = {}
        self._runtime = runtime
        self._roster = roster
        self._pool = pool
        self._name = name
        self._due: dict[str, float] = {}
        self._asked: set[str] = set()  # and did not answer yet
        self._looked: dict[str, float] = {}
        self._tasks = Tasks("finding out who reaches whom")

    async def stop(self) -> None:
        await self._tasks.stop()

    def reaches(self, name: str, others: Iterable[str]) -> list[str]:
        """Those of the others that a server reaches, as far as is known."""
        return [other for other in others if (name, other) not in self.apart]

    def among(self, names: Collection[str]) -> list[tuple[str, str]]:
        """The pairs of these of which the first cannot reach the second."""
        return [pair for pair in self.apart if pair[0] in names and pair[1] in names]

    def not_reached(self, name: str) -> dict[str, str]:
        """Whom a server cannot reach, and why."""
        return {other: why for (one, other), why in self.apart.items() if one == name}

    # What others say.

    def heard(self, name: str, reporter: str, reason: str, *, via: str = "") -> None:
        """Somebody was not served by a server that answers our heartbeats.

        :param via: the server that met it, where the reporter did not himself.
        """
        if self._is_live(name) and len(self._tasks) < MAX_LOOKS:
            self._tasks.begin(self._look_into(name, reporter, reason, via))

    async def _look_into(self, name: str, reporter: str, reason: str, via: str) -> None:
        if via and self._is_live(via):
            await self._ask(self._roster[via], [self._roster[name]])
            if (via, name) in self.apart:
                return  # that is between the two of them
        self._roster.complain(name, reporter, reason)
        now = self._runtime.clock.seconds()
        if now - self._looked.get(name, -math.inf) >= SLOW_SECONDS:
            self._looked[name] = now
            if trouble := await self._look(name):
                self._roster.complain(name, self._name, trouble)

    async def _look(self, name: str) -> str:
        """What is wrong with a server, seen from here; empty where nothing is."""
        begun = self._runtime.clock.seconds()
        try:
            await self._pool.reach(Address.parse(self._roster[name].address))
        except GridError as error:
            return error.what
        seconds = self._runtime.clock.seconds() - begun
        return f"a connection takes {seconds:.1f} s" if seconds > SLOW_SECONDS else ""

    # What the servers say of each other.

    def housekeep(self) -> None:
        """Ask those whose turn it is."""
        now = self._runtime.clock.seconds()
        live = [server for server in self._roster if self._is_live(server.name)]
        names = {server.name for server in live}
        self.apart = {pair: why for pair, why in self.apart.items() if names.issuperset(pair)}
        self._due = {name: self._due.get(name, now + FIRST_SECONDS) for name in names}
        for server in live:
            if self._due[server.name] <= now and server.name not in self._asked:
                self._tasks.begin(self._ask_in_turn(server, self._others(server, live)))

    async def _ask_in_turn(self, server: Server, others: Sequence[Server]) -> None:
        self._asked.add(server.name)
        try:
            await self._ask(server, others)
        finally:
            self._asked.discard(server.name)
            seconds = AGAIN_SECONDS if self.not_reached(server.name) else ROUND_SECONDS
            self._due[server.name] = self._runtime.clock.seconds() + seconds

    def _others(self, server: Server, live: Sequence[Server]) -> list[Server]:
        """Those first that it did not reach the last time, then any."""
        others = [one for one in live if one is not server]
        self._runtime.random.shuffle(others)
        others.sort(key=lambda one: (server.name, one.name) not in self.apart)
        return others[:MAX_ASKED]

    async def _ask(self, server: Server, others: Sequence[Server]) -> None:
        if server.link is None or not others:
            return
        hops = [wire.Hop(server=one.name, address=one.address) for one in others]
        try:
            answer = await server.link.call(
                wire.ReachServers(servers=hops), wire.Reached, timeout_seconds=ANSWER_SECONDS
            )
        except GridError:  # it is going, or of a release that cannot say it
            return
        failures = {one.server: one.fault.what for one in answer.failures}
        for other in others:
            pair = (server.name, other.name)
            if other.name not in failures:
                self.apart.pop(pair, None)
            elif self._is_live(server.name) and self._is_live(other.name):
                if pair not in self.apart:
                    self._due = dict.fromkeys(self._due, 0.0)  # there may be more of them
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
