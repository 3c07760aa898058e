"""Tests for :mod:`filegrid.mount.tree`: the kernel's requests, on a simulated grid."""

from __future__ import annotations

import errno

from filegrid.errors import NotAFolder
from filegrid.mount import attribute_cache
from filegrid.mount.replies import attributes, errno_of
from filegrid.mount.tree import MountTree
from tests.grid.case import CHUNK, GridCase, content


class TreeCase(GridCase):
    top = "/"

    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(2)  # until the heads agree on their features
        if self.top != "/":
            self.run_(self.client.mkdir(self.top, parents=True))
        self.tree = MountTree(self.client, self.top)
        self.run_(self.tree.start())
        self.other = self.new_client("client-2")

    def tearDown(self) -> None:
        self.run_(self.tree.stop())
        self.run_(self.other.close())
        super().tearDown()

    def names(self, path: str) -> list[str]:
        async def listed() -> list[str]:
            listing, found = self.tree.listing(path), list[str]()
            while await listing.load(len(found)):
                found += [one.name for one in listing.cached(len(found))]
            return found

        return self.run_(listed())

    def size(self, path: str) -> int | None:
        try:
            return self.run_(self.tree.stat(path)).size
        except FileNotFoundError:
            return None


class Looking(TreeCase):
    top = "/a/b"

    def test_below_a_folder(self) -> None:
        """A mounted subfolder shows only its own contents, with paths relative to it."""
        self.put("/a/b/f", b"123")
        self.put("/a/beside", b"")
        self.run_(self.client.mkdir("/a/b/c"))
        self.assertEqual(self.names("/"), ["c", "f"])
        self.assertEqual(self.size("/f"), 3)
        self.assertTrue(self.run_(self.tree.stat("/")).is_folder)
        self.assertIsNone(self.size("/beside"))
        with self.assertRaises(NotAFolder):
            self.run_(MountTree(self.client, "/a/b/f").start())

    def test_changes_of_others(self) -> None:
        """Attributes and missing paths are cached until another client changes them."""
        self.grid.advance(1)
        self.put("/a/b/f", b"123")
        self.assertEqual(self.size("/f"), 3)
        self.assertIsNone(self.size("/d/g"))
        self.grid.advance(1)
        unasked = self.patch(self.client.access.lookups, "find", self.fail)
        self.assertEqual((self.size("/f"), self.size("/d/g")), (3, None))
        unasked.restore()
        before = self.run_(self.tree.stat("/")).modified_ns or 0
        self.run_(self.other.write_bytes("/a/b/f", b"12345", overwrite=True))
        self.run_(self.other.mkdir("/a/e"))
        self.run_(self.other.write_bytes("/a/e/g", b"1"))
        self.run_(self.other.rename("/a/e", "/a/b/d"))
        self.grid.advance(1)
        self.assertEqual((self.size("/f"), self.size("/d/g")), (5, 1))
        # The folder's modification time shows that it has a new entry.
        self.assertGreater(self.run_(self.tree.stat("/")).modified_ns or 0, before)

    def test_new_folder(self) -> None:
        """A folder created through the mount needs no lookups, even to set attributes, until
        another client writes to it.
        """
        self.grid.advance(1)
        self.run_(self.tree.make_folder("/new", 0o755))
        unasked = self.patch(self.client.access.lookups, "find", self.fail)
        for name in ("f", "g"):
            self.assertIsNone(self.size(f"/new/{name}"))
            file = self.run_(self.tree.create(f"/new/{name}", 0o644, truncate=True))
            self.run_(file.write(b"123", 0))
            self.run_(self.tree.release(file))
            self.run_(self.tree.set_attributes(f"/new/{name}", modified_ns=1))
            self.grid.advance(1)
        self.assertEqual((self.size("/new/g"), self.size("/new/h")), (3, None))
        unasked.restore()
        self.run_(self.other.write_bytes("/a/b/new/h", b"1234"))
        self.run_(self.other.mkdir("/a/b/new/d/e", parents=True))
        self.grid.advance(1)
        found = [self.size(f"/new/{name}") for name in ("g", "h", "d", "d/e", "i")]
        self.assertEqual(found, [3, 4, 0, 0, None])
        self.assertEqual(self.run_(self.client.stat("/a/b/new/g")).modified_ns, 1)

    def test_busy_new_folder(self) -> None:
        """The cache stays bounded however many files other clients create in a new folder."""
        self.grid.advance(1)
        self.run_(self.tree.make_folder("/new", 0o755))
        self.patch(attribute_cache, "MAX_CACHED_PATHS", 3)
        self.tree._attributes._stats.capacity = 3
        for number in range(9):
            self.run_(self.other.write_bytes(f"/a/b/new/{number}", b"1"))
        self.grid.advance(1)
        self.assertLessEqual(len(self.tree._attributes._unsure), 3)
        self.assertEqual([self.size(f"/new/{number}") for number in (0, 8, 9)], [1, 1, None])

    def test_attributes(self) -> None:
        """The stat(2) attributes of a file are stable, and inode numbers differ between paths."""
        self.put("/a/b/f", b"123")
        stat = self.run_(self.tree.stat("/f"))
        found = attributes(stat, "/f", 1000, 100)
        self.assertEqual(found, attributes(stat, "/f", 1000, 100))
        self.assertEqual((found["st_mode"], found["st_size"], found["st_uid"]), (0o100644, 3, 1000))
        self.assertNotEqual(found["st_ino"], attributes(stat, "/g", 1000, 100)["st_ino"])

    def test_names_that_cannot_be(self) -> None:
        """An overlong name gives ENAMETOOLONG, and a name that is not UTF-8 gives EILSEQ."""
        self.grid.advance(1)
        self.run_(self.tree.make_folder("/new", 0o755))  # needs no lookups
        for name, expected in (("x" * 256, errno.ENAMETOOLONG), ("\udcff", errno.EILSEQ)):
            for path in (f"/{name}", f"/new/{name}"):
                error = self.failureResultOf(self.begin(self.tree.stat(path))).value
                self.assertEqual(errno_of(error, path), expected)


