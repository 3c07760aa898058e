"""The help pages, and the aliases that they document."""

from __future__ import annotations

import click
from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from filegrid.cli.app import SECTIONS, cli
from filegrid.cli.commands.simulate import FAULT_ALIASES, fault_names


class Help(SynchronousTestCase):
    def setUp(self):
        self.ctx = click.Context(cli)
        self.names = cli.list_commands(self.ctx)

    def test_every_command_is_in_one_section(self):
        self.assertEqual(sorted(" ".join(SECTIONS.values()).split()), self.names)

    def test_no_summary_is_truncated(self):
        """Neither the main page nor that of a group cuts a summary short in 80 columns."""
        groups = [
            [one] for one in self.names if hasattr(cli.get_command(self.ctx, one), "commands")
        ]
        for words in ([], *groups):
            result = CliRunner().invoke(cli, [*words, "--help"], terminal_width=78)
            self.assertEqual(result.exit_code, 0)
            self.assertNotRegex(result.output, r"[a-z,;]\.\.\.\n")

    def test_fault_aliases(self):
        """Every alias selects a fault that the simulator has."""
        chosen = fault_names(self.ctx, None, ",".join(FAULT_ALIASES))
        self.assertEqual(chosen, tuple(FAULT_ALIASES.values()))
