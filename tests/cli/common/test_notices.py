"""Tests for the notices about an unresponsive grid and an expiring certificate."""

from __future__ import annotations

import time
from datetime import datetime, timezone
from types import SimpleNamespace
from typing import Any

from filegrid.cli.common import notices
from tests.grid.case import GridCase


class WaitingTests(GridCase):
    heads = 3
    chunk_servers = 3

    def setUp(self) -> None:
        super().setUp()
        self.said: list[str] = []
        self.patch(notices, "note", self.said.append)

    def test_well(self) -> None:
        """No notice is printed if the grid responds."""
        self.run_(notices.explain_wait(self.client))
        self.assertEqual(self.said, [])

    def test_stopped(self) -> None:
        """If no head is reachable, the notice lists the heads and their errors."""
        self.grid.advance(5)
        for head in self.grid.heads:
            head.kill()
        self.run_(notices.explain_wait(self.client))
        (line,) = self.said
        self.assertIn("filegrid: no head can be reached (head-1:7000: ", line)
        self.assertIn("waiting up to 30 s", line)
        for head in self.grid.heads:
            self.grid.wait(head.start())
        self.grid.advance(5)

    def test_no_leader(self) -> None:
        """If only one of three heads runs, the notice says that there is no leader."""
        self.grid.advance(5)
        for head in self.grid.heads[1:]:
            head.kill()
        self.grid.advance(5)
        self.run_(notices.explain_wait(self.client))
        (line,) = self.said
        self.assertIn("filegrid: no leader has been elected yet", line)
        for head in self.grid.heads[1:]:
            self.grid.wait(head.start())
        self.grid.advance(5)

    def test_certificate(self) -> None:
        """A certificate that expires within a week produces a warning."""
        for days, count in ((30, 0), (1, 1)):
            ends = datetime.fromtimestamp(time.time() + days * 86400, timezone.utc)
            client = SimpleNamespace(certificate_expires_at=ends)
            grid: Any = SimpleNamespace(client=client, runner=SimpleNamespace(post=lambda _: None))
            notices.start_notices(grid)
            self.assertEqual(len(self.said), count, self.said)
        self.assertIn(f"your certificate expires on {ends:%Y-%m-%d}", self.said[0])
