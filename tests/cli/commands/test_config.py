"""Tests for `filegrid config`, which prints sample configurations without a source checkout."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

from tests.cli.test_main import RunTest

TAP = Path(__file__).parents[3] / "tap"


class SampleTests(RunTest):
    def test_settings(self) -> None:
        """Every sample configuration can be printed, and an unknown name is a usage error."""
        for path in TAP.glob("*.toml"):
            self.assertEqual(self.result("config", path.stem), (0, path.read_text(), ""))
        self.assertEqual(self.result("config", "nonsense")[0], 2)

    def test_unit(self) -> None:
        """The systemd unit starts this environment's twistd and passes ``systemd-analyze
        verify``.
        """
        code, unit, _ = self.result("config", "systemd")
        self.assertEqual(code, 0)
        self.assertIn(f"ExecStart={Path(sys.executable).parent}/twistd -n ", unit)
        analyze = shutil.which("systemd-analyze")
        if analyze is not None:
            path = Path(self.mktemp())
            path.mkdir()
            path /= "filegrid-head.service"
            path.write_text(unit)
            done = subprocess.run(
                [analyze, "verify", str(path)], capture_output=True, text=True, timeout=60
            )
            self.assertEqual((done.returncode, done.stderr), (0, ""))
