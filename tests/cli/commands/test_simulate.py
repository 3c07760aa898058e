"""Tests for `filegrid simulate`."""

from __future__ import annotations

import json
import multiprocessing
import shlex
import time

from click.testing import CliRunner, Result
from twisted.logger import globalLogPublisher
from twisted.trial.unittest import SynchronousTestCase

from filegrid.chunk.inventory import Inventory
from filegrid.cli.app import cli
from filegrid.cli.commands import simulate
from filegrid.simulation import campaign, world
from filegrid.simulation.faults.scenario import Scenario


class Simulate(SynchronousTestCase):
    def setUp(self):
        # A forked run must not log into the pipe between this trial worker and its manager.
        self.patch(globalLogPublisher, "_observers", [])

    def simulate(self, *arguments: str) -> Result:
        return CliRunner().invoke(cli, ["simulate", *arguments])

    def test_success(self) -> None:
        """A successful run prints one line per seed and exits with 0."""
        done = self.simulate("--seeds", "1-2", "--minutes", "0.05", "--jobs", "1")
        self.assertEqual(done.exit_code, 0, done.output)
        self.assertIn("seed 1: ok", done.output)
        self.assertIn("seed 2: ok", done.output)

    def test_violation(self) -> None:
        """A failing run prints the violated invariant, its seed and a command that reproduces
        it.
        """

        def forgetful(inventory: Inventory, *chunks: object) -> None:
            """Planted bug: the chunk server never reports its chunks."""

        self.patch(Inventory, "add", forgetful)
        arguments = ("--seed", "3", "--minutes", "0.05", "--jobs", "1", "--faults", "kill-chunk")
        few = ("--faults", "kill-chunk", "--only", "")  # it fails even with no fault
        done = self.simulate(*arguments)
        self.assertEqual(done.exit_code, 1, done.output)
        self.assertIn("invariant violated: ", done.output)
        again = done.output.splitlines()[-1].removeprefix("repeat it with: ")
        self.assertEqual(shlex.split(again), ["filegrid", "simulate", *arguments[:4], *few])
        document = json.loads(self.simulate(*arguments, "--no-shrink", "--json").output)
        self.assertFalse(document["ok"])
        self.assertEqual(document["runs"][0]["seed"], 3)
        self.assertTrue(document["runs"][0]["promise"])

    def test_shrinking_is_bounded(self) -> None:
        """The time limit stops an attempt midway, and the best result so far is printed."""

        def run(scenario, seed):
            if scenario.strikes is not None and len(scenario.strikes) < 3:
                time.sleep(60)
            return campaign.Result(
                seed=seed, promise="a promise", detail="", told=[], operations=0, unknown=0,
                refused=0, strikes={}, longest_pause_seconds=0, simulated_seconds=0, digest="",
            )  # fmt: skip

        self.patch(simulate, "run", run)
        done = self.simulate("--seed", "3", "--only", "1,2,3,4,5,6", "--shrink-seconds", "2")
        self.assertEqual(done.exit_code, 1, done.output)
        self.assertIn("trying 3 of 6", done.output)
        self.assertEqual(done.output.split()[-4:], ["--seed", "3", "--only", "4,5,6"])
        self.assertEqual(multiprocessing.active_children(), [])

    def test_attempts_are_independent(self) -> None:
        """An attempt does not see the simulated databases of the attempt before it."""
        self.patch(Inventory, "add", lambda inventory, *chunks: None)
        self.patch(world, "RECOVERY_SECONDS", 10.0)
        scenario = Scenario(seconds=1.0, faults=())
        expected = simulate.run(scenario, 3).promise
        self.assertTrue(expected)
        for _ in range(2):
            self.assertEqual(simulate.violated_invariant(scenario, 3, 60), expected)

    def test_varied(self) -> None:
        """``--vary`` derives the grid's size from the seed, prints it, and is kept in the
        reproducing command.
        """
        self.patch(Inventory, "add", lambda inventory, *chunks: None)
        self.patch(world, "RECOVERY_SECONDS", 10.0)  # the grid never recovers
        arguments = ("--seed", "3", "--minutes", "0.05", "--vary", "--no-shrink")
        done = self.simulate(*arguments, "--jobs", "1")
        self.assertEqual(done.exit_code, 1, done.output)
        self.assertRegex(done.output, r"seed 3 of \d\+\d heads, \d servers")
        again = done.output.splitlines()[-1].removeprefix("repeat it with: ")
        self.assertEqual(shlex.split(again), ["filegrid", "simulate", *arguments[:-1]])

    def test_usage(self) -> None:
        """Invalid seeds, faults and flag combinations are usage errors with a specific message."""
        for arguments, told in (
            (("--seeds", "9-3"), "9-3 is empty"),
            (("--seeds", "x"), "neither a number nor a range"),
            (("--faults", "earthquake"), "kill-head"),
            (("--only", "1,b"), "not a comma-separated list of numbers"),
            (
                ("--vary", "--chunk-servers", "4"),
                "--vary and --chunk-servers cannot be used together",
            ),
        ):
            done = self.simulate(*arguments)
            self.assertEqual(done.exit_code, 2)
            self.assertIn(told, done.output)
