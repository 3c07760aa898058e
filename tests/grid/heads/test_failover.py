"""Test leader failover: clients see a pause, and no change is lost or applied twice."""

from __future__ import annotations

from collections.abc import Callable

from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.grid import GridClient
from filegrid.errors import Unavailable
from filegrid.net.tasks import gather
from filegrid.simulation.campaign import Campaign
from filegrid.simulation.faults.scenario import Scenario
from filegrid.simulation.grid import Machine
from tests.grid.multi_head_case import HeadsCase

MAX_PAUSE_SECONDS = 3.0


class Failover(SynchronousTestCase):
    """Leader faults under load, after which no acknowledged change is lost or applied twice."""

    def setUp(self) -> None:
        scenario = Scenario(chunk_servers=4, racks=2, health=0, faults=())
        self.campaign = Campaign(scenario, sum(self.id().encode()))
        self.addCleanup(self.campaign.close)
        self.campaign.begin()

    @property
    def longest_pause_seconds(self) -> float:
        """The longest pause that any client saw in a single operation."""
        return max(one.longest_pause_seconds for one in self.campaign.actors)

    def suffer(self, strike: Callable[[Campaign, Machine], object], seconds: float = 3.5) -> None:
        """Inject a fault into the leader under load; check the pause and the invariants."""
        self.campaign.pass_time(0.5)
        leader = self.campaign.grid.leader()
        assert leader is not None
        strike(self.campaign, leader)
        self.campaign.pass_time(seconds)
        self.assertIsNot(self.campaign.grid.leader(), leader)
        self.assertLess(self.longest_pause_seconds, MAX_PAUSE_SECONDS)
        self.campaign.finish()

    def others(self, campaign: Campaign, leader: Machine) -> list[str]:
        names = [one.name for one in campaign.grid.machines if one is not leader]
        return [*names, *(one.name for one in campaign.actors)]

    def test_killed(self) -> None:
        """The grid fails over when the leader is killed."""
        self.suffer(lambda campaign, leader: leader.kill())

    def test_power_loss(self) -> None:
        """The grid fails over when the leader loses power and its unsynced writes."""
        self.suffer(lambda campaign, leader: leader.crash())

    def test_isolated(self) -> None:
        """The grid fails over when the leader is silently partitioned from every machine."""
        self.suffer(lambda campaign, leader: campaign.grid.network.isolate(leader.name))

    def test_cut_off_from_the_heads(self) -> None:
        """The grid fails over when the leader is partitioned from the other heads only."""

        def part(campaign: Campaign, leader: Machine) -> None:
            for other in campaign.grid.heads:
                if other is not leader:
                    campaign.grid.network.cut(leader.name, other.name)

        self.suffer(part)

    def test_not_heard(self) -> None:
        """The grid fails over when the leader can receive but not send."""

        def mute(campaign: Campaign, leader: Machine) -> None:
            for other in self.others(campaign, leader):
                campaign.grid.network.cut(leader.name, other, both_ways=False)

        self.suffer(mute)

    def test_not_hearing(self) -> None:
        """The grid fails over when the leader can send but not receive."""

        def deafen(campaign: Campaign, leader: Machine) -> None:
            for other in self.others(campaign, leader):
                campaign.grid.network.cut(other, leader.name, both_ways=False)

        self.suffer(deafen)

    def test_paused(self) -> None:
        """The grid fails over when the leader is paused and resumes after the election."""

        def pause(campaign: Campaign, leader: Machine) -> None:
            leader.pause()
            campaign.grid.clock.callLater(3.0, leader.resume)

        self.suffer(pause)

    def test_disk_failed(self) -> None:
        """The grid fails over when the leader exits because an fsync failed."""
        self.suffer(lambda campaign, leader: leader.disk.fail_next("datasync", 5, times=1))

    def test_handed_over(self) -> None:
        """A clean shutdown of the leader hands over with a pause of less than half a second."""

        def stop(campaign: Campaign, leader: Machine) -> None:
            # Time single requests: on a slow network, an actor's operation of many requests can
            # exceed the bound without any handover.
            grid = campaign.grid
            leader.stop()
            begun = grid.clock.seconds()
            grid.run(gather(one.client.stat("/") for one in campaign.actors))
            self.assertNotIn(grid.leader(), (None, leader))
            self.assertLess(grid.clock.seconds() - begun, 0.5)

        self.suffer(stop)

    def test_one_after_the_other(self) -> None:
        """The grid survives repeated failovers in which each leader is killed and restarted."""
        for _ in range(4):
            self.campaign.pass_time(0.3)
            leader = self.campaign.grid.leader()
            assert leader is not None
            leader.kill()
            self.campaign.pass_time(2.0)
            self.campaign.grid.wait(leader.start())
        self.assertLess(self.longest_pause_seconds, MAX_PAUSE_SECONDS)
        self.campaign.finish()


