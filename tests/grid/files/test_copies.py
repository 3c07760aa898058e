"""Test server-side copies, concatenation and conditional changes on a simulated grid."""

from __future__ import annotations

import io
from collections.abc import Sequence

from filegrid.client.rpc.feature_gates import heads_support
from filegrid.client.stat import Stat
from filegrid.client.write.concat import Concatenation
from filegrid.client.write.upload import StreamUpload
from filegrid.client.write.writer import FileWriter
from filegrid.errors import (
    AlreadyExists,
    InvalidRequest,
    IsAFolder,
    NoSuchPath,
    VersionConflict,
)
from filegrid.levels import Level
from filegrid.model import Role
from filegrid.protocol.wire.values_pb2 import Attributes
from tests.grid.case import CHUNK, GridCase, content


class CopyCase(GridCase):
    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(2)  # let the heads agree on a feature level


class Copies(CopyCase):
    def copy(self, source: str, target: str, **choices: object) -> Stat:
        return self.run_(self.client.copy(source, target, **choices))  # type: ignore[arg-type]

    def test_no_byte_moves(self) -> None:
        """A copy shares its source's chunks and attributes, and outlives the source."""
        data = content(3 * CHUNK + 5)
        self.put("/f", data, content_type="a/b", metadata={"k": "v"})
        stored = self.all_stored()
        copied = self.copy("/f", "/g")
        self.assertEqual((copied.content_type, copied.metadata), ("a/b", {"k": "v"}))
        self.assertEqual(copied.digest, self.run_(self.client.stat("/f")).digest)
        self.run_(self.client.remove("/f", now=True))
        self.grid.advance(10)
        self.assertEqual(self.read("/g"), data)
        self.assertEqual(self.all_stored(), stored)
        self.assertEqual(self.copy("/g", "/h", metadata={}).content_type, "")

    def test_refused(self) -> None:
        """A copy overwrites a file only on request, and rejects folders and missing paths."""
        self.put("/f", b"1")
        self.put("/g", b"2")
        self.run_(self.client.mkdir("/d"))
        for source, target, kind in (
            ("/f", "/g", AlreadyExists),
            ("/f", "/f", AlreadyExists),
            ("/f", "/d", IsAFolder),
            ("/d", "/h", IsAFolder),
            ("/no", "/h", NoSuchPath),
            ("/f", "/no/h", NoSuchPath),
        ):
            with self.assertRaises(kind):
                self.copy(source, target)
        self.assertEqual(self.read("/g"), b"2")
        self.copy("/f", "/f", overwrite=True)
        self.copy("/f", "/g", overwrite=True)
        self.assertEqual((self.read("/f"), self.read("/g")), (b"1", b"1"))

    def test_folder(self) -> None:
        """A recursive copy includes the whole folder and shares chunks with the source."""
        self.run_(self.client.mkdir("/a/b/empty", parents=True))
        names = [f"/a/{number}" for number in range(70)] + ["/a/b/f"]
        for name in names:
            self.put(name, name.encode())
        stored = self.all_stored()
        self.copy("/a", "/c", recursive=True)
        for name in names:
            self.assertEqual(self.read(f"/c{name[2:]}"), name.encode())
        self.assertTrue(self.run_(self.client.stat("/c/b/empty")).is_folder)
        self.assertEqual(self.all_stored(), stored)
        with self.assertRaises(AlreadyExists):
            self.copy("/a", "/c", recursive=True)
        self.put("/c/b/f", b"changed", overwrite=True)
        self.put("/c/more", b"")
        self.copy("/a", "/c", recursive=True, overwrite=True)
        self.assertEqual(self.read("/c/b/f"), b"/a/b/f")
        self.assertEqual(self.read("/c/more"), b"")
        for target in ("/a", "/a/b/d"):
            with self.assertRaises(InvalidRequest):
                self.copy("/a", target, recursive=True, overwrite=True)

    def test_wants_more_replicas(self) -> None:
        """A copy soon gets the number of replicas that its folder's policy requires."""
        operator = self.new_client("operator-1", role=Role.OPERATOR)
        self.run_(self.client.mkdir("/safe"))
        self.run_(operator.set_policy("/safe", replication=5))
        self.run_(operator.close())
        self.put("/f", content(CHUNK))
        self.assertEqual(self.copy("/f", "/safe/f").replication, 5)
        self.until_healthy()
        self.assertEqual(len(self.holders("/safe/f")), 5)


