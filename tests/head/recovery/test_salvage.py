"""Tests for reconstructing files from chunk headers."""

from __future__ import annotations

import sqlite3

from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.recovery.rebuild import RebuildResult, initialize_empty_state, rebuild
from filegrid.head.recovery.salvage import Salvage, SalvagedVersion
from filegrid.head.state.namespace import Namespace
from filegrid.levels import Level
from filegrid.model import BLOCK_BYTES, ContentId, SessionId, digest_over, unique_id
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as values
from filegrid.protocol.wire.chunk_pb2 import ChunkHeader, ChunkOrigin
from filegrid.protocol.wire.values_pb2 import ChunkRef

CHUNK = 4 * BLOCK_BYTES
SESSION = SessionId(1 << 48 | 5)


def header(
    content: int,
    index: int,
    *,
    number: int = 0,
    length: int = CHUNK,
    path: str = "/f",
    count: int = 0,
    chunk_bytes: int = CHUNK,
    base: int = 0,
    inherited: int = 0,
    after: int = 0,
    written_ms: int = 0,
    session: SessionId = SESSION,
) -> ChunkHeader:
    chunk_id = unique_id(session, number or content * 100 + index + 1)
    return ChunkHeader(
        grid_id="g",
        chunk=ChunkRef(id=chunk_id, length=length, digest=chunk_id * 2),
        origin=ChunkOrigin(
            content_id=unique_id(session, content),
            path=path,
            index=index,
            chunk_bytes=chunk_bytes,
            chunk_count=count,
            replication=2,
            base_content_id=unique_id(session, base) if base else b"",
            inherited_chunks=inherited,
            inherited_chunk_id=unique_id(session, after) if after else b"",
            written_ms=written_ms or content,
        ),
    )


def salvaged(*headers: ChunkHeader) -> Salvage:
    salvage = Salvage()
    for one in headers:
        salvage.add(one)
    return salvage


def versions(*headers: ChunkHeader) -> list[SalvagedVersion]:
    return list(salvaged(*headers).versions())


