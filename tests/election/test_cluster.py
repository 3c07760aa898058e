"""Seeded fault-injection tests of whole election clusters, and of the invariant checks
themselves.
"""

from __future__ import annotations

from dataclasses import replace

from twisted.trial.unittest import SynchronousTestCase

from filegrid.election.bully import Bully
from filegrid.election.events import Claim, Suspect
from filegrid.election.messages import Rank
from filegrid.election.table import State
from tests.election import mutants
from tests.election.cluster import CALM, LEASE_SECONDS, Cluster, Node, newest_membership
from tests.election.faults import ELECTED_WITHIN_SECONDS, endure
from tests.election.invariants import Broken

STORMS = 100
MAX_STORMS = 400
"""Enough runs to detect each planted bug several times."""


class FaultInjectionTests(SynchronousTestCase):
    """Runs with lost, delayed and duplicated messages, partitions, pauses, crashes, wiped disks,
    verdicts and clock drift.
    """

    def endure(self, size: int) -> None:
        clusters = [endure(seed, size) for seed in range(STORMS)]
        self.assertGreater(sum(c.promises.elections for c in clusters), 3 * STORMS)
        self.assertGreater(max(c.promises.commits_longest for c in clusters), 40)

    def test_three(self) -> None:
        """Three members keep every invariant, and elect the highest-ranked member once the faults
        end.
        """
        self.endure(3)

    def test_five(self) -> None:
        """Five members keep every invariant, and elect the highest-ranked member once the faults
        end.
        """
        self.endure(5)


class MutantTests(SynchronousTestCase):
    """Every safety rule is necessary: without it, some run violates an invariant."""

    def assert_breaks(self, mutant: type[Bully], promise: str, first_seed: int = 0) -> None:
        """Assert that `mutant` violates the invariant whose message contains `promise`.

        :param first_seed: a seed known to show the violation at once, until the simulation changes.
        """
        for seed in range(first_seed, first_seed + MAX_STORMS):
            try:
                endure(seed, 3 if seed % 2 else 5, mutant)
            except Broken as broken:
                if promise in str(broken):
                    return
            except AssertionError:
                continue  # the state machine's own assertion caught it
        self.fail(f"no storm breaks {mutant.__name__}")

    def test_votes_before_storing(self) -> None:
        """A vote sent before it is stored is detected, since a crash could undo it."""
        self.assert_breaks(mutants.VotesBeforeStoring, "is said before it is stored")

    def test_ignores_logs(self) -> None:
        """Voting for a candidate with an incomplete log loses committed entries."""
        self.assert_breaks(mutants.IgnoresLogs, "lacks what epoch", 71)

    def test_counts_from_receipt(self) -> None:
        """Counting a lease from the receipt of a grant lets two leaders serve at once (R5)."""
        self.assert_breaks(mutants.CountsFromReceipt, "two serve at once", 51)

    def test_counts_its_own_lease(self) -> None:
        """Assuming a longer lease than the followers granted lets two leaders serve at once
        (R5).
        """
        self.assert_breaks(mutants.CountsItsOwnLease, "two serve at once", 55)

    def test_votes_against_grants(self) -> None:
        """Voting while a granted lease is valid elects a second leader (R5)."""
        self.assert_breaks(mutants.VotesAgainstGrants, "two serve at once", 54)

    def test_votes_after_start(self) -> None:
        """Voting right after a restart, when earlier grants are forgotten, elects a second leader
        (R5).
        """
        self.assert_breaks(mutants.VotesAfterStart, "two serve at once")

    def test_trusts_clocks(self) -> None:
        """Abstaining with no allowance for clock drift elects a second leader (R5)."""
        self.assert_breaks(mutants.TrustsClocks, "two serve at once", 124)

    def test_counts_halves(self) -> None:
        """A quorum smaller than a majority elects two leaders in one epoch."""
        self.assert_breaks(mutants.CountsHalves, "two are elected")

    def test_serves_without_lease(self) -> None:
        """A leader that ignores its lease serves at the same time as its successor (R5)."""
        self.assert_breaks(mutants.ServesWithoutLease, "two serve at once")


