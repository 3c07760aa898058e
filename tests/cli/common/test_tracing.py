"""Tests for `--trace`, which shows where a command spent its time."""

from __future__ import annotations

from tests.cli.commands.test_files import CommandCase


class Tracing(CommandCase):
    def test_told(self) -> None:
        """``--trace`` works before or after the command name, and writes its timings only to
        standard error.
        """
        for arguments in (("--trace", "mkdir", "/a"), ("mkdir", "/b", "--trace")):
            code, out, err = self.result(*arguments)
            self.assertEqual((code, out), (0, b""))
            self.assertRegex(err, r"^\d\.\d ms  request [0-9a-f]{16}\n")
            self.assertRegex(err, r"(?m)^  \d\.\d ms  head-1 make_folder$")
            self.assertRegex(err, r"(?m)^      \d\.\d ms  majority$")
