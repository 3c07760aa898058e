"""Tests for writing files through a mount, on a simulated grid."""

from __future__ import annotations

import errno
import random
import tempfile
from typing import Any

from twisted.internet.defer import Deferred

from filegrid.client.edit.draft import Draft
from filegrid.client.stat import Stat
from filegrid.errors import (
    AlreadyExists,
    FolderNotEmpty,
    GridError,
    NoSpace,
    OutcomeUnknown,
    Unavailable,
    VersionConflict,
)
from filegrid.model import BLOCK_BYTES
from filegrid.mount.attribute_cache import AttributeCache
from filegrid.mount.hidden_files import HIDDEN
from filegrid.mount.open_file import OpenFile
from filegrid.mount.replies import attributes
from filegrid.protocol.wire.values_pb2 import Publish
from tests.grid.case import CHUNK, content
from tests.mount.test_tree import TreeCase


class Changing(TreeCase):
    def create(self, path: str, data: bytes = b"", **options: bool) -> OpenFile:
        file = self.run_(self.tree.create(path, 0o640, **options))
        if data:
            self.run_(file.write(data, 0))
        return file

    def open(self, path: str, *, truncate: bool = False) -> OpenFile:
        return self.run_(self.tree.open(path, truncate=truncate))[0]

    def close(self, file: OpenFile) -> None:
        self.run_(file.publish())
        self.run_(self.tree.release(file))

    def others(self, path: str) -> Stat | None:
        """Return the file's Stat as another client sees it, or None if it is missing."""
        try:
            return self.run_(self.other.stat(path))
        except FileNotFoundError:
            return None


