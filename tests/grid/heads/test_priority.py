"""Test election priorities and handovers to a preferred head."""

from __future__ import annotations

from dataclasses import replace

from twisted.internet.defer import CancelledError, Deferred

from filegrid.client.stat import Stat
from filegrid.election.preference import STABLE_SECONDS
from filegrid.errors import Unavailable
from filegrid.head.cluster.followers import HAND_OVER_SECONDS
from filegrid.simulation.grid import Machine
from tests.grid.multi_head_case import HeadsCase

MAX_PAUSE_SECONDS = 0.3


class Preferred(HeadsCase):
    def prefer(self, machine: Machine) -> None:
        """Restart a head with a higher election priority."""
        self.grid.wait(machine.stop())
        election = replace(machine.settings.election, priority=5)
        machine.settings = replace(machine.settings, election=election)
        self.grid.wait(machine.start())

    def test_takes_over(self) -> None:
        """A preferred head takes over once it has been stable, with only a short pause for clients.

        Every change is applied exactly once.
        """
        machine = self.standbys()[0]
        self.prefer(machine)
        begun = self.grid.clock.seconds()
        made, longest = 0, 0.0
        while self.grid.leader() is not machine:
            at = self.grid.clock.seconds()
            self.run_(self.client.mkdir(f"/{made}"))
            longest = max(longest, self.grid.clock.seconds() - at)
            made += 1
            self.grid.advance(0.01)
            self.assertLess(self.grid.clock.seconds() - begun, 3 * STABLE_SECONDS)
        self.assertGreater(self.grid.clock.seconds() - begun, STABLE_SECONDS)
        self.run_(self.client.mkdir("/last"))
        self.assertLess(longest, MAX_PAUSE_SECONDS)
        self.assertGreater(made, 100)
        self.assertEqual(len(self.names(machine)), made + 1)
        self.grid.advance(5 * STABLE_SECONDS)
        self.assertIs(self.grid.leader(), machine)

    def test_catches_up_first(self) -> None:
        """A preferred head that was down takes over only after it has caught up."""
        machine = self.standbys()[0]
        self.prefer(machine)
        machine.kill()
        for number in range(50):
            self.run_(self.client.mkdir(f"/{number}"))
        self.grid.wait(machine.start())
        self.until(lambda: self.grid.leader() is machine, 3 * STABLE_SECONDS)
        self.assertEqual(len(self.names(machine)), 50)

    def test_flapping(self) -> None:
        """Handovers to a preferred head that keeps dying back off exponentially."""
        machine = self.standbys()[0]
        self.prefer(machine)
        waits = []
        for _ in range(4):
            begun = self.grid.clock.seconds()
            self.until(lambda: self.grid.leader() is machine, 20 * STABLE_SECONDS)
            waits.append(self.grid.clock.seconds() - begun)
            machine.kill()
            self.until_another_leads(machine)
            self.grid.wait(machine.start())
        for count, waited in enumerate(waits):
            self.assertLess(abs(waited - STABLE_SECONDS * 2**count), 3, waits)
        warnings = " ".join(self.run_(self.client.status())["warnings"])
        self.assertIn("leader elections in the last", warnings)

    def hand_over(self, target: Machine) -> Deferred[None]:
        leadership = self.node(self.leader())._leadership
        assert leadership is not None
        return self.begin(leadership.hand_over(self.node(target)._election.me))

    def hand_over_to_one_that_hangs(self, target: Machine) -> tuple[Deferred[None], Deferred[Stat]]:
        """Start a handover that blocks on the target's disk, and a change that blocks on the
        handover.
        """
        target.hang_disk()
        self.run_(self.client.mkdir("/a"))
        return self.hand_over(target), self.begin(self.client.mkdir("/b"))

    def test_does_not_get_the_end(self) -> None:
        """If the target does not catch up in time, the leader stays and blocked changes proceed."""
        leader, target = self.leader(), self.standbys()[0]
        handing, making = self.hand_over_to_one_that_hangs(target)
        self.grid.advance(0.9 * HAND_OVER_SECONDS)
        self.assertNoResult(making)
        with self.assertRaises(Unavailable):
            self.grid.wait(handing)
        self.grid.wait(making)
        self.assertIs(self.grid.leader(), leader)
        target.unhang_disk()
        self.grid.wait(self.hand_over(target))
        self.until(lambda: self.grid.leader() is target)
        self.assertEqual(self.names(target), ["/a", "/b"])

    def test_nobody_waits_for_it(self) -> None:
        """Blocked changes proceed when a pending handover is cancelled."""
        leader, target = self.leader(), self.standbys()[0]
        handing, making = self.hand_over_to_one_that_hangs(target)
        self.grid.advance(0.5 * HAND_OVER_SECONDS)
        handing.addErrback(lambda failure: failure.trap(CancelledError))
        handing.cancel()
        self.grid.wait(making)
        self.assertIs(self.grid.leader(), leader)
        target.unhang_disk()
        self.grid.advance(1)  # let blocked disk operations release their locks
