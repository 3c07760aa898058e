"""An in-memory network on a simulated clock, which guarantees only what TCP guarantees.

Within a connection, bytes are never lost or reordered. Between hosts they are delayed, split
arbitrarily, and stalled while a link is cut in one or both directions. There is no TLS: identities
are passed directly in place of certificates.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from random import Random

from twisted.internet.defer import Deferred, succeed
from twisted.internet.interfaces import IDelayedCall, IProtocol, IReactorTime
from twisted.python.failure import Failure

from filegrid.errors import GridError, NotPermitted, Unavailable
from filegrid.model import Address, Identity
from filegrid.runtime import Listener
from filegrid.simulation.machine.connection import RESEND_SECONDS, Endpoint, Host, LinkConditions

FIRST_RESEND_SECONDS = 1.0
"""The retransmission timeout for the first packet of a connection, before the round-trip time is
known.
"""


class SimulatedNetwork:
    """The simulated hosts and the links between them."""

    def __init__(self, clock: IReactorTime, random: Random) -> None:
        self.clock = clock
        self.random = random
        self._hosts: dict[str, Host] = {}
        self._conditions: dict[tuple[str, str], LinkConditions] = {}
        self._listening: dict[Address, _Listening] = {}
        self._next_port = 20000

    def host(self, name: str, identity: Identity) -> HostNetwork:
        """Power on a host, and return the network interface for its node."""
        host = self._hosts.setdefault(name, Host(name))
        host.dark = False
        return HostNetwork(self, host, identity)

    def conditions(self, source: str, target: str) -> LinkConditions:
        found = self._conditions.get((source, target))
        if found is None:
            found = self._conditions[source, target] = LinkConditions()
        return found

    def are_well_connected(self, names: Sequence[str]) -> bool:
        """Return whether the links between all these hosts are up in both directions, with no
        significant delay or throttling.
        """
        return all(self.conditions(*way).is_fast for way in itertools.permutations(names, 2))

    def cut(self, source: str, target: str, *, both_ways: bool = True) -> None:
        """Cut a link. Its connections stay open but stall."""
        self._set_cut(source, target, both_ways, cut=True)

    def reconnect(self, source: str, target: str, *, both_ways: bool = True) -> None:
        """Restore a link, and deliver the data that was stalled."""
        self._set_cut(source, target, both_ways, cut=False)

    def _set_cut(self, source: str, target: str, both_ways: bool, *, cut: bool) -> None:
        self.conditions(source, target).cut = cut
        if both_ways:
            self.conditions(target, source).cut = cut
        if not cut and source in self._hosts:
            for side in list(self._hosts[source].connections):
                if side.peer.host.name == target:
                    side.transmit()
                    side.peer.transmit()

    def isolate(self, host: str) -> None:
        for other in self._hosts:
            if other != host:
                self.cut(host, other)

    def rejoin(self, host: str) -> None:
        for other in self._hosts:
            if other != host:
                self.reconnect(host, other)

    def crash(self, host: str, *, power: bool = True) -> None:
        """End a host's process. Its ports are closed and its peers receive a reset.

        :param power: if false, the host also loses power. It then sends no resets and does not
            respond until a process starts on it again.
        """
        gone = self._hosts[host]
        gone.run += 1
        gone.paused = False
        gone.dark = not power
        for address in [one for one in self._listening if one.host == host]:
            del self._listening[address]
        for side in list(gone.connections):
            side.vanish(notify_peer=power)

    def reset(self, host: str, *, notify_peer: bool = True) -> None:
        """Break all connections of a host, and leave its process running.

        :param notify_peer: whether the peers are notified.
        """
        for side in list(self._hosts[host].connections):
            side.vanish(notify_self=True, notify_peer=notify_peer)

    @property
    def host_names(self) -> list[str]:
        return list(self._hosts)

    @property
    def connections(self) -> int:
        """The number of open connections between all hosts."""
        return sum(len(host.connections) for host in self._hosts.values()) // 2

    def connected_hosts(self) -> list[str]:
        """Return the names of the hosts that have an open connection."""
        return [host.name for host in self._hosts.values() if host.connections]

    def pause(self, host: str) -> None:
        """Pause a host's process. Data that it has sent is delivered, and incoming data waits."""
        self._hosts[host].paused = True

    def resume(self, host: str) -> None:
        self._hosts[host].paused = False
        for side in list(self._hosts[host].connections):
            side.transmit()
            side.peer.transmit()

    def answers(self, source: str, target: str) -> bool:
        """Return whether a packet can make the round trip between two hosts."""
        is_dark = target in self._hosts and self._hosts[target].dark
        ways = self.conditions(source, target), self.conditions(target, source)
        return not is_dark and not any(way.cut for way in ways)


