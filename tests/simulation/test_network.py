"""Tests that the simulated network reproduces TCP's retransmission delays."""

from __future__ import annotations

import random

from twisted.internet.protocol import Protocol
from twisted.trial.unittest import SynchronousTestCase

from filegrid.model import Address, Identity, Role
from filegrid.net.transport.socket_tls import MAX_RESEND_SECONDS
from filegrid.simulation.machine.clock import SimulatedClock
from filegrid.simulation.machine.network import SimulatedNetwork


class Ear(Protocol):
    """A protocol that records when data arrives."""

    def __init__(self, clock: SimulatedClock) -> None:
        self.clock = clock
        self.heard: list[float] = []

    def dataReceived(self, data: bytes) -> None:
        self.heard.append(self.clock.seconds())


class Resending(SynchronousTestCase):
    def test_back_off(self) -> None:
        """Data sent over a cut link arrives only after a retransmission delay once the link is
        restored.
        """
        clock = SimulatedClock()
        network = SimulatedNetwork(clock, random.Random(1))
        near, far = (
            network.host(name, Identity("grid", Role.HEAD, name)) for name in ("near", "far")
        )
        ears: list[Ear] = []

        def build(_: Identity) -> Ear:
            ears.append(Ear(clock))
            return ears[-1]

        self.successResultOf(far.listen(Address("far", 1), build))
        connected = near.connect(Address("far", 1), build, timeout_seconds=1)
        clock.advance(0.1)
        speaker = self.successResultOf(connected)
        assert isinstance(speaker, Ear) and speaker.transport is not None
        listener = next(ear for ear in ears if ear is not speaker)
        network.cut("near", "far")
        speaker.transport.write(b"a word")
        clock.advance(8.0)
        network.reconnect("near", "far")
        mended_at = clock.seconds()
        while not listener.heard:
            self.assertLess(clock.seconds(), mended_at + 2 * MAX_RESEND_SECONDS)
            clock.advance(0.01)
        (heard_at,) = listener.heard
        self.assertGreater(heard_at, mended_at + 0.1)
        self.assertLess(heard_at, mended_at + MAX_RESEND_SECONDS + 0.02)