class FiveHeads(HeadsCase):
    heads = 5

    def test_two_killed(self) -> None:
        """A grid of five heads survives losing the leader and a standby at the same time."""
        self.put("/f", b"before")
        for machine in (self.leader(), self.standbys()[0]):
            machine.kill()
        begun = self.grid.clock.seconds()
        self.put("/g", b"after")
        self.assertLess(self.grid.clock.seconds() - begun, MAX_PAUSE_SECONDS)
        self.assertEqual(self.read("/f"), b"before")


class FreshReads(HeadsCase):
    def linked_to(self, machine: Machine, timeout_seconds: float = 2) -> GridClient:
        """Return a client that can reach only the given head."""
        client = self.new_client("client-2", timeout_seconds=timeout_seconds)
        self.run_(client.stat("/"))
        for other in self.grid.heads:
            if other is not machine:
                self.grid.network.cut("client-2", other.name)
        self.run_(client.stat("/"))
        return client

    def overwrite(self, old: Machine) -> None:
        """Overwrite /f through the next leader, using a client that cannot reach the old one."""
        self.grid.network.cut("client-1", old.name)
        self.put("/f", b"new", overwrite=True)

    def test_cut_off(self) -> None:
        """A partitioned leader stops serving reads before its successor acknowledges a write."""
        self.put("/f", b"old")
        old = self.leader()
        reader = self.linked_to(old)
        self.cut_from_heads(old)
        writing = self.begin(self.client.write_bytes("/f", b"new", overwrite=True))
        self.grid.network.cut("client-1", old.name)
        answers = []
        while not writing.called:
            reading = self.begin(reader.read_bytes("/f"))
            self.grid.advance(0.01)
            if reading.called and not isinstance(reading.result, Exception):
                answers.append((writing.called, getattr(reading, "result", None)))
            reading.addErrback(lambda _: None)
            reading.cancel()
        self.grid.wait(writing)
        self.assertGreater(sum(found == b"old" for _, found in answers), 20)
        with self.assertRaises(Unavailable):
            self.run_(reader.read_bytes("/f"))
        self.run_(reader.close())

    def test_paused(self) -> None:
        """A leader that resumes after being replaced does not answer its queued reads.

        This holds whether it handles its timers or its pending input first.
        """
        for data_first in (False, True):
            self.put("/f", b"old", overwrite=True)
            old = self.leader()
            reader = self.linked_to(old, timeout_seconds=10)
            old.pause()
            self.overwrite(old)
            self.cut_from_heads(old)  # so it cannot learn of the new leader
            reading = self.begin(reader.stat("/f"))
            self.grid.advance(0.01)
            self.assertNoResult(reading)
            old.resume(data_first=data_first)
            with self.assertRaises(Unavailable):
                self.grid.wait(reading)
            self.run_(reader.close())
            for one in self.grid.heads:
                self.grid.network.rejoin(one.name)
            self.grid.advance(3)

    def test_old_leader_returns(self) -> None:
        """A client connected to the old leader finds the new leader and reads the latest data."""
        self.put("/f", b"old")
        old = self.leader()
        reader = self.new_client("client-2")
        self.assertEqual(self.run_(reader.read_bytes("/f")), b"old")
        old.pause()
        self.overwrite(old)
        old.resume()
        self.assertEqual(self.run_(reader.read_bytes("/f")), b"new")
        self.run_(reader.close())


class Resumed(HeadsCase):
    def test_status(self) -> None:
        """The status names the new leader even before the resumed old leader learns of it."""
        leader = self.grid.leader()
        assert leader is not None
        leader.pause()
        self.grid.advance(5)
        leader.resume()
        for number in range(10):
            client = self.new_client(f"client-{number + 2}")
            self.assertNotIn((self.run_(client.status()))["leader"], (None, leader.name))
            self.run_(client.close())
            self.grid.advance(0.05)

    def test_status_from_afar(self) -> None:
        """The status names the new leader even if the resumed old leader is the first to reply."""
        leader = self.grid.leader()
        assert leader is not None
        leader.pause()
        self.grid.advance(5)
        network = self.grid.network
        for head in self.grid.heads:
            for way in (("client-2", head.name), (head.name, "client-2")):
                network.conditions(*way).latency_seconds = 0.001 if head is leader else 0.05
        leader.resume()
        client = self.new_client("client-2")
        self.assertNotIn((self.run_(client.status()))["leader"], (None, leader.name))
        self.run_(client.close())