class Reading(TreeCase):
    def test_any_order(self) -> None:
        """Concurrent reads return the right bytes in forward, reverse and interleaved order, and
        past the end.
        """
        data = content(9 * CHUNK + 123)
        self.put("/f", data)
        file, is_kept = self.run_(self.tree.open("/f"))
        self.assertFalse(is_kept)
        step = 100_000
        places = [*range(0, len(data) + step, step)]
        for order in (places, places[::-1], places[::2] + places[1::2]):
            reads = [self.begin(file.read(place, step)) for place in order]
            found = dict(zip(order, [self.grid.wait(one) for one in reads], strict=True))
            self.assertEqual(b"".join(found[place] for place in places), data)
        self.run_(self.tree.release(file))

    def test_one_version(self) -> None:
        """An open file keeps its version after it is replaced, and a later open gets the new
        version.
        """
        self.put("/f", b"old")
        file, _ = self.run_(self.tree.open("/f"))
        self.run_(self.other.write_bytes("/f", b"newer", overwrite=True))
        self.assertEqual(self.run_(file.read(0, 100)), b"old")
        self.run_(self.tree.release(file))
        file, is_kept = self.run_(self.tree.open("/f"))
        self.assertEqual((self.run_(file.read(0, 100)), is_kept), (b"newer", False))
        self.run_(self.tree.release(file))
        file, is_kept = self.run_(self.tree.open("/f"))
        self.assertTrue(is_kept)
        self.run_(self.tree.release(file))


class Heads(TreeCase):
    heads = 3
    health = 3

    def test_leader_that_says_nothing(self) -> None:
        """Other clients' changes appear promptly even if the head that sends the change feed is
        partitioned.
        """
        self.put("/f", b"123")
        self.grid.advance(1)
        self.assertEqual((self.size("/f"), self.size("/g")), (3, None))
        leader = self.grid.leader()
        assert leader is not None
        self.grid.network.isolate(leader.name)
        self.run_(self.other.write_bytes("/f", b"12345", overwrite=True))
        self.run_(self.other.write_bytes("/g", b"1"))
        told: list[str] = []
        self.tree.changed = lambda path, **choices: told.append(path)
        file, _ = self.run_(self.tree.open("/f"))
        self.run_(self.tree.release(file))
        self.assertEqual((self.size("/f"), told), (5, ["/f"]))  # open refreshes the cache
        self.run_(self.other.append("/f", b"6"))
        self.grid.advance(10)
        self.assertEqual((self.size("/f"), self.size("/g")), (6, 1))