class Joined(CopyCase):
    def join(self, *lengths: int, chunk_bytes: int = CHUNK) -> tuple[int, Stat]:
        """Join files of the given lengths; return the number of new chunks and the result's
        stat.
        """
        parts = [content(length, seed=number) for number, length in enumerate(lengths)]
        names = [f"/part-{number}" for number in range(len(parts))]
        for name, part in zip(names, parts, strict=True):
            self.run_(self.write(name, part, chunk_bytes))
        before = self.all_stored()
        joined = self.run_(self.client.join(names, "/whole", overwrite=True))
        self.assertEqual(self.read("/whole"), b"".join(parts))
        self.assertEqual(self.read("/part-0"), parts[0])
        return len(self.all_stored() - before), joined

    async def write(self, path: str, data: bytes, chunk_bytes: int) -> None:
        writer = await self.client.open_write(path, overwrite=True, chunk_bytes=chunk_bytes)
        await writer.write(data)
        await writer.publish()

    def test_whole_chunks(self) -> None:
        """Joining parts that end on chunk boundaries, except for the last, stores no new chunks."""
        for lengths in (
            (CHUNK, CHUNK, 5),
            (2 * CHUNK, 0, CHUNK, 3 * CHUNK + 1),
            (CHUNK + 65536, CHUNK + 65536, 65536),  # the chunk size equals the part size
            (7,),
            (0, 0),
            (5, 0),
        ):
            chunk_bytes = max(CHUNK, lengths[0] if lengths[0] < 2 * CHUNK else 0)
            chunk_bytes -= chunk_bytes % 65536
            self.assertEqual(self.join(*lengths, chunk_bytes=chunk_bytes)[0], 0, lengths)

    def test_odd_lengths(self) -> None:
        """Joining rewrites only the data that follows the first unaligned boundary."""
        stored, joined = self.join(CHUNK, 2 * CHUNK, 10, CHUNK, 3)
        self.assertEqual((stored, joined.chunk_count), (2, 5))
        stored, joined = self.join(10, CHUNK)
        self.assertEqual((stored, joined.chunk_count), (2, 2))

    def test_source_replaced(self) -> None:
        """A join creates no file if a source is replaced while data is being rewritten."""
        pour = Concatenation._copy_data

        async def replace_then_pour(
            joint: Concatenation, stats: Sequence[Stat], writer: StreamUpload
        ) -> None:
            await self.client.write_bytes("/part-0", b"", overwrite=True)
            await pour(joint, stats, writer)

        self.patch(Concatenation, "_copy_data", replace_then_pour)
        with self.assertRaises(VersionConflict):
            self.join(CHUNK, 10, CHUNK)
        with self.assertRaises(NoSuchPath):
            self.read("/whole")

    def test_refused(self) -> None:
        """A join rejects an empty list, and names any source that is missing or a folder."""
        self.put("/f", b"1")
        self.run_(self.client.mkdir("/d"))
        for sources, kind in ((["/f", "/no"], NoSuchPath), (["/f", "/d"], IsAFolder)):
            with self.assertRaises(kind) as caught:
                self.run_(self.client.join(sources, "/whole"))
            self.assertEqual(caught.exception.subject, sources[1])
        with self.assertRaises(InvalidRequest):
            self.run_(self.client.join([], "/whole"))

    def test_known_already(self) -> None:
        """A join accepts entries from a listing, and follows symbolic links among them."""
        self.put("/f", b"1")
        link = FileWriter(
            context=self.client.access,
            path="/link",
            replication=None,
            overwrite=False,
            attributes=Attributes(link=b"f"),
        )
        self.run_(link.from_bytes(b""))
        listed = self.run_(self.client.list_page("/"))[0]
        self.assertEqual([one.kind for one in listed], ["file", "link"])
        self.run_(self.client.join(listed, "/whole"))
        self.assertEqual(self.read("/whole"), b"11")

    def test_log_that_grows(self) -> None:
        """Appended files, whose chunks consist of extents, can be joined like any other."""
        data = content(3 * CHUNK)
        for name in ("/one", "/two"):
            for start in range(0, len(data), CHUNK // 2):
                self.run_(self.client.append(name, data[start : start + CHUNK // 2]))
        self.run_(self.client.join(["/one", "/two", "/one"], "/two", overwrite=True))
        self.assertEqual(self.read("/two"), 3 * data)


class Redundancy(CopyCase):
    settings = {"trash_seconds": 0}

    def test_fewer_replicas_are_left(self) -> None:
        """A shared chunk loses its extra replicas when the file that needed them is removed."""
        self.put("/a", content(CHUNK), replication=5)
        self.run_(self.client.copy("/a", "/b", replication=2))
        self.assertEqual(len(self.holders("/b")), 5)
        self.run_(self.client.remove("/a"))
        self.grid.advance(20)
        self.assertEqual(len(self.holders("/b")), 2)


class Conditions(CopyCase):
    def test_version(self) -> None:
        """A conditional change applies only if the file has the given version."""
        client = self.client
        first = self.run_(client.write_bytes("/f", b"1")).version
        second = self.run_(client.write_bytes("/f", b"2", if_version=first)).version
        other = self.run_(client.write_bytes("/g", b"3")).version
        for refused in (
            client.write_bytes("/f", b"no", if_version=first),
            client.write_bytes("/f", content(9 * 1024 * 1024), if_version=first, overwrite=True),
            client.write_bytes("/no", b"no", if_version=first),
            client.put(io.BytesIO(b"no"), "/f", if_version=first),
            client.remove("/f", if_version=first),
            client.rename("/f", "/h", if_version=first),
            client.rename("/f", "/g", if_target_version=first),
            client.rename("/f", "/h", if_target_version=first),
            client.copy("/f", "/h", if_version=first),
            client.copy("/f", "/g", if_target_version=first, overwrite=True),
            client.join(["/f", "/g"], "/g", if_target_version=first),
        ):
            with self.assertRaises(VersionConflict):
                self.run_(refused)
        self.assertEqual((self.read("/f"), self.read("/g")), (b"2", b"3"))
        self.run_(client.copy("/f", "/g", if_version=second, if_target_version=other))
        self.assertEqual(self.read("/g"), b"2")
        self.run_(client.remove("/f", if_version=second))

    def test_no_version(self) -> None:
        """The impossible version 0 is rejected, not treated as an unconditional change."""
        self.put("/f", b"1")
        with self.assertRaises(InvalidRequest):
            self.run_(self.client.remove("/f", if_version=0))


class ForAKey(GridCase):
    def test_level(self) -> None:
        """A session that acts for an access key also discovers a newly raised feature level."""
        opened = self.run_(self.client.access.session.opened())
        self.assertLess(opened.log_level, Level.RIGHTS)
        self.grid.advance(2)
        session = self.client.acting_for("some-key").access.session
        self.assertTrue(self.run_(heads_support(session, Level.RIGHTS)))


class Metadata(CopyCase):
    def test_any_text(self) -> None:
        """Arbitrary Unicode in metadata is returned unchanged."""
        metadata = {"\u00e9": "e\u0301", " ": "\U0001f5c4 \u200f\u05d0", "K": "", "k": "="}
        self.put("/f", b"", metadata=metadata, content_type="a/b; c=\u00fc")
        stat = self.run_(self.client.stat("/f"))
        self.assertEqual((stat.metadata, stat.content_type), (metadata, "a/b; c=\u00fc"))

    def test_refused_early(self) -> None:
        """Invalid metadata is rejected before any data is uploaded."""
        stored = self.all_stored()
        for metadata in (
            {"k": "a\r\nb: c"},
            {"k": "\x85"},
            {"k": "\udcff"},
            {"": "v"},
            {"k": "\u00e9" * 4096},
        ):
            with self.assertRaises(InvalidRequest):
                self.put("/f", content(2 * CHUNK), metadata=metadata)
        with self.assertRaises(InvalidRequest):
            self.put("/f", content(2 * CHUNK), content_type="x" * 256)
        self.assertEqual(self.all_stored(), stored)

    def test_md5(self) -> None:
        """A writer can supply an MD5 when it publishes a file, and copies keep that MD5."""

        async def upload() -> Stat:
            writer = await self.client.open_write("/f", content_type="a/b")
            await writer.write(b"abc")
            return await writer.publish(md5=bytes(range(16)))

        stat = self.run_(upload())
        self.assertEqual((stat.md5, stat.content_type), (bytes(range(16)).hex(), "a/b"))
        self.assertEqual(self.run_(self.client.copy("/f", "/g")).md5, stat.md5)
