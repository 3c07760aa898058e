"""Tests for `filegrid du`, `filegrid df` and the errors of a full grid."""

from __future__ import annotations

from tests.cli.commands.test_files import CommandCase
from tests.grid.case import CHUNK, content


class Space(CommandCase):
    settings = {"collection_grace_seconds": 60}

    def setUp(self) -> None:
        super().setUp()
        self.blocking.mkdir("/d/e", parents=True)
        self.put("/d/f", content(CHUNK))
        self.put("/d/e/g", bytes(100))
        self.put("/h", b"12345")

    def test_du(self) -> None:
        """``du`` shows recursive totals down to the requested depth."""
        whole = f"{CHUNK + 105}\t3 files\t/\n"
        top = f"{CHUNK + 100}\t2 files\t/d\n5\t1 files\t/h\n"
        self.assertEqual(self.do("du", "-d", "1"), top + whole)
        below = f"100\t1 files\t/d/e\n{CHUNK}\t1 files\t/d/f\n"
        self.assertEqual(self.do("du", "--max-depth", "2"), below + top + whole)
        (entry,) = self.json("du", "/d/e", "-d", "1")["entries"]
        self.assertEqual(entry, {"path": "/d/e/g", "kind": "file", "bytes": 100, "files": 1})
        self.assertEqual(self.json("du", "/h", "-d", "1")["entries"], [])

    def test_df(self) -> None:
        """``df`` accounts for files, the trash, chunks awaiting garbage collection and all
        replicas.
        """
        self.do("rm", "/h")
        self.do("rm", "/d/f", "--now")
        self.grid.advance(5)
        found = self.json("df")
        self.assertEqual(found["files"], {"files": 1, "bytes": 100})
        self.assertEqual(found["trash"], {"files": 1, "bytes": 5})
        removed = found["removed"]
        self.assertEqual((removed["chunks"], removed["bytes"]), (1, CHUNK))
        self.assertTrue(50 < removed["first_seconds"] <= removed["last_seconds"] <= 60)
        self.assertEqual(found["total"]["chunk_bytes"], 3 * (CHUNK + 105))
        text = self.do("df", "-h")
        self.assertIn("freed in 1 min;", text)
        self.assertIn("chunk-1", text)
        self.grid.advance(70)
        self.assertEqual(self.json("df")["total"]["chunk_bytes"], 3 * 105)

    def test_full(self) -> None:
        """The error for a full grid says when the space of removed files will be reclaimed."""
        self.do("rm", "/d/f", "--now")
        for machine in self.grid.chunk_servers:
            machine.disk.capacity_bytes = 257 * 1024 * 1024  # 256 MiB of this is reserved
        self.grid.advance(20)
        code, error = self.fails("put", self.local("big", content(20 * CHUNK)), "/big")
        self.assertEqual(code, 8)
        self.assertIn("is reclaimed after 60 s", error)
        self.assertRegex(error, "next in [34]. s")
        self.assertIn("after 60 s", " ".join(self.json("status")["because"]))
