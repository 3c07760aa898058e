"""Test TLS with writable executable memory forbidden, as by MemoryDenyWriteExecute or SELinux."""

from __future__ import annotations

import ctypes
import os
import subprocess
import sys
from pathlib import Path

from twisted.trial.unittest import SkipTest, SynchronousTestCase

PR_SET_MDWE, PR_MDWE_REFUSE_EXEC_GAIN = 65, 1
"""Constants from prctl(2), available since Linux 6.3."""

UNSUPPORTED = 77


def main(test: str) -> None:
    """Forbid writable executable memory, then run `test`."""
    if ctypes.CDLL(None).prctl(PR_SET_MDWE, PR_MDWE_REFUSE_EXEC_GAIN, 0, 0, 0):
        sys.exit(UNSUPPORTED)
    from twisted.scripts.trial import run

    sys.argv = ["trial", test]
    run()


class Protected(SynchronousTestCase):
    def test_handshake(self) -> None:
        """Both ends verify each other without writable executable memory."""
        tests = "tests.net.transport.test_handshake.AcceptedTests.test_identities"
        call = f"from tests.net.transport.test_memory import main; main({tests!r})"
        done = subprocess.run(
            [sys.executable, "-c", call],
            env={**os.environ, "PYTHONPATH": str(Path(__file__).parents[3])},
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
        if done.returncode == UNSUPPORTED:
            raise SkipTest("this kernel cannot forbid it")
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        self.assertIn("PASSED (successes=1)", done.stdout)