class Versions(SynchronousTestCase):
    def test_whole(self) -> None:
        """A version is complete if all its chunks are found, in any order."""
        (one,) = versions(header(1, 2, length=9, count=3), header(1, 0), header(1, 1), header(1, 0))
        self.assertTrue(one.whole)
        self.assertEqual([chunk.length for chunk in one.runs[0]], [CHUNK, CHUNK, 9])

    def test_missing(self) -> None:
        """A version that lacks its first, a middle or its last chunk is incomplete and is split
        into runs.
        """
        for kept, runs in (((1, 2), [1]), ((0, 2), [0, 2]), ((0, 1), [0])):
            (one,) = versions(*(header(1, index, count=3) for index in kept))
            self.assertFalse(one.whole)
            self.assertEqual(sorted(one.runs), runs)

    def test_end_unknown(self) -> None:
        """If no header gives the chunk count, only a short last chunk marks the end of the file."""
        for length, whole in ((CHUNK, False), (CHUNK - 1, True), (BLOCK_BYTES, True)):
            (one,) = versions(header(1, 0), header(1, 1, length=length))
            self.assertEqual(one.whole, whole, length)

    def test_older_release(self) -> None:
        """Headers without the newer fields are accepted; a version is complete only if the chunks
        prove it.
        """

        def bare(index: int, length: int) -> ChunkHeader:
            full = header(1, index, length=length)
            origin = ChunkOrigin(content_id=full.origin.content_id, path="/f", index=index)
            return ChunkHeader(grid_id="g", chunk=full.chunk, origin=origin)

        (one,) = versions(bare(0, CHUNK), bare(1, 10))
        self.assertTrue(one.whole)
        self.assertEqual(one.chunk_bytes, CHUNK)
        (one,) = versions(bare(0, 10))
        self.assertEqual((one.whole, one.chunk_bytes), (True, BLOCK_BYTES))
        (one,) = versions(bare(0, CHUNK))
        self.assertFalse(one.whole)

    def test_retried_write(self) -> None:
        """If a chunk was written several times, the last attempt is used."""
        (one,) = versions(
            header(1, 0, number=900, count=1), header(1, 0, number=901), header(1, 0, number=7)
        )
        self.assertEqual(one.runs[0][0].id, unique_id(SESSION, 901))

    def test_appended(self) -> None:
        """An appended version includes the chunks that it inherited through any number of earlier
        appends.
        """
        first = [header(1, index, count=3, length=CHUNK if index < 2 else 5) for index in range(3)]
        second = [header(2, 2, base=1, inherited=2), header(2, 3, base=1, inherited=2, length=5)]
        third = header(3, 3, base=2, inherited=3, length=6)
        one, two, three = versions(*first, *second, third)
        self.assertTrue(one.whole and two.whole and three.whole)
        self.assertEqual([chunk.length for chunk in three.runs[0]], [CHUNK, CHUNK, CHUNK, 6])
        self.assertEqual(three.runs[0][2].id, two.runs[0][2].id)
        (alone,) = versions(third)
        self.assertFalse(alone.whole)

    def test_intermediate_versions_collected(self) -> None:
        """An appended version is complete even though the short last chunks of earlier versions
        were rewritten and garbage collected.
        """
        first = [header(1, index, count=3) for index in range(2)]  # chunks 101 and 102
        second = [header(2, 2, inherited=2, after=102, count=4)]  # chunk 203; the short one is gone
        fourth = [header(4, 3, inherited=3, after=203, length=6, count=4)]  # version 3 is gone
        whole = {one.content_id: one for one in versions(*first, *second, *fourth)}
        last = whole[ContentId(unique_id(SESSION, 4))]
        self.assertTrue(last.whole)
        numbers = (101, 102, 203, 404)
        self.assertEqual([one.id for one in last.runs[0]], [unique_id(SESSION, n) for n in numbers])

    def test_dropped_base_chunk_is_excluded(self) -> None:
        """A chunk of the base version that the append did not keep is never included."""
        base = [header(1, index, count=3) for index in range(3)]
        two = versions(*base, header(2, 2, base=1, inherited=1, length=5))[1]
        self.assertFalse(two.whole)
        self.assertEqual(sorted(two.runs), [0, 2])
        self.assertEqual(two.runs[2][0].length, 5)

    def test_changed_in_the_middle(self) -> None:
        """A version edited in the middle, and a later append to it, consist of their own chunks and
        those listed as kept, never of a chunk that the edit replaced.
        """
        first = [header(1, index, count=4, length=CHUNK if index < 3 else 5) for index in range(4)]
        second = header(2, 0, count=4)
        second.origin.kept.extend([b"", *(one.chunk.id for one in first[1:])])
        third = header(3, 3, inherited=3, after=103, length=6, count=4)
        third.origin.kept.extend([second.chunk.id, *(one.chunk.id for one in first[1:3])])
        _, two, three = versions(*first, second, third)
        self.assertTrue(two.whole and three.whole)
        numbers = {2: (201, 102, 103, 104), 3: (201, 102, 103, 304)}
        for one, found in zip(numbers.values(), (two, three), strict=True):
            self.assertEqual(
                [chunk.id for chunk in found.runs[0]], [unique_id(SESSION, n) for n in one]
            )
        without_second = versions(*first, third)[1]
        self.assertEqual((without_second.whole, [*without_second.runs]), (False, [1]))

    def test_without_a_content(self) -> None:
        """A chunk whose header has no content id is ignored."""
        self.assertEqual(
            versions(ChunkHeader(chunk=header(1, 0).chunk, origin=ChunkOrigin(path="/f"))), []
        )


