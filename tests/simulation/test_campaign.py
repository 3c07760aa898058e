"""Tests of whole campaigns: runs are deterministic, and no seed violates an invariant."""

from __future__ import annotations

import gc
import os
import subprocess
import sys
import weakref
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from filegrid.simulation.campaign import Campaign
from filegrid.simulation.faults.scenario import (
    FAULTS,
    Scenario,
    ScheduledFault,
    fault_numbers,
    schedule_faults,
)

SHORT = Scenario(seconds=8.0, seconds_per_strike=2.0)
"""A short scenario with as many faults as a long one."""

SEEDS = 200
VARIED_FROM = 101
"""From this seed on, the grid's size is derived from the seed."""

SEEDS_PER_TEST = 10
"""Seeds are split into tests of this size, so that trial can run them in parallel."""

_DIGESTS = """
from filegrid.simulation.campaign import Campaign
from filegrid.simulation.faults.scenario import Scenario
print(*[Campaign(Scenario(seconds=15.0), seed).run().digest for seed in {seeds}])
"""


class Determinism(SynchronousTestCase):
    def test_across_processes(self) -> None:
        """Two runs of a seed are identical, regardless of earlier runs in the process and of
        PYTHONHASHSEED.
        """
        found = []
        for hash_seed, seeds in (("1", (6, 4)), ("2", (4, 6))):
            done = subprocess.run(
                [sys.executable, "-c", _DIGESTS.format(seeds=seeds)],
                env={**os.environ, "PYTHONHASHSEED": hash_seed},
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
                check=True,
            )
            found.append(sorted(done.stdout.split()))
        self.assertEqual(len(found[0]), 2)
        self.assertEqual(found[0], found[1])

    def test_other_seed(self) -> None:
        """Different seeds give different runs."""
        short = Scenario(seconds=1.0)
        self.assertNotEqual(Campaign(short, 1).run().digest, Campaign(short, 2).run().digest)


class Cleanup(SynchronousTestCase):
    def test_no_memory_leak(self) -> None:
        """A finished campaign is garbage-collected, including the nodes that were killed during
        it.
        """
        scenario = Scenario(
            seconds=4.0, seconds_per_strike=0.5, faults=("kill-head", "crash-chunk")
        )
        campaign = Campaign(scenario, 1)
        disks = [weakref.ref(machine.disk) for machine in campaign.grid.machines]
        self.assertTrue(campaign.run().ok)
        self.assertGreater(campaign.injector.applied.total(), 0)
        del campaign
        gc.collect()
        self.assertEqual([disk for disk in disks if disk() is not None], [])


class FaultSchedules(SynchronousTestCase):
    def test_subset_of_faults(self) -> None:
        """Omitting some faults does not change the remaining ones."""
        scenario = Scenario(seconds=600)
        every = schedule_faults(scenario, 3)
        self.assertGreater(len(every), 20)
        self.assertEqual({one.kind for one in every} - set(FAULTS), set())
        some = frozenset(fault_numbers(scenario, 3)[::3])
        few = schedule_faults(Scenario(seconds=600, strikes=some), 3)
        self.assertEqual(few, [one for one in every if one.number in some])

    def test_every_kind_of_fault(self) -> None:
        """Every kind of fault can be injected, and the grid recovers from all of them together."""
        campaign = Campaign(Scenario(faults=()), 9)
        campaign.begin()
        self.addCleanup(campaign.close)
        campaign.pass_time(10)
        for number, kind in enumerate(FAULTS):
            for turn in range(8):
                if not campaign.injector.applied[kind]:
                    whom = (number + turn) % 5 / 5
                    campaign.injector.inject(
                        ScheduledFault(
                            number=number, at=0, kind=kind, whom=whom, seconds=0.5, amount=0.4
                        )
                    )
                    campaign.pass_time(1 + turn * turn)
        self.assertEqual(set(FAULTS) - set(campaign.injector.applied), set())
        campaign.finish()


class OldDisks(SynchronousTestCase):
    """Tests for heads whose disks are rolled back.

    Other heads detect the rollback from what they have seen, as long as they keep running. Until
    then, the simulator injects no head faults beyond what the guarantees cover.
    """

    def go_back(self, *heads: float, **different: Any) -> Campaign:
        """Try to roll back several heads' disks at once. Each value, from 0.5 to 1, selects a head
        by position.
        """
        campaign = Campaign(Scenario(faults=(), **different), 1)
        campaign.begin()
        self.addCleanup(campaign.close)
        for actor in campaign.actors:
            actor.stopping = True  # a rollback needs a fully committed log
        campaign.pass_time(3)
        for whom in heads:
            campaign.injector.inject(
                ScheduledFault(number=1, at=0, kind="old-head", whom=whom, seconds=3, amount=0)
            )
        self.assertEqual(campaign.injector.applied["old-head"], len(heads))
        campaign.ask(campaign.operators.client.write_bytes("/f", b"more"))
        went_back = campaign.injector.damage.outdated
        campaign.pass_time(4, lambda: bool(went_back))
        self.assertEqual(len(went_back), 1)
        return campaign

    def test_upgrade_before_detection(self) -> None:
        """The grid recovers even though the final upgrade restarts all heads at once, erasing what
        they had seen.
        """
        self.go_back(0.9, is_first_release=True).finish()

    def test_one_at_a_time(self) -> None:
        """Only one head is rolled back at a time, because more are outside the guarantee (R3)."""
        self.go_back(0.7, 0.9)


