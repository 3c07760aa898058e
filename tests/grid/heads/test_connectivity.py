"""A leader that does not hear the chunk servers gives way to a head that does."""

from __future__ import annotations

from filegrid.head.servers.connectivity import HOLD_SECONDS, MAX_HOLD_SECONDS
from filegrid.simulation.grid import Machine
from tests.grid.multi_head_case import HeadsCase

MAX_SECONDS = 8.0
"""Until a server counts as silent, it has been so for a while, and all have been asked."""


class Hearing(HeadsCase):
    chunk_servers = 5

    def part(self, machine: Machine, *numbers: int) -> None:
        """Cut it off from the chunk servers of these numbers alone."""
        for number in numbers:
            self.grid.network.cut(machine.name, f"chunk-{number}")

    def epoch(self) -> int:
        return self.node(self.leader())._election.leader_epoch

    def test_gives_way(self) -> None:
        """Within seconds, to the one head that hears them: what cannot be written waits so long,
        and no second head takes its turn."""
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
        """A head that restarted stands by, and the grid is green, once the chunk servers have
        joined it: until then it could not lead."""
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
            self.grid.network.mend(machine.name, server.name)
        self.until(lambda: self.status().condition == "green", 20)
        self.assertEqual(len([one for one in self.node(machine)._roster if one.link]), 5)

    def test_others_hear_no_more(self) -> None:
        """Whoever hears some leads on where others hear others, and not twice as many."""
        old, others = self.leader(), self.standbys()
        self.part(old, 1, 2, 3)
        for other in others:
            self.part(other, 3, 4)
        self.grid.advance(20)
        self.assertEqual((self.leader(), self.epoch()), (old, 1))

    def test_all_dead(self) -> None:
        """Where the servers themselves are away, nobody else would do better."""
        old = self.leader()
        for machine in self.grid.chunk_servers[:4]:
            self.grid.network.isolate(machine.name)
        self.grid.advance(20)
        self.assertEqual((self.leader(), self.epoch()), (old, 1))

    def test_coming_and_going(self) -> None:
        """The leader of the moment is cut off time and again: it gives way more and more slowly."""
        begun, moves = self.grid.clock.seconds(), []
        while self.grid.clock.seconds() - begun < 120:
            old = self.leader()
            self.part(old, 1, 2, 3, 4, 5)
            at = self.grid.clock.seconds()
            self.until(lambda old=old: self.grid.leader() not in (None, old), 60)  # type: ignore[misc]
            moves.append(self.grid.clock.seconds() - at)
            for number in range(1, 6):
                self.grid.network.mend(old.name, f"chunk-{number}")
            self.grid.advance(1)
        self.assertLess(moves[0], MAX_SECONDS)
        self.assertGreater(moves[-1], MAX_HOLD_SECONDS)

    def test_earlier_release(self) -> None:
        """Heads that do not know the question get no lead: nobody knows what they hear."""
        old = self.leader()
        for machine in self.standbys():
            node = self.node(machine)
            node.methods = {k: v for k, v in node.methods.items() if k != "hear_servers"}
        self.part(old, 1, 2, 3, 4, 5)
        self.grid.advance(10 * HOLD_SECONDS)
        self.assertIs(self.leader(), old)
