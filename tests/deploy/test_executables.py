"""Tests that generated units and scripts refer to executables by stable paths."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from unittest.mock import patch

from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from filegrid.cli.app import cli
from filegrid.deploy.executables import twistd
from filegrid.deploy.samples import unit

FILE = "/usr/local/bin/filegrid"


class OneFile(SynchronousTestCase):
    def test_environment(self) -> None:
        """In a Python environment, twistd is the script next to the interpreter."""
        self.assertEqual(twistd(), [str(Path(sys.executable).with_name("twistd"))])

    def test_one_file(self) -> None:
        """The stand-alone executable is referred to by its own path, not by its temporary unpack
        folder.
        """
        with (
            patch.object(sys, "frozen", True, create=True),  # as PyInstaller sets it
            patch.dict(os.environ, FILEGRID_FILE=FILE),
        ):
            text = unit(Path("/srv/chunk.toml"), "ada")
            self.assertIn(f"ExecStart={FILE} twistd -n ", text)
            self.assertIn(
                f"{FILE} complete ", CliRunner().invoke(cli, ["completion", "bash"]).output
            )


class Quoting(SynchronousTestCase):
    """Escaping of paths in a generated systemd unit."""

    def settings(self, folder: str) -> dict[str, str]:
        lines = unit(Path(folder, "head.toml"), "ada").split("\n")
        return dict(line.split("=", 1) for line in lines if "=" in line)

    def test_special_characters(self) -> None:
        with patch.object(sys, "executable", "/my tools/100%/python"):
            found = self.settings('/srv/a "b" $HOME %h\\c/User=filegrid')
        self.assertEqual(
            found["ExecStart"],
            '"/my tools/100%%/twistd" -n --pidfile= %p --config'
            r' "/srv/a \x22b\x22 $$HOME %%h\x5cc/User=filegrid/head.toml"',
        )
        self.assertEqual(found["WorkingDirectory"], '/srv/a "b" $HOME %%h\\c/User=filegrid')

    def test_no_new_directive(self) -> None:
        for folder in ("/srv/x\nExecStartPre=/bin/false", "/srv/x\\", "/srv/x "):
            found = self.settings(folder)
            self.assertEqual(found.keys(), self.settings("/srv").keys())
            self.assertEqual(found["WorkingDirectory"], "/")
