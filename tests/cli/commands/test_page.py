"""Tests for how `filegrid page` opens a browser."""

from __future__ import annotations

import os
from pathlib import Path
from urllib.request import url2pathname

from twisted.trial.unittest import SynchronousTestCase

from filegrid.cli.commands.page import redirect_file


class Opening(SynchronousTestCase):
    def test_login_token_stays_private(self) -> None:
        """The login secret is passed in a file that only its owner can read, not in the browser's
        arguments.
        """
        home = Path(self.mktemp())
        home.mkdir()
        self.patch(os, "environ", {**os.environ, "HOME": str(home.resolve())})
        with redirect_file("http://127.0.0.1:8000/#enter/secret") as way:
            self.assertNotIn("secret", way)
            file = Path(url2pathname(way.removeprefix("file://")))
            self.assertIn("url=http://127.0.0.1:8000/#enter/secret", file.read_text())
            self.assertEqual(file.stat().st_mode & 0o777, 0o600)
        self.assertEqual(list(home.iterdir()), [])
