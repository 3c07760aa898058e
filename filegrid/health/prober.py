"""Probe the heads, with one probe in flight to each and several a second to the leader."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from functools import partial
from weakref import WeakKeyDictionary

from filegrid.election.opinion import REPEAT_SECONDS
from filegrid.election.quorum import Member
from filegrid.errors import DeadlineExceeded, GridError
from filegrid.health.judge import ProbeResponse
from filegrid.model import Address, Role
from filegrid.net.election_driver import peer_member
from filegrid.net.known_heads import remember_heads, remembered_heads
from filegrid.net.rpc.calls import Service
from filegrid.net.rpc.dial import Dialler, Diallers
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import frame_pb2
from filegrid.protocol.wire import health_pb2 as wire
from filegrid.runtime import Runtime

MAX_MISSES = 16
"""The number of consecutive timeouts after which a link is dropped, as a new one may take a working
route.
"""


@dataclass(slots=True)
class _LastProbe:
    """The last probe sent over one link.

    :ivar waits: whether its response is still outstanding.
    :ivar misses: the number of consecutive probes that timed out.
    """

    probe: wire.Probe | None = None
    at: float = -math.inf
    waits: bool = False
    misses: int = 0


class Prober:
    """Keeps a link to every head and sends probes over it.

    :param heard: called with each response.
    :param revoked: called with the leader's link and the version of its revocation list.
    :param timeout_seconds: the timeout of one probe.
    """

    def __init__(
        self,
        runtime: Runtime,
        heads: Iterable[Address],
        *,
        hello: Callable[[], frame_pb2.Hello],
        service: Service,
        heard: Callable[[ProbeResponse], None],
        revoked: Callable[[Link, int], None],
        timeout_seconds: float,
    ) -> None:
        self._runtime = runtime
        self._clock = runtime.clock
        self._heard = heard
        self._revoked = revoked
        self._timeout_seconds = timeout_seconds
        self._tasks = Tasks("probing")
        self._asked: WeakKeyDictionary[Link, _LastProbe] = WeakKeyDictionary()
        dialler = partial(Dialler, runtime, role=Role.HEAD, hello=hello, service=service)
        self._diallers = Diallers(dialler, heads)
        self._diallers.learn(remembered_heads(runtime))

    def start(self) -> None:
        self._diallers.start()

    async def stop(self) -> None:
        await self._diallers.stop()
        await self._tasks.stop()

    def send_probes(self, probe: wire.Probe, leader: Member | None) -> None:
        """Send `probe` to the reachable heads that have no probe outstanding.

        While the leader responds on time, standby heads are probed only on changes and
        occasionally. Once it is late, all are probed, to see whether they could do better.
        """
        now = self._clock.seconds()
        links = [dialler.link for dialler in self._diallers if dialler.link is not None]
        asked = {link: self._asked.setdefault(link, _LastProbe()) for link in links if link.alive}
        leading = [link for link in asked if peer_member(link) == leader]
        leader_responds = bool(leading) and not asked[leading[0]].waits
        for link, last in asked.items():
            is_unchanged = last.probe == probe and now - last.at < REPEAT_SECONDS
            if last.waits or (leader_responds and is_unchanged and link not in leading):
                continue
            last.probe, last.at, last.waits = probe, now, True
            self._tasks.begin(self._ask(link, probe, last))

    async def _ask(self, link: Link, probe: wire.Probe, asked: _LastProbe) -> None:
        try:
            answer = await link.call(probe, wire.Probed, timeout_seconds=self._timeout_seconds)
        except DeadlineExceeded as error:
            asked.misses += 1
            if asked.misses >= MAX_MISSES:
                link.abort(error)
        except GridError:
            pass  # the judge detects the missing response
        else:
            asked.misses = 0
            self._heard(_answer(link, answer))
            self._diallers.learn(map(Address.parse, answer.heads))
            if answer.serves:
                remember_heads(self._runtime, answer.heads)
            if answer.HasField("revoked"):
                self._revoked(link, answer.revoked)
        finally:
            asked.waits = False


def _answer(link: Link, response: wire.Probed) -> ProbeResponse:
    return ProbeResponse(
        member=peer_member(link),
        leader=Member(response.leader, response.incarnation) if response.leader else None,
        epoch=response.epoch,
        serves=response.serves,
        last_index=response.last_index,
        applied_index=response.applied_index,
        disk_waits_seconds=response.disk_waits_ms / 1000,
        voters=response.voters,
        has_vote=not response.has_no_vote,
    )
