"""How `filegrid page` brings a browser to the page."""

from __future__ import annotations

import os
from pathlib import Path
from urllib.request import url2pathname

from twisted.trial.unittest import SynchronousTestCase

from filegrid.cli.commands.page import redirect_file


class Opening(SynchronousTestCase):
    def test_nobody_else(self) -> None:
        """What lets its owner in is in no program's arguments, but in a file that is his alone."""
        home = Path(self.mktemp())
        home.mkdir()
        self.patch(os, "environ", {**os.environ, "HOME": str(home.resolve())})
        with redirect_file("http://127.0.0.1:8000/#enter/secret") as way:
            self.assertNotIn("secret", way)
            file = Path(url2pathname(way.removeprefix("file://")))
            self.assertIn("url=http://127.0.0.1:8000/#enter/secret", file.read_text())
            self.assertEqual(file.stat().st_mode & 0o777, 0o600)
        self.assertEqual(list(home.iterdir()), [])