class Extents(SynchronousTestCase):
    """Appends that added extents instead of rewriting the file's last chunk."""

    def setUp(self) -> None:
        self.old = header(1, 1, length=3 * BLOCK_BYTES + 5, count=2)
        first, second = BLOCK_BYTES, 2 * BLOCK_BYTES
        self.one = self.part(2, first + 9, (3 * BLOCK_BYTES, 102))
        self.two = self.part(3, 8, (3 * BLOCK_BYTES, 102), (3 * BLOCK_BYTES + first, 202))
        self.second = second

    def part(self, content: int, length: int, *before: tuple[int, int]) -> ChunkHeader:
        """Return the header of an extent of a file's second chunk. `before` gives the end offset
        and chunk number of each earlier extent.
        """
        made = header(content, 1, length=length, count=2, inherited=1, after=101)
        start = 0
        for end, number in before:
            made.origin.before.add(start=start, chunk_id=unique_id(SESSION, number))
            start = end
        made.origin.start = start
        made.origin.whole.CopyFrom(ChunkRef(length=start + length, digest=bytes([content]) * 32))
        return made

    def test_whole(self) -> None:
        """All extents of a chunk are found, whichever versions they were written for."""
        whole = versions(header(1, 0), self.old, self.one, self.two)
        self.assertEqual([one.whole for one in whole], [True, True, True])
        chunk = whole[2].runs[0][1]
        self.assertEqual((chunk.id, chunk.length), (b"", 4 * BLOCK_BYTES + 8))
        self.assertEqual(
            [part.start for part in chunk.parts], [0, 3 * BLOCK_BYTES, 4 * BLOCK_BYTES]
        )
        ids = [unique_id(SESSION, number) for number in (102, 202, 302)]
        self.assertEqual([part.chunk.id for part in chunk.parts], ids)

    def test_incomplete(self) -> None:
        """A version with a missing extent is incomplete, and its remaining data is kept."""
        (one,) = [one for one in versions(header(1, 0), self.old, self.two) if not one.whole]
        self.assertEqual([chunk.length for run in one.runs.values() for chunk in run], [CHUNK, 8])

    def test_merged(self) -> None:
        """If the extents have been merged, the merged chunk is used."""
        again = header(
            3, 1, number=999, length=4 * BLOCK_BYTES + 8, count=2, inherited=1, after=101
        )
        found = versions(header(1, 0), self.old, self.one, self.two, again)[2]
        self.assertEqual((found.whole, found.runs[0][1].id), (True, unique_id(SESSION, 999)))

    def test_append_during_merge(self) -> None:
        """An append that raced with a merge is recovered although the extents that it names are
        gone.
        """
        length = 4 * BLOCK_BYTES + 9
        whole = header(2, 1, number=999, length=length, count=2, inherited=1, after=101)
        for start, number in ((0, 102), (3 * BLOCK_BYTES, 202)):
            whole.origin.before.add(start=start, chunk_id=unique_id(SESSION, number))
        _, second, third = versions(header(1, 0), whole, self.two)
        self.assertEqual((second.whole, third.whole), (True, True))
        ids = [part.chunk.id for part in third.runs[0][1].parts]
        self.assertEqual(ids, [unique_id(SESSION, 999), unique_id(SESSION, 302)])
        whole.chunk.length = CHUNK
        later = header(4, 2, length=5, count=3, inherited=2, after=202)
        self.assertTrue(versions(header(1, 0), whole, later)[-1].whole)


