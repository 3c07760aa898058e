"""`--trace` answers why a command took so long."""

from __future__ import annotations

from tests.cli.commands.test_files import CommandCase


class Tracing(CommandCase):
    def test_told(self) -> None:
        """Before or behind the command's name, it says on standard error what took how long, and
        what was asked for stays as it is."""
        for arguments in (("--trace", "mkdir", "/a"), ("mkdir", "/b", "--trace")):
            code, out, err = self.result(*arguments)
            self.assertEqual((code, out), (0, b""))
            self.assertRegex(err, r"^\d\.\d ms  request [0-9a-f]{16}\n")
            self.assertRegex(err, r"(?m)^  \d\.\d ms  head-1 make_folder$")
            self.assertRegex(err, r"(?m)^      \d\.\d ms  majority$")