class NewFiles(Changing):
    def test_appears_when_it_is_closed(self) -> None:
        """The writer sees a new file immediately; other clients see it, with its mode and time,
        once it is published.
        """
        file = self.create("/f", b"123")
        self.assertEqual((self.size("/f"), self.names("/")), (3, ["f"]))
        self.assertIsNone(self.others("/f"))
        before = self.run_(self.tree.stat("/f"))
        self.run_(self.tree.set_attributes("/f", modified_ns=5_000_000_001))
        self.run_(file.publish())
        found = self.others("/f")
        assert found is not None
        self.assertEqual((found.size, found.mode, found.modified_ns), (3, 0o640, 5_000_000_001))
        self.assertEqual(
            self.run_(self.tree.stat("/f"))._replace(modified_ns=None).mode, before.mode
        )
        self.run_(file.write(b"45", 3))
        self.assertEqual(self.read("/f"), b"123")
        self.close(file)
        self.assertEqual(self.read("/f"), b"12345")
        self.assertEqual(self.names("/"), ["f"])

    def test_streamed(self) -> None:
        """A large file is uploaded while it is written, and can still be read and modified."""
        data = content(8 * CHUNK + 100)
        file = self.create("/f")
        for start in range(0, len(data), 100_000):
            self.run_(file.write(data[start : start + 100_000], start))
        self.grid.advance(1)
        draft = file._draft
        assert draft is not None
        self.assertLess(draft.held.size, 4 * CHUNK)
        self.assertIsNone(self.others("/f"))
        self.assertEqual(self.run_(file.read(5, 10)), data[5:15])
        self.run_(file.write(b"header", 0))
        self.close(file)
        self.assertEqual(self.read("/f"), b"header" + data[6:])

    def test_far_too_long(self) -> None:
        """Extending a file beyond the free space fails immediately and leaves the file
        unchanged.
        """
        file = self.create("/f", b"123")
        for work in (file.truncate(2**63 - 1), file.write(b"4", 2**62)):
            with self.assertRaises(NoSpace):
                self.run_(work)
        self.close(file)
        self.assertEqual(self.read("/f"), b"123")

    def test_emptied_again(self) -> None:
        """Truncating an empty file updates its modification time, which `make` relies on."""
        self.put("/stamp", b"")
        self.run_(self.tree.set_attributes("/stamp", modified_ns=1))
        self.close(self.open("/stamp"))
        self.assertEqual(self.run_(self.other.stat("/stamp")).modified_ns, 1)
        self.close(self.open("/stamp", truncate=True))
        self.assertGreater(self.run_(self.other.stat("/stamp")).modified_ns or 0, 1)

    def test_made_by_two(self) -> None:
        """If another client creates the file first, an exclusive create fails; with O_TRUNC, the
        last to close wins.
        """
        one = self.create("/a", b"1", is_exclusive=True)
        another = self.create("/b", b"1", truncate=True)
        for path in ("/a", "/b"):
            self.run_(self.other.write_bytes(path, b"2"))
        with self.assertRaises(AlreadyExists):
            self.run_(one.publish())
        self.run_(another.publish())
        self.assertEqual((self.read("/a"), self.read("/b")), (b"2", b"1"))

    def test_stale_not_found(self) -> None:
        """Without O_TRUNC, create checks the grid instead of a cached "not found"."""
        self.grid.advance(1)
        self.patch(AttributeCache, "_apply", lambda *_: None)  # the change feed lags
        self.run_(self.tree.make_folder("/d", 0o755))
        for path in ("/f", "/d/f"):
            self.assertIsNone(self.size(path))
            self.run_(self.other.write_bytes(path, b"theirs"))
            self.assertIsNone(self.size(path))
            with self.assertRaises(AlreadyExists):
                self.create(path)
            self.assertEqual(self.size(path), 6)

    def test_stale_found(self) -> None:
        """A failed open drops the cached entry, so that the kernel's retry can create the file."""
        self.put("/f", b"1")
        self.grid.advance(1)
        self.assertEqual(self.size("/f"), 1)
        self.patch(AttributeCache, "_apply", lambda *_: None)
        self.run_(self.other.remove("/f"))
        with self.assertRaises(FileNotFoundError):
            self.open("/f")
        self.assertIsNone(self.size("/f"))

    def test_created_elsewhere_while_empty(self) -> None:
        """A new, still empty file adopts the file that another client has created in the
        meantime.
        """
        file = self.create("/f")
        self.run_(self.other.write_bytes("/f", b"theirs"))
        self.grid.advance(1)
        invalidated: list[str] = []
        self.tree.changed = invalidated.append
        self.run_(file.publish())
        self.assertEqual((self.read("/f"), self.size("/f"), invalidated), (b"theirs", 6, ["/f"]))
        self.run_(file.write(b"+ours", None))
        self.close(file)
        self.assertEqual(self.read("/f"), b"theirs+ours")

    def test_created_elsewhere_while_written(self) -> None:
        """A new file with data conflicts with the file that another client has created."""
        for path, data in (("/short", b"ours"), ("/long", content(3 * CHUNK))):
            file = self.create(path, data)
            self.run_(self.other.write_bytes(path, b"theirs"))
            for work in (file.publish(), self.tree.release(file)):
                with self.assertRaises(VersionConflict):
                    self.run_(work)
            self.assertEqual(self.read(path), b"theirs")

    def test_times(self) -> None:
        """The ctime advances even if the mtime is set back, and closing a file changes neither.

        Backup programs rely on the first, and git on the second.
        """
        file = self.create("/f", b"123")
        self.run_(self.tree.set_attributes("/f", modified_ns=5))
        before = self.times("/f")
        self.assertEqual(before[0], 5)
        self.grid.advance(1)
        self.close(file)
        self.assertEqual(self.times("/f"), before)
        for change in ({"mode": 0o600}, {"modified_ns": 6}):
            self.grid.advance(1)
            self.run_(self.tree.set_attributes("/f", **change))
            self.assertGreater(self.times("/f")[1], before[1])
            before = self.times("/f")
        self.grid.advance(1)
        self.run_(self.other.copy("/f", "/copy"))
        self.run_(self.other.mkdir("/folder"))
        for path in ("/copy", "/folder"):
            self.assertGreater(self.times(path)[1], before[1])

    def times(self, path: str) -> tuple[int, int]:
        """Return the file's mtime and ctime."""
        found = attributes(self.run_(self.tree.stat(path)), path, 0, 0)
        return found["st_mtime"], found["st_ctime"]

    def test_empty_one(self) -> None:
        """Concurrent writes to an empty file conflict, unless the file was opened with O_TRUNC."""
        for path, truncate in (("/f", False), ("/g", True)):
            self.put(path, b"")
            file = self.open(path, truncate=truncate)
            self.run_(file.write(b"ours", 0))
            self.run_(self.other.append(path, b"theirs"))
            if truncate:
                self.close(file)
            else:
                with self.assertRaises(VersionConflict):
                    self.run_(file.publish())
                self.begin(self.tree.release(file)).addErrback(lambda _: None)
        self.assertEqual((self.read("/f"), self.read("/g")), (b"theirs", b"ours"))


