"""Test the grid's health condition and its event log."""

from __future__ import annotations

from typing import Any

from filegrid.config.settings import ScrubSettings
from filegrid.head.recovery.lineage import STATE
from tests.grid.case import CHUNK, GridCase, content


class StoryCase(GridCase):
    def events(self) -> list[dict[str, Any]]:
        found: list[dict[str, Any]] = self.run_(self.client.events())["events"]
        return found

    def story(self, *kinds: str) -> list[tuple[str, str]]:
        """Return the kind and node of each event of the given kinds."""
        return [(one["kind"], one["node"]) for one in self.events() if one["kind"] in kinds]

    def document(self) -> dict[str, Any]:
        return self.run_(self.client.status())


class Told(StoryCase):
    def test_server_dies_and_returns(self) -> None:
        """A server's join, death, repair and return are logged once, in order, with the cause."""
        self.put("/f", content(4 * CHUNK), replication=4)
        self.grid.advance(3)
        joined = self.story("joined")
        self.assertEqual(sorted(joined), [("joined", f"chunk-{n}") for n in range(1, 6)])
        self.assertEqual(self.document()["condition"], "green")
        victim = self.grid.machine(self.holders("/f")[0])
        victim.kill()
        self.grid.advance(20)
        self.until_healthy()
        self.grid.wait(victim.start())
        self.grid.advance(5)
        told = self.story("died", "repair_begun", "repair_ended", "returned")
        self.assertEqual(
            told,
            [
                ("died", victim.name),
                ("repair_begun", ""),
                ("repair_ended", ""),
                ("returned", victim.name),
            ],
        )
        begun = next(one for one in self.events() if one["kind"] == "repair_begun")
        self.assertIn(f"{victim.name} is dead", begun["text"])
        times = [one["at"] for one in self.events()]
        self.assertEqual(times, sorted(times))

    def test_servers_come_late(self) -> None:
        """A head that replays its log reports no missing chunks before the servers report (R18)."""
        self.put("/f", content(4 * CHUNK))
        self.until_healthy()
        head = self.grid.machine("head-1")
        servers = [self.grid.machine(f"chunk-{number}") for number in range(1, 6)]
        head.kill()
        head.disk.remove(f"/data/{STATE}")  # it can be rebuilt from the log
        for server in servers:
            server.pause()
        self.grid.wait(head.start())
        self.grid.advance(6)
        status = self.status()
        self.assertEqual((status.condition, status.chunks.missing), ("unknown", 0))
        for server in servers:
            server.resume()
        self.grid.advance(3)
        self.assertEqual(self.status().condition, "green")
        self.assertEqual(self.story("repair_begun"), [])

    def test_short_stop(self) -> None:
        """A clean stop is logged as "left", not "died", and the restart as "returned"."""
        self.grid.advance(3)
        self.grid.wait(self.grid.machine("chunk-2").stop())
        self.grid.advance(5)
        self.grid.wait(self.grid.machine("chunk-2").start())
        self.grid.advance(5)
        self.assertEqual(
            self.story("left", "died", "returned"), [("left", "chunk-2"), ("returned", "chunk-2")]
        )


class Failover(StoryCase):
    heads = 3

    def test_nothing_twice(self) -> None:
        """A new leader continues the event log without repeating joins or deaths."""
        self.grid.advance(3)
        self.grid.machine("chunk-1").kill()
        self.grid.advance(10)
        before = self.story("joined", "died", "returned")
        self.assertEqual(before[-1], ("died", "chunk-1"))
        leader = self.grid.leader()
        assert leader is not None
        leader.kill()
        self.grid.advance(20)
        self.assertEqual(self.story("joined", "died", "returned"), before)
        elections = self.story("election")
        self.assertGreaterEqual(len(elections), 2)
        self.assertNotEqual(elections[-1][1], leader.name)
        document = self.document()
        self.assertEqual(document["condition"], "yellow")
        self.assertTrue(any(leader.name in one for one in document["because"]))


class RotCase(StoryCase):
    sections = {"scrub": ScrubSettings(days=0.0001)}

    def heal_rot(self) -> str:
        """Corrupt a replica, wait until it is scrubbed and repaired, and return its server's
        name.
        """
        self.put("/f", content(CHUNK))
        victim = self.holders("/f")[0]
        self.flip("/f", victim)
        self.grid.advance(12)
        self.until_healthy()
        self.grid.advance(3)
        return victim


class Rot(RotCase):
    def test_found_and_healed(self) -> None:
        """Corruption found by scrubbing is logged, and so is its repair."""
        victim = self.heal_rot()
        self.assertEqual(
            self.story("rot_found", "rot_healed"), [("rot_found", victim), ("rot_healed", victim)]
        )


class RotAndFailover(RotCase):
    heads = 3

    def test_nothing_twice(self) -> None:
        """A new leader does not log the repair of a corrupt replica a second time."""
        victim = self.heal_rot()
        leader = self.grid.leader()
        assert leader is not None
        leader.kill()
        self.grid.advance(20)
        told = self.story("rot_found", "rot_healed")
        self.assertEqual(told, [("rot_found", victim), ("rot_healed", victim)])

    def test_removed(self) -> None:
        """Removing a file with a corrupt replica is not logged as a repair."""
        self.put("/f", content(CHUNK))
        victim = self.holders("/f")[0]
        for machine in self.grid.chunk_servers:
            machine.disk.capacity_bytes = 1024  # no space for another replica
        self.grid.advance(2)
        self.flip("/f", victim)
        self.grid.advance(12)
        self.run_(self.client.remove("/f", now=True))
        self.grid.advance(10)
        self.assertEqual(self.story("rot_found", "rot_healed"), [("rot_found", victim)])


class Condition(StoryCase):
    chunk_servers = 3
    racks = 3

    def test_yellow_and_red(self) -> None:
        """The condition is yellow for under-replicated chunks and red for missing ones.

        The status gives the counts and the cause, and turns green again when the servers return.
        """
        self.put("/f", content(2 * CHUNK))
        self.grid.advance(2)
        self.assertEqual(self.document()["condition"], "green")
        self.grid.machine("chunk-1").kill()
        self.grid.advance(10)
        document = self.document()
        self.assertEqual(document["condition"], "yellow")
        (short,) = document["chunks"]["short"]
        self.assertEqual((short["replicas"], short["chunks"]), (2, 2))
        self.assertTrue(any("chunk-1 is dead" in one for one in document["because"]))
        for name in ("chunk-2", "chunk-3"):
            self.grid.machine(name).kill()
        self.grid.advance(10)
        self.assertEqual(self.document()["condition"], "red")
        for name in ("chunk-1", "chunk-2", "chunk-3"):
            self.grid.wait(self.grid.machine(name).start())
        self.grid.advance(10)
        self.assertEqual(self.document()["condition"], "green")

    def test_green_while_writing(self) -> None:
        """The condition stays green while files are being written."""
        for number in range(40):
            self.put(f"/f{number}", content(100))
            self.assertEqual(self.document()["condition"], "green")

    def test_unknown_after_a_start(self) -> None:
        """The condition is unknown until every server has reported to a new leader or timed out."""
        self.put("/f", content(CHUNK))
        self.grid.machine("chunk-3").kill()
        self.grid.head.kill()
        self.grid.wait(self.grid.head.start())
        self.grid.advance(3)
        self.assertEqual(self.document()["condition"], "unknown")
        self.grid.advance(10)
        self.assertEqual(self.document()["condition"], "yellow")
