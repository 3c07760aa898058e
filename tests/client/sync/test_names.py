"""Tests for converting file names between the local file system and the grid."""

from __future__ import annotations

import os

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.sync.names import MARK, grid_name, local_name

PIECES = [b"a", b"FE", b"F", b"8", "é".encode(), MARK.encode(), MARK.encode()[:2], b"\xfe", b"\x9b"]


class Names(SynchronousTestCase):
    def test_escaped(self) -> None:
        """Only invalid UTF-8, and text that looks like an escape sequence, is escaped."""
        for local, name in (
            (b"plain", "plain"),
            ("é\n ".encode(), "é\n "),
            (b"caf\xe9", f"caf{MARK}E9"),
            (f"{MARK}quoted{MARK}".encode(), f"{MARK}quoted{MARK}"),
            (f"{MARK}E9".encode(), f"{MARK}E2{MARK}80{MARK}9BE9"),
        ):
            self.assertEqual(grid_name(os.fsdecode(local)), name)
            self.assertEqual(os.fsencode(local_name(name)), local)

    @given(st.lists(st.sampled_from(PIECES)).map(b"".join))
    def test_local_name_round_trip(self, local: bytes) -> None:
        """Every local name converts to valid UTF-8 and back without change."""
        name = grid_name(os.fsdecode(local))
        name.encode()
        self.assertEqual(os.fsencode(local_name(name)), local)

    @given(st.text(f"a8BCFE9é{MARK}"))
    def test_grid_name_round_trip(self, name: str) -> None:
        """Every grid name converts to a local name and back, so no two names collide."""
        self.assertEqual(grid_name(local_name(name)), name)