class Middle(Changing):
    def test_random(self) -> None:
        """After any sequence of reads, writes, truncations, publishes and reopens, the file matches
        a bytearray.
        """
        for seed in range(4):
            self.use(random.Random(seed), f"/f{seed}", steps=60)

    def use(self, rng: random.Random, path: str, steps: int) -> None:
        expected = bytearray()
        file = self.create(path)
        for _ in range(steps):
            size = len(expected)
            ends = rng.randrange(5) * CHUNK  # a chunk boundary
            offset = rng.choice([size, rng.randrange(size + 1), rng.randrange(5 * CHUNK), ends])
            length = rng.choice([5, 4096, BLOCK_BYTES, rng.randrange(2 * CHUNK)])
            match rng.randrange(8):
                case 0 | 1 | 2:
                    data = rng.randbytes(length)
                    self.run_(file.write(data, offset))
                    expected += bytes(max(0, offset - size))
                    expected[offset : offset + length] = data
                case 3:
                    self.run_(file.truncate(offset))
                    expected = expected[:offset] + bytes(max(0, offset - size))
                case 4 | 5:
                    found = self.run_(file.read(offset, length))
                    self.assertEqual(found, expected[offset : offset + length])
                case 6:
                    self.run_(file.publish())
                    self.assertEqual(self.read(path), expected)
                case 7:
                    self.close(file)
                    file = self.open(path)
            self.assertEqual(self.size(path), len(expected))
        self.close(file)
        self.assertEqual(self.read(path), expected)

    def test_keeps_other_chunks(self) -> None:
        """An edit rewrites only the chunks that it touches, and only the original version goes to
        the trash.
        """
        data = content(5 * CHUNK + 10)
        self.put("/f", data)
        before = [one.chunk.id for one in self.manifest("/f").chunks]
        file = self.open("/f")
        for number in range(3):
            self.run_(file.write(bytes([number]), 2 * CHUNK + 5))
            self.run_(file.publish())
        self.close(file)
        after = [one.chunk.id for one in self.manifest("/f").chunks]
        self.assertEqual(
            [a == b for a, b in zip(before, after, strict=True)], [True] * 2 + [False] + [True] * 3
        )
        self.assertEqual(self.read("/f"), data[: 2 * CHUNK + 5] + b"\2" + data[2 * CHUNK + 6 :])
        self.assertEqual(self.thrown(), [len(data)])

    def thrown(self) -> list[int]:
        """Return the sizes of the files in the trash."""
        self.grid.advance(5)

        async def listed() -> list[int]:
            return [one.bytes async for one in self.client.list_trash()]

        return self.run_(listed())

    def test_trash_after_appending(self) -> None:
        """Overwriting another client's data moves the old version to the trash, even after appends
        by either client.
        """
        self.put("/f", b"12345")
        file = self.open("/f")
        for data, offset in ((b"67", 5), (b"x", 0), (b"y", 0)):
            self.run_(file.write(data, offset))
            self.run_(file.publish())
        self.assertEqual(self.thrown(), [7])
        self.run_(self.other.append("/f", b"890"))
        self.grid.advance(1)
        self.run_(file.truncate(1))
        self.close(file)
        self.assertEqual(self.thrown(), [7, 10])

    def test_end_that_cannot_be_read(self) -> None:
        """If an append fails because the last chunk cannot be read, the retry loses no data."""
        old, new = content(CHUNK // 8), content(3 * CHUNK, seed=2)
        self.put("/f", old)
        file = self.open("/f")
        failing = self.patch(Draft, "hold", self.fail_to_hold)
        with self.assertRaises(Unavailable):
            self.run_(file.write(new, len(old)))
        failing.restore()
        self.close(file)
        self.assertEqual(self.read("/f"), old + new)

    async def fail_to_hold(self, start: int, end: int) -> None:
        raise Unavailable("no server answers")

    def test_changed_by_two(self) -> None:
        """Edits to a replaced or removed version conflict, but a full rewrite succeeds, and a mode
        change is no conflict.
        """
        self.put("/f", content(3 * CHUNK))
        file = self.open("/f")
        self.run_(file.write(b"mine", 5))
        self.run_(self.other.write_bytes("/f", b"theirs", overwrite=True))
        with self.assertRaises(VersionConflict):
            self.run_(file.publish())
        self.run_(file.truncate(0))
        self.run_(file.write(b"anew", 0))
        self.run_(file.publish())
        self.assertEqual(self.read("/f"), b"anew")
        self.run_(file.write(b"x", 4))
        self.run_(self.tree.set_attributes("/f", mode=0o600))
        self.run_(file.publish())
        self.assertEqual(self.read("/f"), b"anewx")
        self.run_(file.write(b"y", 5))
        self.run_(self.other.remove("/f"))
        with self.assertRaises(VersionConflict):
            self.run_(file.publish())
        self.run_(file.truncate(0))
        self.close(file)
        self.assertEqual(self.read("/f"), b"")

    def test_grid_away(self) -> None:
        """Publishing times out if the grid is unreachable, and the data can be published once it is
        back.
        """
        self.client.access.session.timeout_seconds = 3.0
        file = self.create("/f", b"123")
        head = self.grid.heads[0]
        head.stop()
        with self.assertRaises(Unavailable):
            self.run_(file.publish())
        self.assertEqual(self.run_(file.read(0, 9)), b"123")
        head.start()
        self.grid.advance(5)
        self.close(file)
        self.assertEqual(self.read("/f"), b"123")

    def test_no_answer(self) -> None:
        """If a publish succeeded without acknowledgement, the next one builds on it, even for a
        large file that is no longer held locally.
        """
        session = self.client.access.session
        session.timeout_seconds = 3.0
        change, head = session.change, self.grid.heads[0]

        async def change_unheard(request: Any, *more: Any, **choices: Any) -> Any:
            answer = await change(request, *more, **choices)
            if isinstance(request, Publish):
                head.stop()
                raise OutcomeUnknown("no answer came")
            return answer

        long = content(7 * CHUNK + 5)
        for path, old, new, offset in (
            ("/f", b"12345", b"xy", 1),
            ("/g", b"12345", b"xy", 5),
            ("/new", None, b"xy", 0),
            ("/long", None, long, 0),
            ("/longer", b"12345", long, 5),
        ):
            expected = bytearray(old or b"")
            if old is not None:
                self.put(path, old)
            file = self.open(path) if old else self.create(path, is_exclusive=True)
            self.run_(file.write(new, offset))
            expected[offset : offset + len(new)] = new
            unheard = self.patch(session, "change", change_unheard)
            with self.assertRaises(GridError):
                self.run_(file.publish())
            unheard.restore()
            head.start()
            self.grid.advance(5)
            self.run_(file.write(b"more", None))
            self.close(file)
            self.assertEqual(self.read(path), expected + b"more", path)

    def test_given_up(self) -> None:
        """Changes that cannot be published on the last close are dropped, and the kernel's page
        cache is not reused.
        """
        self.client.access.session.timeout_seconds = 3.0
        self.put("/f", b"123")
        file = self.open("/f")
        self.run_(file.write(b"x", 0))
        head = self.grid.heads[0]
        head.stop()
        with self.assertRaises(Unavailable):
            self.run_(self.tree.release(file))
        head.start()
        self.grid.advance(5)
        file, is_kept = self.run_(self.tree.open("/f"))
        self.assertEqual((self.run_(file.read(0, 9)), is_kept), (b"123", False))
        self.run_(self.tree.release(file))

    def test_no_room_here(self) -> None:
        """A failed open with O_TRUNC on a full local disk leaves no open-file state behind."""
        self.put("/f", b"old")
        full = self.patch(tempfile, "TemporaryFile", self.fail_to_make)
        with self.assertRaises(NoSpace):
            self.open("/f", truncate=True)
        full.restore()
        self.run_(self.other.write_bytes("/f", b"new", overwrite=True))
        file = self.open("/f")
        self.assertEqual(self.run_(file.read(0, 9)), b"new")
        self.run_(self.tree.release(file))

    def fail_to_make(self, **options: object) -> None:
        raise OSError(errno.ENOSPC, "No space left on device")


class Names(Changing):
    def test_replaced_while_open(self) -> None:
        """Renaming over an open file is atomic, and the open handle keeps reading the old
        contents.
        """
        self.put("/f", b"old")
        self.put("/g", b"new")
        file = self.open("/f")
        hidden = f"/{HIDDEN}1"
        self.run_(self.tree.rename("/f", hidden))
        self.assertIsNotNone(self.others("/f"))
        looking = self.begin(self.tree.stat("/f"))
        self.run_(self.tree.rename("/g", "/f"))
        self.assertEqual(self.grid.wait(looking).version, self.run_(self.other.stat("/f")).version)
        self.assertEqual((self.read("/f"), self.run_(file.read(0, 9))), (b"new", b"old"))
        self.assertEqual(self.names("/"), ["f"])
        self.run_(self.tree.release(file))

    def test_removed_while_open(self) -> None:
        """A removed file stays readable and writable through its open handle, and is never
        published.
        """
        self.put("/f", b"old")
        for file, path in ((self.open("/f"), "/f"), (self.create("/g", b"old"), "/g")):
            self.run_(self.tree.rename(path, f"{path}{HIDDEN}"[:1] + HIDDEN + path[1:]))
            self.assertIsNone(self.size(path))
            self.assertIsNone(self.others(path))
            self.run_(file.write(b"er", 3))
            self.run_(file.publish())
            self.assertEqual(self.run_(file.read(0, 9)), b"older")
            self.run_(self.tree.release(file))
        self.assertEqual(self.names("/"), [])

    def test_moved_while_open(self) -> None:
        """Writes follow an open file when its folder is renamed."""
        self.run_(self.tree.make_folder("/a", 0o750))
        file = self.create("/a/f", b"1")
        with self.assertRaises(FolderNotEmpty):
            self.run_(self.tree.remove("/a"))
        self.run_(self.tree.rename("/a", "/b"))
        self.run_(file.write(b"2", 1))
        self.close(file)
        self.assertEqual(self.read("/b/f"), b"12")
        self.assertEqual((self.names("/"), self.names("/b")), (["b"], ["f"]))
        self.run_(self.tree.make_link("/b/link", "f"))
        self.assertEqual(self.run_(self.tree.stat("/b/link")).target, "f")

    def test_log_that_grows(self) -> None:
        """An open file sees appends by other clients, even across a restart of the head."""
        self.put("/log", b"one")
        file = self.open("/log")
        self.run_(self.other.append("/log", b"two"))
        self.grid.advance(1)
        self.assertEqual((self.size("/log"), self.run_(file.read(3, 9))), (6, b"two"))
        self.client.access.session.timeout_seconds = 3.0
        self.grid.heads[0].stop()
        self.grid.advance(4)
        self.grid.heads[0].start()
        self.run_(self.other.append("/log", b"three"))  # before the change feed reconnects
        self.grid.advance(10)
        self.assertEqual(self.run_(file.read(6, 9)), b"three")
        self.run_(self.tree.release(file))

    def test_late_answer(self) -> None:
        """Another client's change wins if it happens between our publish and its
        acknowledgement.
        """
        session, late = self.client.access.session, Deferred[None]()
        change = session.change

        async def change_late(*request: Any, **choices: Any) -> Any:
            answer = await change(*request, **choices)
            await late
            return answer

        self.put("/f", b"1")
        file = self.open("/f")
        self.run_(file.write(b"22", 0))
        slow = self.patch(session, "change", change_late)
        publishing = self.begin(file.publish())
        self.grid.advance(1)
        self.run_(self.other.write_bytes("/f", b"333", overwrite=True))
        self.grid.advance(1)
        told: list[tuple[str, bool]] = []
        self.tree.changed = lambda path, *, replaced=False: told.append((path, replaced))
        late.callback(None)
        slow.restore()
        self.grid.wait(publishing)
        self.grid.advance(1)
        self.assertEqual(told, [("/f", True)])
        self.run_(self.tree.release(file))
        self.assertEqual(self.size("/f"), 3)

    def test_listed_while_open(self) -> None:
        """A listing shows the current size of an open file, even if it began earlier, because the
        kernel appends at that size.
        """
        self.put("/f", b"1")
        listing = self.tree.listing("/")

        def size() -> int:
            self.assertTrue(self.run_(listing.load(1)))
            return next(listing.cached(1)).size

        self.put("/e", b"")
        self.run_(listing.load(0))
        file = self.open("/f")
        self.run_(file.write(b"2", None))
        self.assertEqual(size(), 2)
        self.run_(file.write(b"3", None))
        self.close(file)
        self.assertEqual((size(), self.read("/f")), (3, b"123"))

    def test_name_of_libfuse(self) -> None:
        """A file that is not open can be renamed to a name that looks like libfuse's hidden
        names.
        """
        self.put("/f", b"1")
        self.run_(self.tree.rename("/f", f"/{HIDDEN}1"))
        self.assertEqual(self.read(f"/{HIDDEN}1"), b"1")

    def test_others_take_the_path(self) -> None:
        """An open file is detached from its path if another client replaces, removes or moves it,
        but not after our own rename.
        """
        told: list[tuple[str, bool]] = []
        self.tree.changed = lambda path, *, replaced=False: told.append((path, replaced))
        for name in "abcde":
            self.put(f"/{name}", name.encode())
        files = {name: self.open(f"/{name}") for name in "abcde"}
        self.run_(self.tree.rename("/d", "/new"))
        self.grid.advance(1)
        told.clear()
        self.run_(self.other.write_bytes("/a", b"other", overwrite=True))
        self.run_(self.other.remove("/b"))
        self.run_(self.other.rename("/c", "/moved"))
        self.run_(self.other.rename("/moved", "/e", overwrite=True))
        self.grid.advance(1)
        taken = {path for path, is_replaced in told if is_replaced}
        self.assertEqual(taken, {"/a", "/b", "/c", "/e"})
        self.run_(self.tree.hide_replaced("/a", f"/{HIDDEN}1"))
        self.assertEqual((self.size("/a"), self.run_(files["a"].read(0, 9))), (5, b"a"))
        with self.assertRaises(VersionConflict):
            self.run_(files["a"].write(b"lost", 0))
        self.run_(files["d"].write(b"!", 1))
        with self.assertRaises(OSError):
            self.run_(self.tree.hide_replaced("/new", f"/{HIDDEN}2"))
        self.close(files["d"])
        self.assertEqual(self.read("/new"), b"d!")
        self.run_(self.tree.release(files["e"]))
        files["e"] = self.open("/e")  # before the kernel is notified
        with self.assertRaises(OSError):
            self.run_(self.tree.hide_replaced("/e", f"/{HIDDEN}3"))
        for name in "abce":
            self.run_(self.tree.release(files[name]))
