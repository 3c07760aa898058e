"""Commands that are written down for later name what will be there then."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from unittest.mock import patch

from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from filegrid.cli.commands import cli
from filegrid.cli.program import twistd
from filegrid.cli.samples import unit

FILE = "/usr/local/bin/filegrid"


class OneFile(SynchronousTestCase):
    def test_environment(self) -> None:
        """In an environment of Python each program is a file."""
        self.assertEqual(twistd(), [str(Path(sys.executable).with_name("twistd"))])

    def test_one_file(self) -> None:
        """One file is all programs; where it unpacked itself is not named anywhere."""
        with (
            patch.object(sys, "frozen", True, create=True),  # as PyInstaller sets it
            patch.dict(os.environ, FILEGRID_FILE=FILE),
        ):
            text = unit(Path("/srv/chunk.toml"), "ada")
            self.assertIn(f"ExecStart={FILE} twistd -n ", text)
            self.assertIn(
                f"{FILE} complete ", CliRunner().invoke(cli, ["completion", "bash"]).output
            )
