"""Tests for `filegrid policy` and `filegrid quota`."""

from __future__ import annotations

from filegrid.model import Role
from tests.cli.commands.test_files import CommandCase


class PolicyCommands(CommandCase):
    role = Role.OPERATOR

    def test_policy(self) -> None:
        """A policy can be set, listed and unset, one value at a time or entirely."""
        self.do("mkdir", "/logs")
        self.do("policy", "set", "/logs", "--replication", 2, "--trash-seconds", 0)
        self.do("policy", "set", "/logs", "--spread", "host")
        (one,) = self.json("policy", "ls")
        self.assertEqual(
            one, {"path": "/logs", "replication": 2, "spread": "host", "trash_seconds": 0}
        )
        self.assertIn("/logs", self.do("policy", "ls"))
        self.do("policy", "unset", "/logs", "--replication")
        self.assertIsNone(self.json("policy", "ls")[0]["replication"])
        self.do("policy", "unset", "/logs")
        self.assertEqual(self.json("policy", "ls"), [])
        self.assertEqual(self.fails("policy", "set", "/logs")[0], 2)
        code, _, err = self.result("policy", "set", "/logs", "--replication", 6)
        self.assertEqual(code, 0)
        self.assertIn("6 replicas were requested, but the grid has only 5 usable", err)

    def test_quota(self) -> None:
        """A quota accepts human-readable sizes, and exceeding it gives exit code 8."""
        self.do("mkdir", "/a")
        self.do("quota", "set", "/a", "--bytes", "1.5K", "--files", 2)
        self.do("put", self.local("f", b"x" * 1000), "/a/f")
        code, error = self.fails("put", self.local("g", b"x" * 600), "/a/g")
        self.assertEqual(code, 8)
        self.assertIn("/a", error)
        self.assertEqual(
            self.json("quota", "ls"),
            [
                {
                    "path": "/a",
                    "used_bytes": 1000,
                    "quota_bytes": 1536,
                    "used_files": 1,
                    "quota_files": 2,
                }
            ],
        )
        self.do("quota", "unset", "/a")
        self.assertEqual(self.json("quota", "ls"), [])
        self.do("put", self.folder / "g", "/a/g")
        self.assertEqual(self.fails("quota", "set", "/a", "--bytes", "much")[0], 2)
