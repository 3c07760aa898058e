"""The public API: its exports, attributes, links and edits in place."""

from __future__ import annotations

import io
import subprocess
import sys

from twisted.trial.unittest import SynchronousTestCase

import filegrid
from filegrid import client
from tests.client.blocking import BlockingCase
from tests.grid.case import CHUNK, content


class Exports(SynchronousTestCase):
    def test_all(self):
        """Every name in `__all__` can be imported, and no other name is resolved lazily."""
        self.assertEqual(set(client._MODULE_OF), set(client.__all__))
        for package in (filegrid, client):
            for name in package.__all__:
                getattr(package, name)
            self.assertFalse(hasattr(package, "Context"))
        self.assertIs(filegrid.Stat, client.Stat)

    def test_lazy(self):
        """Importing the packages loads neither Twisted nor any module of the client."""
        program = "import sys, filegrid.client; print(*sys.modules)"
        loaded = subprocess.check_output([sys.executable, "-c", program], text=True).split()
        self.assertEqual(
            [one for one in loaded if one.startswith(("twisted", "filegrid.client."))], []
        )


class ApiCase(BlockingCase):
    def setUp(self):
        super().setUp()
        self.grid.advance(1)  # until the heads agree that they support attributes


class Attributes(ApiCase):
    def test_set(self):
        """Named attributes change, the others and the content stay, and a repeat sends nothing."""
        self.blocking.write_bytes("/f", b"data", content_type="text/csv", metadata={"a": "1"})
        self.blocking.set_attributes("/f", mode=0, modified_ns=5)
        stat = self.blocking.set_attributes("/f", metadata={"b": "2"})
        self.assertEqual(
            (stat.mode, stat.modified_ns, stat.content_type, stat.metadata, self.read("/f")),
            (0, 5, "text/csv", {"b": "2"}, b"data"),
        )
        self.assertEqual(self.blocking.set_attributes("/f", mode=0).version, stat.version)

    def test_rejected(self):
        """An outdated Stat and values out of range change nothing."""
        old = self.blocking.mkdir("/d")
        new = self.blocking.set_attributes(old, mode=0o700)
        self.assertRaises(filegrid.VersionConflict, self.blocking.set_attributes, old, mode=0o755)
        for bad in (
            {"mode": -1},
            {"mode": 0o10000},
            {"modified_ns": 2**63},
            {"metadata": {"a": "x" * 9000}},
        ):
            self.assertRaises(filegrid.InvalidRequest, self.blocking.set_attributes, "/d", **bad)
        self.assertEqual(self.blocking.stat("/d"), new)

    def test_symlink(self):
        """A link resolves to its target, and replaces an existing entry only with ``overwrite``."""
        self.put("/f", b"data")
        self.assertEqual(self.blocking.symlink("f", "/link").target, "f")
        self.assertEqual(self.read("/link"), b"data")
        self.assertRaises(filegrid.AlreadyExists, self.blocking.symlink, "g", "/link")
        self.assertRaises(filegrid.InvalidRequest, self.blocking.symlink, "", "/other")
        self.assertEqual(self.blocking.symlink("g", "/link", overwrite=True).target, "g")


class Edits(ApiCase):
    def test_like_a_local_file(self):
        """Edits act as on a local file, appear at close, and keep the untouched chunks."""
        data = content(3 * CHUNK)
        self.put("/f", data)
        first_chunk = self.manifest("/f").chunks[0].chunk.id
        local = io.BytesIO(data)
        with self.blocking.edit("/f") as file:
            for one in (local, file):
                one.seek(CHUNK + 5)
                one.write(b"changed")
                one.truncate(3 * CHUNK - 10)
                one.seek(4, io.SEEK_END)
                one.write(b"end")
                one.seek(CHUNK)
            self.assertEqual(file.read(), local.read())
            self.assertEqual(self.read("/f"), data)
        self.assertEqual(self.read("/f"), local.getvalue())
        self.assertEqual(file.published, self.blocking.stat("/f"))
        self.assertEqual(self.manifest("/f").chunks[0].chunk.id, first_chunk)
        self.assertRaises(ValueError, file.write, b"late")

    def test_discarded(self):
        """Neither an exception nor a concurrent change publishes the edits."""
        self.put("/f", b"old")
        with self.assertRaises(KeyError), self.blocking.edit("/f") as file:
            file.write(b"n")
            raise KeyError
        self.assertEqual(self.read("/f"), b"old")
        with self.assertRaises(filegrid.VersionConflict), self.blocking.edit("/f") as file:
            file.write(b"n")
            self.put("/f", b"other", overwrite=True)
        self.assertEqual(self.read("/f"), b"other")
