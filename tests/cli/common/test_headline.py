"""The health summary at the top of `filegrid status`."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from filegrid.cli.common.headline import details, headline


def summary(condition, *, dead=0, servers=3, short=(), leader="head-1"):
    status = {
        "leader": leader,
        "condition": condition,
        "heads": [{"name": "head-1", "role": "leader"}],
        "health": [],
        "chunk_servers": [
            {"name": f"chunk-{number}", "state": "dead" if number <= dead else "live"}
            for number in range(1, servers + 1)
        ],
        "chunks": {"short": [{"chunks": chunks, "replicas": left} for chunks, left in short]},
    }
    return [headline(status), *details(status)]


class Headline(SynchronousTestCase):
    def test_operator_must_act(self):
        """If no live server can take another replica, the summary says what to do."""
        self.assertEqual(
            summary("yellow", dead=1, short=[(18, 2)]),
            [
                "chunk-1 is down. No data is lost.",
                "18 chunks have only 2 replicas.",
                "Start chunk-1 or add a server so that the missing replicas can be restored.",
            ],
        )

    def test_grid_repairs_itself(self):
        """With a spare server, no action is requested."""
        self.assertEqual(
            summary("yellow", dead=2, servers=5, short=[(1, 1)]),
            ["chunk-1 and chunk-2 are down. No data is lost.", "1 chunk has only 1 replica."],
        )

    def test_unreadable_data(self):
        """A red grid never claims that no data is lost."""
        self.assertEqual(
            summary("red", dead=4, servers=5, short=[(2, 0)]),
            ["4 nodes are down. Some files cannot be read.", "2 chunks have no replica."],
        )

    def test_no_claim_without_evidence(self):
        """Only a green grid with a leader is called healthy."""
        self.assertEqual(summary("green"), ["The grid is healthy."])
        self.assertIn("not known", summary("unknown")[0])
        self.assertIn("no leader", summary("red", leader=None)[0])
