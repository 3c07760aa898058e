"""Test recovery from a failed sync and a power loss on a real ext4 file system."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.functional import failing_disk


class FailedSync(SynchronousTestCase):
    timeout = 240

    def test_ext4(self) -> None:
        """The log and the small chunks match what was synced, after a restart and a power loss."""
        top = Path(self.mktemp()).resolve()
        top.mkdir()
        # Mounts end with the namespace, and loop devices with their mounts.
        command = ["unshare", "--mount", sys.executable, failing_disk.__file__, str(top)]
        environment = {**os.environ, "PYTHONPATH": str(Path(__file__).parents[2])}
        try:
            done = subprocess.run(command, capture_output=True, text=True, env=environment)
        except FileNotFoundError as error:
            raise SkipTest(str(error)) from None
        if done.returncode == failing_disk.NO_DEVICE or done.stderr.startswith("unshare:"):
            raise SkipTest(f"this needs root and loop devices: {done.stdout}{done.stderr}")
        self.assertEqual(done.returncode, 0, done.stderr)
