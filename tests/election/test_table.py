"""Tests for the election's transition table and the diagram generated from it."""

from __future__ import annotations

import ast
from pathlib import Path
from typing import get_args

from twisted.trial.unittest import SynchronousTestCase

import filegrid
from filegrid.election.bully import Bully
from filegrid.election.diagram import BEGIN, END, section
from filegrid.election.events import Input
from filegrid.election.table import TABLE, State

PACKAGE = Path(filegrid.__file__).parent


class TableTests(SynchronousTestCase):
    """The table of transitions for every state and input."""

    def test_complete(self) -> None:
        """The table has exactly one row for each state and input."""
        every = {(state, kind) for state in State for kind in get_args(Input)}
        self.assertEqual(set(TABLE), every)

    def test_actions(self) -> None:
        """Each action is a method of the state machine, and a row without an action changes no
        state.
        """
        for row in TABLE.values():
            if row.action is None:
                self.assertEqual(row.leads_to, ())
            else:
                self.assertTrue(callable(getattr(Bully, f"_{row.action}")))

    def test_documented(self) -> None:
        """The diagram in the manual is current. Regenerate it with `python -m
        filegrid.election.diagram`.
        """
        text = (PACKAGE.parent / "docs" / "election.md").read_text()
        drawn = text[text.index(BEGIN) : text.index(END) + len(END)]
        self.assertEqual(drawn, section())

    def test_pure(self) -> None:
        """The election package does not import Twisted, a clock, file access or global
        randomness.
        """
        allowed = {"__future__", "collections", "dataclasses", "enum", "filegrid", "math", "typing"}
        for path in (PACKAGE / "election").glob("*.py"):
            for node in ast.walk(ast.parse(path.read_text())):
                names = [a.name for a in node.names] if isinstance(node, ast.Import) else []
                if isinstance(node, ast.ImportFrom):
                    names = [node.module or ""]
                    if node.module == "random":
                        self.assertEqual([a.name for a in node.names], ["Random"])
                        continue
                for name in names:
                    self.assertIn(name.partition(".")[0], allowed, path)
