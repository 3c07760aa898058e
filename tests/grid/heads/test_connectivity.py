"""Test that a leader that cannot reach the chunk servers hands over to a head that can."""

from __future__ import annotations

from filegrid.head.servers.connectivity import HOLD_SECONDS, MAX_HOLD_SECONDS
from filegrid.simulation.grid import Machine
from tests.grid.multi_head_case import HeadsCase

MAX_SECONDS = 8.0
"""The time to detect silent servers, wait out the hold time and query the other heads."""


class Hearing(HeadsCase):
    chunk_servers = 5

    def part(self, machine: Machine, *numbers: int) -> None:
        """Partition a machine from the chunk servers with the given numbers."""
        for number in numbers:
            self.grid.network.cut(machine.name, f"chunk-{number}")

    def epoch(self) -> int:
        return self.node(self.leader())._election.leader_epoch

    def test_gives_way(self) -> None:
        """Leadership moves within seconds, and only once, to the head that reaches the servers."""
        old, (deaf, good) = self.leader(), self.standbys()
        self.part(old, 1, 2, 3, 4, 5)
        self.part(deaf, 1, 2, 3, 4)
        begun = self.grid.clock.seconds()
        self.until(lambda: self.grid.leader() is good, MAX_SECONDS)
        self.put("/a", b"data")
        self.assertLess(self.grid.clock.seconds() - begun, MAX_SECONDS)
        epoch = self.epoch()
        self.grid.advance(20)
        self.assertEqual((self.leader(), self.epoch()), (good, epoch))

    def test_restarted(self) -> None:
        """A restarted head counts as down until the chunk servers have joined it."""
        machine = self.standbys()[0]
        self.until(lambda: self.status().condition == "green")
        machine.kill()
        self.part(machine, 1, 2, 3, 4, 5)
        self.grid.wait(machine.start())
        self.grid.advance(3)
        status = self.status()
        self.assertEqual([one.role for one in status.heads if one.name == machine.name], ["down"])
        self.assertIn("0 of 5 chunk servers have joined it", "".join(status.because))
        for server in self.grid.chunk_servers:
            self.grid.network.reconnect(machine.name, server.name)
        self.until(lambda: self.status().condition == "green", 20)
        self.assertEqual(len([one for one in self.node(machine)._roster if one.link]), 5)

    def test_others_hear_no_more(self) -> None:
        """A leader stays if no other head reaches at least twice as many chunk servers."""
        old, others = self.leader(), self.standbys()
        self.part(old, 1, 2, 3)
        for other in others:
            self.part(other, 3, 4)
        self.grid.advance(20)
        self.assertEqual((self.leader(), self.epoch()), (old, 1))

    def test_all_dead(self) -> None:
        """The leader stays if the chunk servers are unreachable from every head."""
        old = self.leader()
        for machine in self.grid.chunk_servers[:4]:
            self.grid.network.isolate(machine.name)
        self.grid.advance(20)
        self.assertEqual((self.leader(), self.epoch()), (old, 1))

    def test_coming_and_going(self) -> None:
        """Handovers back off when each new leader is in turn cut off from the chunk servers."""
        begun, moves = self.grid.clock.seconds(), []
        while self.grid.clock.seconds() - begun < 120:
            old = self.leader()
            self.part(old, 1, 2, 3, 4, 5)
            at = self.grid.clock.seconds()
            self.until(lambda old=old: self.grid.leader() not in (None, old), 60)  # type: ignore[misc]
            moves.append(self.grid.clock.seconds() - at)
            for number in range(1, 6):
                self.grid.network.reconnect(old.name, f"chunk-{number}")
            self.grid.advance(1)
        self.assertLess(moves[0], MAX_SECONDS)
        self.assertGreater(moves[-1], MAX_HOLD_SECONDS)

    def test_earlier_release(self) -> None:
        """Heads too old to report their connectivity are never handed the leadership."""
        old = self.leader()
        for machine in self.standbys():
            node = self.node(machine)
            node.methods = {k: v for k, v in node.methods.items() if k != "hear_servers"}
        self.part(old, 1, 2, 3, 4, 5)
        self.grid.advance(10 * HOLD_SECONDS)
        self.assertIs(self.leader(), old)
