"""Test writing and reading files of various sizes and names."""

from __future__ import annotations

import io
from typing import Any

from filegrid.client.local.payload import SpooledPayload
from filegrid.errors import (
    AlreadyExists,
    DiskFailed,
    FolderNotEmpty,
    InvalidPath,
    InvalidRequest,
    IsAFolder,
    NoSuchPath,
    NotAFolder,
)
from filegrid.hashing import file_digest
from filegrid.head.healing.extent_merger import ExtentMerger
from filegrid.protocol.wire.head_pb2 import Manifest, ManifestPage
from tests.grid.case import CHUNK, GridCase, content


class Sizes(GridCase):
    def test_sizes(self) -> None:
        """Files of 0 bytes, about one chunk and several chunks are read back unchanged."""
        for size in (0, 1, 65536, CHUNK - 1, CHUNK, CHUNK + 1, 5 * CHUNK + 12345):
            data = content(size, seed=size)
            self.put(f"/f{size}", data)
            self.assertEqual(self.read(f"/f{size}"), data, size)
            stat = self.run_(self.client.stat(f"/f{size}"))
            _, digest = file_digest(io.BytesIO(data), CHUNK)
            self.assertEqual((stat.size, stat.digest), (size, digest.hex()))

    def test_ranges(self) -> None:
        """Range reads work across block and chunk boundaries, and stop at the end of the file."""
        data = content(2 * CHUNK + 1000)
        self.put("/f", data)
        for offset, length in (
            (0, 1),
            (65535, 2),
            (CHUNK - 1, 2),
            (100, 2 * CHUNK),
            (2 * CHUNK + 999, 1),
            (2 * CHUNK + 999, 500),
            (3 * CHUNK, 10),
        ):
            read = self.run_(self.client.read_bytes("/f", offset=offset, length=length))
            self.assertEqual(read, data[offset : offset + length], (offset, length))

    def test_stream(self) -> None:
        """A stream of unknown length is stored completely."""
        data = content(3 * CHUNK + 17)
        self.run_(self.client.put(io.BytesIO(data), "/s"))
        self.assertEqual(self.read("/s"), data)

    def test_stream_with_a_gap(self) -> None:
        """A stream cannot be published after a failed write, even if the error is ignored."""

        def append(payload: SpooledPayload, data: object) -> None:
            raise DiskFailed("cannot keep a chunk")

        writer = self.run_(self.client.open_write("/s"))
        self.run_(writer.write(b"one"))
        patch = self.patch(SpooledPayload, "append", append)
        with self.assertRaises(DiskFailed):
            self.run_(writer.write(b"two"))
        patch.restore()
        for work in (writer.write(b"three"), writer.publish()):
            with self.assertRaises(InvalidRequest):
                self.run_(work)
        self.run_(writer.abort())
        with self.assertRaises(NoSuchPath):
            self.run_(self.client.stat("/s"))

    def test_append(self) -> None:
        """Appends extend a file, and its digest covers the whole content."""
        parts = [content(size, seed=size) for size in (10, CHUNK, 2 * CHUNK - 5, 1)]
        for part in parts:
            self.run_(self.client.append("/log", part))
        whole = b"".join(parts)
        self.assertEqual(self.read("/log"), whole)
        _, digest = file_digest(io.BytesIO(whole), CHUNK)
        self.assertEqual(self.run_(self.client.stat("/log")).digest, digest.hex())

    def test_append_makes_whole(self) -> None:
        """The extents of a full chunk are merged, whatever the file's replication factor."""
        self.grid.advance(3)
        for replication in (1, 3):
            path = f"/{replication}"
            self.put(path, content(CHUNK // 2), replication=replication)
            self.run_(self.client.append(path, content(CHUNK // 2, 2)))
            self.grid.advance(5)
            chunk = self.manifest(path).chunks[0]
            self.assertEqual((len(chunk.parts), len(chunk.replicas)), (0, replication))

    def test_three_replicas_in_two_racks_at_least(self) -> None:
        """Every chunk is stored on three servers in at least two racks."""
        self.put("/f", content(4 * CHUNK))
        racks = {one.name: one.settings.node.rack for one in self.grid.chunk_servers}
        for index in range(4):
            holders = self.holders("/f", index)
            self.assertEqual(len(set(holders)), 3)
            self.assertGreaterEqual(len({racks[name] for name in holders}), 2)

    def test_replication_of_a_file(self) -> None:
        """A file gets the requested number of replicas."""
        self.put("/one", content(100), replication=1)
        self.put("/five", content(100), replication=5)
        self.assertEqual(len(self.holders("/one")), 1)
        self.assertEqual(len(self.holders("/five")), 5)


class WithoutTrash(GridCase):
    settings = {"trash_seconds": 0}

    def test_append_makes_whole_later(self) -> None:
        """Extents are merged even if the file gets a new version while the merge is pending."""
        store = ExtentMerger._assemble

        async def slow(wholes: ExtentMerger, *args: Any) -> Any:
            await wholes._runtime.sleep(5)
            return await store(wholes, *args)

        self.patch(ExtentMerger, "_assemble", slow)
        self.grid.advance(3)
        for path in ("/first", "/second"):
            self.put(path, content(CHUNK // 2))
            self.run_(self.client.append(path, content(CHUNK // 2, 2)))
        self.run_(self.client.append("/second", b"more"))
        self.grid.advance(15)
        request = Manifest(content_id=self.run_(self.client.stat("/second")).content_id)
        request.knows_parts = True  # otherwise this request would itself trigger a merge
        page = self.run_(self.client.access.session.call(request, ManifestPage))
        self.assertEqual(len(page.chunks[0].parts), 0)


class Names(GridCase):
    def test_any_utf_8(self) -> None:
        """Any UTF-8 string is a valid name; NFC and NFD spellings are different files."""
        names = ["/\u00e9", "/e\u0301", "/ ", "/\n", "/...", "/\U0001f5c4", "/" + "x" * 255]
        for number, name in enumerate(names):
            self.put(name, bytes([number]))
        for number, name in enumerate(names):
            self.assertEqual(self.read(name), bytes([number]))

    def test_refused_paths(self) -> None:
        """Relative or overlong paths, empty names, dot names and NUL raise InvalidPath."""
        long = "/" + "/".join(["x" * 200] * 21)
        for path in ("a", "", "//a", "/a//b", "/a/../b", "/.", "/a\0b", "/" + "x" * 256, long):
            with self.assertRaises(InvalidPath):
                self.put(path, b"")

    def test_put_over_a_file(self) -> None:
        """An existing file is replaced only if overwrite is set."""
        self.put("/f", b"old")
        with self.assertRaises(AlreadyExists):
            self.put("/f", b"new")
        self.assertEqual(self.read("/f"), b"old")
        self.put("/f", b"new", overwrite=True)
        self.assertEqual(self.read("/f"), b"new")

    def test_folders(self) -> None:
        """Folders can be created, listed, renamed with their contents, and removed."""
        client = self.client
        self.run_(client.mkdir("/a/b/c", parents=True))
        self.put("/a/b/f", b"1")
        with self.assertRaises(FileExistsError):
            self.run_(client.mkdir("/a"))
        with self.assertRaises(NoSuchPath):
            self.put("/x/y", b"")
        with self.assertRaises(NotAFolder):
            self.put("/a/b/f/g", b"")
        with self.assertRaises(IsAFolder):
            self.put("/a/b", b"", overwrite=True)
        self.run_(client.rename("/a/b", "/moved"))
        self.assertEqual(self.read("/moved/f"), b"1")
        with self.assertRaises(NoSuchPath):
            self.read("/a/b/f")
        with self.assertRaises(FolderNotEmpty):
            self.run_(client.remove("/moved"))
        self.run_(client.remove("/moved", recursive=True))
        self.assertEqual(self.listed("/"), ["/a"])

    def test_long_listing(self) -> None:
        """A listing of several pages is complete and sorted by name."""
        for number in range(30):
            self.put(f"/f{number:02}", b"")
        from filegrid.client import namespace

        self.patch(namespace, "LIST_PAGE", 7)
        self.assertEqual(self.listed("/"), [f"/f{number:02}" for number in range(30)])

        async def first() -> str:
            listing = self.client.listdir("/")
            stat = await anext(listing)
            await listing.aclose()  # discarding the prefetched page is harmless
            return stat.path

        self.assertEqual(self.run_(first()), "/f00")

    def listed(self, path: str) -> list[str]:
        async def names() -> list[str]:
            return [stat.path async for stat in self.client.listdir(path)]

        return self.run_(names())

    def test_keys(self) -> None:
        """Keys can be listed under any prefix, sorted by full path or grouped by a delimiter."""
        self.run_(self.client.mkdir("/b/a/empty", parents=True))
        for path in ("/b/a/f", "/b/a-b", "/b/a0"):
            self.put(path, b"")
        page = self.run_(self.client.list_keys("/b/a", limit=2))
        self.assertEqual([stat.path for stat in page.keys], ["/b/a-b", "/b/a/f"])
        rest = self.run_(self.client.list_keys("/b/a", after=page.after or ""))
        self.assertEqual(([stat.path for stat in rest.keys], rest.after), (["/b/a0"], None))
        page = self.run_(self.client.list_keys("/b/", delimiter="/"))
        self.assertEqual(
            ([stat.path for stat in page.keys], page.groups), (["/b/a-b", "/b/a0"], ["/b/a/"])
        )