class Seeds(SynchronousTestCase):
    """Under random faults, the grid keeps its invariants and recovers."""


def _seeds(first: int) -> Callable[[Seeds], None]:
    def test(self: Seeds) -> None:
        scenario = replace(SHORT, varied=first >= VARIED_FROM)
        for seed in range(first, first + SEEDS_PER_TEST):
            result = Campaign(scenario, seed).run()
            told = "\n".join([f"seed {seed}", *result.told, result.promise, result.detail])
            self.assertTrue(result.ok, told)

    return test


BEFORE = FAULTS[: FAULTS.index("fill-heads")]


class Regressions(SynchronousTestCase):
    """Regression runs: seeds that once violated an invariant. Later code changes may have altered
    these runs.
    """

    # Adding newer kinds of fault would change the whole fault schedule.
    scenario = Scenario(
        seconds=15.0, seconds_per_strike=2.0, faults=FAULTS[: FAULTS.index("old-head")]
    )

    def run_seed(self, seed: int, **different: Any) -> None:
        result = Campaign(replace(self.scenario, **different), seed).run()
        self.assertTrue(result.ok, "\n".join([*result.told, result.promise, result.detail]))

    def test_leader_removed_as_it_was_elected(self) -> None:
        """Regression: a leader being removed handed over to a head that deferred to it, and was
        re-elected forever.
        """
        self.run_seed(20083)
        self.run_seed(30445)

    def test_leader_that_chunk_servers_do_not_know(self) -> None:
        """Regression: restarted chunk servers could not find a leader that was added after them."""
        self.run_seed(20208)

    def test_voter_unaware_of_its_vote(self) -> None:
        """Regression: a head that had not learned that it was a voter withheld a required vote."""
        self.run_seed(30527)

    def test_vote_of_head_being_removed(self) -> None:
        """Regression: a restarted head did not connect to a head being removed, whose vote was
        still required.
        """
        self.run_seed(92407)

    def test_damaged_replica_on_a_failing_disk(self) -> None:
        """Regression: a corrupt replica that could not be quarantined stayed until the server
        restarted.
        """
        self.run_seed(92788)

    def test_write_cancelled_on_a_hung_disk(self) -> None:
        """Regression: a chunk whose write was cancelled while the disk hung stayed "being written"
        forever.
        """
        self.run_seed(95127)

    def test_leader_that_outlived_a_verdict(self) -> None:
        """Regression: a head that had rejected a leader once did so for its whole term, and a
        client asked only that head because the previous one in its list was down.
        """
        self.run_seed(97946)

    def test_address_only_in_the_log(self) -> None:
        """Regression: a head whose database lost its last commits did not connect to a head added
        in them, whose vote was required to reapply them.
        """
        self.run_seed(5002, varied=True)

    def test_fence_under_the_mount_point(self) -> None:
        """Regression: a chunk server wrote its fence to the empty mount point of a lost disk."""
        self.run_seed(30143, varied=True, faults=BEFORE)

    def test_source_lost_as_a_copy_began(self) -> None:
        """Regression: a copy whose source vanished while the target disk was slow stayed "being
        written" forever.
        """
        faults = ("unmount-disk", "wear", "rot", "slow-head-disk", "slow-chunk-disk", "old-chunk")
        self.run_seed(33, varied=True, faults=(*faults, "kill-chunk"))

    def test_stalled_server_after_brief_disk_outage(self) -> None:
        """Regression: a brief disk outage failed the next small write, which then waited eight
        seconds for a stalled server.
        """
        self.run_seed(93221, faults=BEFORE)

    def test_disk_returns_as_head_fails(self) -> None:
        """Regression: a disk that returned while a head was requesting its report never fully
        recovered if that head then failed.
        """
        self.run_seed(160250, varied=True, faults=BEFORE)

    def test_snapshot_sent_twice(self) -> None:
        """Regression: a snapshot that the leader resent after a timeout was received concurrently
        with the first.
        """
        self.run_seed(180399, varied=True, faults=BEFORE)

    def test_disk_returns_during_copy(self) -> None:
        """Regression: a disk returned with a chunk that was being copied to another disk of the
        same server, which dropped the wrong copy and reported a chunk that it did not have.
        """
        self.run_seed(210383, varied=True, faults=BEFORE, seconds_per_strike=0.7)


for _first in range(1, SEEDS + 1, SEEDS_PER_TEST):
    setattr(Seeds, f"test_{_first:04}", _seeds(_first))