class Rebuilding(SynchronousTestCase):
    def setUp(self) -> None:
        self.database = sqlite3.connect(":memory:", isolation_level=None)
        self.namespace = Namespace(self.database)
        self.index = 0

    def apply(self, **change: object) -> journal.Outcome:
        self.index += 1
        command = journal.Command(wall_ms=50, client="c", **change)  # type: ignore[arg-type]
        entry = journal.Entry(epoch=1, index=self.index, command=command)
        (outcome,) = self.namespace.apply([entry])
        self.assertFalse(outcome.HasField("fault"), outcome)
        return outcome

    def publish(self, once: values.Once, *headers: ChunkHeader) -> None:
        origin = headers[0].origin
        publish = values.Publish(
            path=origin.path,
            content_id=origin.content_id,
            chunks=[one.chunk for one in headers],
            size=sum(one.chunk.length for one in headers),
            digest=digest_over(one.chunk.digest for one in headers),
            replication=2,
            chunk_bytes=CHUNK,
        )
        self.apply(publish=publish, once=once)

    def rebuild(self, *headers: ChunkHeader) -> RebuildResult:
        return rebuild(self.database, salvaged(*headers), replication=3)

    def listed(self, path: str = "/") -> dict[str, int]:
        nodes = self.namespace.list_folder(path, "", 100).nodes
        return {node.path: node.size for node in nodes}

    def check_counts(self) -> None:
        (chunks,) = self.database.execute(
            """SELECT count(DISTINCT chunk_id) FROM chunks JOIN contents USING (content_id)
            WHERE chunk_id <> x''"""
        ).fetchone()
        self.assertEqual(self.namespace.counts().chunks, chunks)
        files, size = self.database.execute(
            "SELECT count(*), total(size) FROM contents JOIN nodes ON id = node WHERE kind = 1"
        ).fetchone()
        self.assertEqual(self.namespace.counts().files, files)
        self.assertEqual(self.namespace.counts().bytes, size)

    def test_from_nothing(self) -> None:
        """Complete files are restored at their paths, with parent folders; the rest goes to
        /lost+found.
        """
        initialize_empty_state(self.database, "g")
        rebuilt = self.rebuild(
            header(1, 0, path="/a/b/f", count=2),
            header(1, 1, path="/a/b/f", length=7),
            header(2, 1, path="/g", count=3),
            header(3, 0, path="", count=1),
        )
        self.assertEqual((rebuilt.found, len(rebuilt.lost)), (1, 2))
        self.assertEqual(self.listed("/a/b"), {"/a/b/f": CHUNK + 7})
        node = self.namespace.stat("/a/b/f")
        chunks, _ = self.namespace.manifest(node.content_id, 0, 10)
        self.assertEqual([chunk.length for chunk in chunks], [CHUNK, 7])
        self.assertEqual(node.digest, digest_over(chunk.digest for chunk in chunks))
        self.assertEqual(node.replication, 2)
        self.assertEqual(sorted(rebuilt.lost), sorted(
            [f"/lost+found/g.{unique_id(SESSION, 2).hex()}/",
             f"/lost+found/unnamed.{unique_id(SESSION, 3).hex()}"]
        ))  # fmt: skip
        parts = self.listed(rebuilt.lost[0].rstrip("/"))
        self.assertEqual(list(parts.values()), [CHUNK])
        self.check_counts()

    def test_attributes(self) -> None:
        """The writer's attributes are restored, also after appends; invalid attributes are
        dropped.
        """
        initialize_empty_state(self.database, "g")
        first, other = header(1, 0, number=3), header(5, 0, path="/g", count=1)
        first.origin.attributes.mode = 0o600
        first.origin.attributes.modified_ns = 7
        other.origin.attributes.mode = 0o4755
        self.rebuild(first, header(2, 1, inherited=1, after=3, length=9), other)
        node = self.namespace.stat("/f")
        self.assertEqual(node.size, CHUNK + 9)
        self.assertEqual((node.attributes.mode, node.attributes.modified_ns), (0o600, 7))
        self.assertFalse(self.namespace.stat("/g").HasField("attributes"))
        self.assertEqual(self.namespace.registers().level, Level.ATTRIBUTES)

    def test_extents(self) -> None:
        """A file whose last chunk consists of extents is restored with those extents."""
        initialize_empty_state(self.database, "g")
        parts = Extents()
        parts.setUp()
        rebuilt = self.rebuild(header(1, 0), parts.old, parts.one, parts.two)
        node = self.namespace.stat("/f")
        self.assertEqual(node.size, CHUNK + 4 * BLOCK_BYTES + 8)
        chunks, _ = self.namespace.manifest(node.content_id, 0, 10)
        self.assertEqual([len(chunk.parts) for chunk in chunks], [0, 3])
        self.assertEqual(self.namespace.registers().level, Level.PARTS)
        self.assertEqual(len(rebuilt.lost), 2)
        self.check_counts()

    def test_merged_since_the_backup(self) -> None:
        """Extents that the backup names but that were merged later are replaced by the merged
        chunk.
        """
        initialize_empty_state(self.database, "g")
        parts = Extents()
        parts.setUp()
        self.rebuild(header(1, 0), parts.old, parts.one)
        whole = header(2, 1, number=999, count=2, inherited=1, after=101)
        whole.chunk.length = parts.one.origin.whole.length
        whole.chunk.digest = parts.one.origin.whole.digest
        whole.origin.before.extend(parts.one.origin.before)
        whole.origin.before.add(start=3 * BLOCK_BYTES, chunk_id=parts.one.chunk.id)
        rebuilt = self.rebuild(header(1, 0), parts.old, whole)
        self.assertEqual((rebuilt.lacking, rebuilt.found, rebuilt.lost), (0, 0, []))
        chunks, _ = self.namespace.manifest(self.namespace.stat("/f").content_id, 0, 10)
        self.assertEqual([one.id for one in chunks], [header(1, 0).chunk.id, whole.chunk.id])
        self.check_counts()

    def test_newest_gets_the_path(self) -> None:
        """The newer of two versions gets the path, and the older is kept in /lost+found."""
        initialize_empty_state(self.database, "g")
        rebuilt = self.rebuild(
            header(1, 0, count=1, length=1, written_ms=20),
            header(2, 0, count=1, length=2, written_ms=10),
        )
        self.assertEqual(self.listed()["/f"], 1)
        self.assertEqual(list(self.listed("/lost+found").values()), [2])
        self.assertEqual(rebuilt.found, 2)
        self.check_counts()

    def test_path_conflict(self) -> None:
        """A file goes to /lost+found if its parent is a file or its path is taken by a folder."""
        initialize_empty_state(self.database, "g")
        rebuilt = self.rebuild(
            header(1, 0, count=1, path="/lost+found"),
            header(2, 0, count=1, path="/a"),
            header(3, 0, count=1, path="/a/b"),
            header(4, 0, count=1, path="/c/d"),
            header(5, 0, count=1, path="/c"),
            header(6, 0, count=1, path="not/absolute"),
        )
        self.assertEqual((rebuilt.found, len(rebuilt.lost)), (3, 3))
        self.assertEqual(set(self.listed()), {"/a", "/c", "/lost+found", "/lost+found.1"})
        self.assertEqual(len(self.listed("/lost+found.1")), 3)
        self.check_counts()

    def test_on_a_backup(self) -> None:
        """Files in the backup are kept, uploads that it shows as abandoned are skipped, and newer
        files are added.
        """
        self.apply(
            create_grid=journal.CreateGrid(grid_id="g", lineage=1, founding=bytes(16)),
        )
        ended = self.apply(open_session=values.OpenSession()).session
        alive = self.apply(open_session=values.OpenSession()).session
        old = [
            header(1, 0, session=SessionId(alive), path="/old"),
            header(1, 1, session=SessionId(alive), path="/old", length=3),
        ]
        self.publish(values.Once(session=alive, sequence=1), *old)
        self.apply(close_session=values.CloseSession(), once=values.Once(session=ended, sequence=1))
        later = SessionId(alive + 1)
        rebuilt = self.rebuild(
            old[0],
            header(2, 0, session=SessionId(ended), path="/refused", count=1),
            header(3, 0, session=SessionId(alive), path="/new", count=1),
            header(4, 0, session=later, path="/old", count=1, length=8, written_ms=60),
        )
        self.assertEqual((rebuilt.found, rebuilt.given_up, rebuilt.lacking), (2, 1, 1))
        self.assertEqual(set(self.listed()), {"/new", "/old", "/lost+found"})
        self.assertEqual(self.listed()["/old"], 8)
        self.assertEqual(list(self.listed("/lost+found").values()), [CHUNK + 3])
        self.check_counts()

    def test_backup_during_publication(self) -> None:
        """A large file that was being published during the backup is recovered from its chunks."""
        self.apply(create_grid=journal.CreateGrid(grid_id="g", lineage=1, founding=bytes(16)))
        session = SessionId(self.apply(open_session=values.OpenSession()).session)
        chunks = [header(1, index, session=session, count=3, path="/long") for index in range(3)]
        stage = values.StageChunks(
            content_id=chunks[0].origin.content_id,
            first_index=0,
            chunks=[one.chunk for one in chunks[:2]],
        )
        self.apply(stage_chunks=stage, once=values.Once(session=session, sequence=1))
        self.rebuild(*chunks)
        self.assertEqual(self.listed(), {"/long": 3 * CHUNK})
        self.check_counts()

    def test_appended_and_incomplete(self) -> None:
        """Versions that share chunks are all restored, and each chunk is counted once."""
        initialize_empty_state(self.database, "g")
        rebuilt = self.rebuild(
            header(1, 0, count=2, written_ms=1),
            header(1, 1, length=5, count=2, written_ms=1),
            header(2, 1, base=1, inherited=1, length=9, count=2, written_ms=2),
            header(3, 3, base=1, inherited=1, length=9, count=4, written_ms=3),
        )
        self.assertEqual(self.listed()["/f"], CHUNK + 9)
        self.assertEqual(len(rebuilt.lost), 2)
        self.check_counts()