class SingleFaultTests(SynchronousTestCase):
    """Single faults in an otherwise healthy cluster."""

    def cluster(self, size: int = 3) -> tuple[Cluster, Node]:
        """Return a cluster that has elected a leader, and that leader."""
        cluster = Cluster(5, size)
        cluster.conditions = replace(CALM, busy=0.0)
        cluster.run(8 * LEASE_SECONDS)
        leader = cluster.serving()
        assert leader is not None
        return cluster, leader

    def others(self, cluster: Cluster, leader: Node) -> list[Node]:
        """Return the nodes other than `leader`, lowest rank first."""
        nodes = [node for node in cluster.nodes if node is not leader]
        return sorted(nodes, key=lambda n: Rank(n.bully.log, n.priority, n.member.name))

    def cut(self, cluster: Cluster, node: Node, *, hears: bool) -> None:
        for other in cluster.nodes:
            here, there = node.member.name, other.member.name
            cluster.cut |= {(here, there)} if hears else {(here, there), (there, here)}

    def test_cut_off(self) -> None:
        """A partitioned member raises no epoch, not even its own, and rejoins its leader afterward
        (R6).
        """
        cluster, leader = self.cluster()
        epoch = leader.bully.epoch
        cut_off = self.others(cluster, leader)[1]
        self.cut(cluster, cut_off, hears=False)
        cluster.run(20 * LEASE_SECONDS)
        self.assertEqual(cut_off.bully.epoch, epoch)
        cluster.cut.clear()
        cluster.run(2 * LEASE_SECONDS)
        self.assertIs(cluster.serving(), leader)
        self.assertEqual(cut_off.bully.leader, leader.member)
        self.assertEqual({node.bully.epoch for node in cluster.nodes}, {epoch})

    def test_highest_is_not_heard(self) -> None:
        """A highest-ranked member that can receive but not send does not block the election
        (R6).
        """
        cluster, leader = self.cluster(5)
        highest = self.others(cluster, leader)[-1]
        self.cut(cluster, highest, hears=True)
        leader.crash()
        self.assertTrue(cluster.run(ELECTED_WITHIN_SECONDS, lambda: bool(cluster.serving())))
        self.assertIsNot(cluster.serving(), highest)

    def test_shorter_lease(self) -> None:
        """Members restarted with a shorter lease elect no leader until the longer lease that they
        granted earlier has expired (R5).
        """
        cluster, leader = self.cluster()
        self.cut(cluster, leader, hears=False)
        for node in self.others(cluster, leader):
            node.crash()
            node.timing = replace(node.timing, lease_seconds=LEASE_SECONDS / 4)
            node.start()
        self.assertTrue(cluster.run(LEASE_SECONDS, lambda: cluster.serving() is None))
        self.assertTrue(cluster.run(ELECTED_WITHIN_SECONDS, lambda: bool(cluster.serving())))
        self.assertIsNot(cluster.serving(), leader)

    def test_no_majority(self) -> None:
        """With two of three members down, no leader serves and no epoch rises. A leader is elected
        when one returns.
        """
        cluster, leader = self.cluster()
        left, other = self.others(cluster, leader)
        epoch = leader.bully.epoch
        leader.crash()
        other.crash()
        cluster.run(20 * LEASE_SECONDS)
        self.assertIsNone(cluster.serving())
        self.assertEqual(left.bully.epoch, epoch)
        other.start()
        self.assertTrue(cluster.run(ELECTED_WITHIN_SECONDS, lambda: bool(cluster.serving())))

    def test_verdict(self) -> None:
        """A leader that receives a verdict against itself is replaced at once."""
        cluster, leader = self.cluster()
        for node in cluster.nodes:
            node.handle(Suspect(leader.member, leader.bully.epoch))
        self.assertIsNone(cluster.serving())
        self.assertTrue(cluster.run(LEASE_SECONDS, lambda: bool(cluster.serving())))
        self.assertIsNot(cluster.serving(), leader)

    def test_verdict_not_heard(self) -> None:
        """If the leader misses the verdict, the others hold an election when its lease expires."""
        cluster, leader = self.cluster()
        for node in self.others(cluster, leader):
            node.handle(Suspect(leader.member, leader.bully.epoch))
        cluster.run(ELECTED_WITHIN_SECONDS)
        found = cluster.serving()
        assert found is not None
        self.assertGreater(found.bully.epoch, 1)

    def test_preferred(self) -> None:
        """A preferred member that requests leadership gets it with a gap of under a third of a
        lease.
        """
        cluster, leader = self.cluster()
        preferred = self.others(cluster, leader)[0]
        preferred.crash()
        preferred.priority = 9
        preferred.start()
        cluster.run(4 * LEASE_SECONDS)
        self.assertIs(cluster.serving(), leader)
        preferred.handle(Claim())
        self.assertTrue(cluster.run(1.0, lambda: cluster.serving() is None))
        self.assertTrue(cluster.run(LEASE_SECONDS / 3, lambda: bool(cluster.serving())))
        self.assertIs(cluster.serving(), preferred)

    def test_leader_lost_before_new_voter_knows(self) -> None:
        """A member that became a voter just before the leader was lost votes even though it never
        received that entry.
        """
        cluster, leader = self.cluster()
        wiped, other = self.others(cluster, leader)
        wiped.wipe()
        wiped.start()

        def has_vote() -> bool:
            return wiped.member in newest_membership(leader.log).voters

        self.assertTrue(cluster.run(8 * LEASE_SECONDS, has_vote))
        self.cut(cluster, leader, hears=True)
        cluster.cut.discard((leader.member.name, other.member.name))
        self.assertTrue(
            cluster.run(1.0, lambda: newest_membership(other.log) == newest_membership(leader.log))
        )
        leader.crash()
        self.assertIs(wiped.bully.state, State.PASSIVE)
        self.assertTrue(cluster.run(ELECTED_WITHIN_SECONDS, lambda: bool(cluster.serving())))
        self.assertIs(cluster.serving(), other)

    def test_handover_fails(self) -> None:
        """If the target of a handover is down, the remaining members elect a leader."""
        cluster, leader = self.cluster()
        target = self.others(cluster, leader)[1]
        leader.later(0, lambda: leader.hand_over(target.member))
        target.crash()
        cluster.run(0.01)
        self.assertIsNone(cluster.serving())
        self.assertTrue(cluster.run(ELECTED_WITHIN_SECONDS, lambda: bool(cluster.serving())))
