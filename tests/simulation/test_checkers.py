"""Tests that checkers detect real violations and raise no false alarms."""

from __future__ import annotations

from unittest import mock

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from filegrid.simulation.campaign import PROBE_SECONDS, Campaign
from filegrid.simulation.checkers.log_order import LogOrderChecker
from filegrid.simulation.checkers.safe_pruning import VERIFICATION_GRACE_SECONDS, SafePruningChecker
from filegrid.simulation.clients.actor import AcknowledgedWrite
from filegrid.simulation.disk_contents import referenced_chunks, replica_holders
from filegrid.simulation.faults.scenario import Scenario
from filegrid.simulation.violation import InvariantViolation


class Surplus(SynchronousTestCase):
    def test_drained_and_switched_off(self) -> None:
        """A replica on a drained, stopped server does not count as pruned, but one that left
        another server does.
        """
        campaign = Campaign(Scenario(faults=()), 1)
        campaign.begin()
        campaign.ask(campaign.operators.client.write_bytes("/f", bytes(300_000)))
        named = referenced_chunks(campaign.grid)
        assert named
        chunk = named[0].chunk
        there = replica_holders(campaign.grid)[chunk.id]
        damaged = min(there)
        self.assertTrue(campaign.grid.machine(damaged).rot(chunk, 0))
        long_ago = campaign.world.seconds - 2 * VERIFICATION_GRACE_SECONDS
        campaign.injector.damage.damaged_at[damaged, chunk.id] = long_ago
        other = next(one for one in campaign.grid.chunk_servers if one.name not in there)

        checker = SafePruningChecker(campaign.world, campaign.participants)
        checker._there = {chunk.id: there | {"chunk-that-was-drained"}}
        checker.probe()
        checker._there = {chunk.id: there | {other.name}}
        with self.assertRaisesRegex(InvariantViolation, f"pruned from .*{other.name}"):
            checker.probe()
        campaign.close()

    def test_corrupt_replica_on_dead_server(self) -> None:
        """A corrupt replica on a dead server does not forbid pruning the replicas that count."""
        campaign = Campaign(Scenario(faults=(), clients=0), 1)
        self.addCleanup(campaign.close)
        campaign.begin()
        grid, client = campaign.grid, campaign.operators.client
        campaign.ask(client.mkdir("/d"))
        campaign.ask(client.set_policy("/d", replication=4))
        campaign.ask(client.write_bytes("/d/f", bytes(100_000)))
        campaign.pass_time(PROBE_SECONDS)
        (chunk,) = [one.chunk for one in referenced_chunks(grid) if one.chunk.length == 100_000]
        dead = min(replica_holders(grid)[chunk.id])
        self.assertTrue(grid.machine(dead).rot(chunk, 0))
        long_ago = campaign.world.seconds - 2 * VERIFICATION_GRACE_SECONDS
        campaign.injector.damage.damaged_at[dead, chunk.id] = long_ago
        grid.machine(dead).pause()
        campaign.pass_time(3 * PROBE_SECONDS)
        self.assertEqual(len(replica_holders(grid)[chunk.id]), 5)

        campaign.ask(client.set_policy("/d", replication=3))
        campaign.pass_time(2 * PROBE_SECONDS)
        holders = replica_holders(grid)[chunk.id]
        self.assertEqual((len(holders), dead in holders), (4, True))


class TheLog(SynchronousTestCase):
    def judge(self, *written: AcknowledgedWrite) -> Deferred[None]:
        checker = LogOrderChecker(mock.Mock(), mock.Mock(written=written))
        return Deferred.fromCoroutine(checker.finish())

    def test_order(self) -> None:
        """Only concurrent changes may appear in the log in either order."""
        first, second = AcknowledgedWrite(0, 10, 7), AcknowledgedWrite(5, 15, 6)
        self.successResultOf(self.judge(first, second, AcknowledgedWrite(11, 12, 8)))
        self.failureResultOf(
            self.judge(first, second, AcknowledgedWrite(11, 12, 5)), InvariantViolation
        )