@dataclass(slots=True)
class _Listening:
    network: SimulatedNetwork
    identity: Identity
    address: Address
    build: Callable[[Identity], IProtocol]

    def close(self) -> Deferred[None]:
        self.network._listening.pop(self.address, None)
        return succeed(None)


class HostNetwork:
    """The implementation of :class:`filegrid.runtime.Network` for one simulated node."""

    def __init__(self, network: SimulatedNetwork, host: Host, identity: Identity) -> None:
        self._network = network
        self._host = host
        self._identity = identity

    def listen(
        self, address: Address, build: Callable[[Identity], IProtocol]
    ) -> Deferred[Listener]:
        port = address.port
        if not port:
            port = self._network._next_port
            self._network._next_port += 1
        here = Address(self._host.name, port)
        if here in self._network._listening:
            taken: Deferred[Listener] = Deferred()
            taken.errback(Unavailable(f"port {port} is already in use", self._host.name))
            return taken
        listening = _Listening(self._network, self._identity, here, build)
        self._network._listening[here] = listening
        accepted: Deferred[Listener] = succeed(listening)
        return accepted

    def connect(
        self,
        address: Address,
        build: Callable[[Identity], IProtocol],
        *,
        timeout_seconds: float,
    ) -> Deferred[IProtocol]:
        attempt = _Attempt(self._network, self._host, self._identity, address, build)
        return attempt.start(timeout_seconds)


class _Attempt:
    """A connection attempt, which takes one round trip and then builds both endpoints."""

    def __init__(
        self,
        network: SimulatedNetwork,
        host: Host,
        identity: Identity,
        address: Address,
        build: Callable[[Identity], IProtocol],
    ) -> None:
        self._network = network
        self._host = host
        self._run = host.run
        self._identity = identity
        self._address = address
        self._build = build
        self._done: Deferred[IProtocol] = Deferred(lambda _: self._give_up())
        self._calls: list[IDelayedCall] = []
        self._resend_seconds = FIRST_RESEND_SECONDS

    def start(self, timeout_seconds: float) -> Deferred[IProtocol]:
        self._later(timeout_seconds, self._time_out)
        self._try()
        return self._done

    def _later(self, seconds: float, work: Callable[[], None]) -> None:
        self._calls = [call for call in self._calls if call.active()]
        self._calls.append(self._network.clock.callLater(seconds, self._if_alive, work))

    def _if_alive(self, work: Callable[[], None]) -> None:
        """Call `work` unless the connecting process has exited."""
        if self._run == self._host.run:
            work()

    def _try(self) -> None:
        here, there = self._host.name, self._address.host
        out, back = self._network.conditions(here, there), self._network.conditions(there, here)
        if not self._network.answers(here, there):
            self._later(self._resend_seconds, self._try)
            self._resend_seconds *= 2
        elif self._paused():
            self._later(RESEND_SECONDS, self._try)
        else:
            self._later(out.latency_seconds + back.latency_seconds, self._arrive)

    def _paused(self) -> bool:
        """Return whether the process at either end is paused."""
        target = self._network._hosts.get(self._address.host)
        return self._host.paused or (target is not None and target.paused)

    def _arrive(self) -> None:
        if self._paused() or not self._network.answers(self._host.name, self._address.host):
            self._try()
            return
        listening = self._network._listening.get(self._address)
        if listening is None:
            self._fail(Unavailable("the connection was refused", str(self._address)))
            return
        if listening.identity.grid_id != self._identity.grid_id:
            self._fail(NotPermitted("the certificate belongs to another grid", str(self._address)))
            return
        try:
            ours = self._build(listening.identity)
        except GridError as error:
            self._fail(error)
            return
        theirs = listening.build(self._identity)
        near = self._end(self._host.name, self._address.host, ours)
        far = self._end(self._address.host, self._host.name, theirs)
        near.peer, far.peer = far, near
        self._give_up()
        far.open()
        near.open()
        self._done.callback(ours)

    def _end(self, here: str, there: str, protocol: IProtocol) -> Endpoint:
        network = self._network
        conditions = network.conditions(here, there)
        return Endpoint(network.clock, network.random, network._hosts[here], protocol, conditions)

    def _time_out(self) -> None:
        if self._host.paused:
            self._later(RESEND_SECONDS, self._time_out)
            return
        self._fail(Unavailable("the connection attempt timed out", str(self._address)))

    def _fail(self, error: GridError) -> None:
        self._give_up()
        self._done.errback(Failure(error))

    def _give_up(self) -> None:
        for call in self._calls:
            if call.active():
                call.cancel()
        self._calls = []
