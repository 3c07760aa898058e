"""Tests for :mod:`filegrid.formats`."""

from __future__ import annotations

from importlib import import_module
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from filegrid.formats import FORMATS, STATE, STATE_OF_FIRST_LEVEL
from filegrid.levels import RELEASES

DOCS = Path(__file__).parents[1] / "docs" / "formats.md"


class Registry(SynchronousTestCase):
    def test_documented(self) -> None:
        """The manual lists each format with its module, its versions and their releases."""
        text = DOCS.read_text()
        for one in FORMATS:
            import_module(one.defined_in)
            file = one.defined_in.replace(".", "/") + ".py"
            versions = "; ".join(
                f"{number}: {name}"
                for number, name in one.releases.items()
                if one is not STATE or number <= STATE_OF_FIRST_LEVEL
            )
            self.assertIn(f"| {one.what} | `{file}` | {versions} |", text)

    def test_levels(self) -> None:
        """The manual lists each feature level with its schema version and release."""
        for level, release in RELEASES.items():
            state = STATE_OF_FIRST_LEVEL + level - 1
            self.assertRegex(DOCS.read_text(), rf"\n\| {level:d} \| {state} \|.*\| {release}\b")
