"""Test that functional tests leave no processes running."""

from __future__ import annotations

import signal
import subprocess
import sys
from unittest import TestResult

from twisted.trial.unittest import SynchronousTestCase

from tests.functional.case import RealGrid


class Left(SynchronousTestCase):
    def process(self, *arguments: str) -> subprocess.Popen[bytes]:
        """Start a process that runs until it is killed."""
        program = "import signal; signal.pause()"
        process = subprocess.Popen([sys.executable, "-ISc", program, *arguments])
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process

    def test_nodes(self) -> None:
        """Nodes are killed even if `down` fails, but a process that reused a node's id is not."""
        begin, begun = self.process, []

        class Story(RealGrid):
            def runTest(self) -> None:
                run = self.home / "run"
                run.mkdir(parents=True)
                begun.extend([begin("--pidfile", str(run / "head-1.pid")), begin()])
                for name, process in zip(("head-1", "head-2"), begun, strict=True):
                    (run / f"{name}.pid").write_text(str(process.pid))

        result = TestResult()
        Story("runTest").run(result)
        ((_, why),) = result.failures
        self.assertIn("('down', ", why)
        node, other = begun
        self.assertEqual(node.wait(10), -signal.SIGKILL)
        self.assertIsNone(other.poll())
