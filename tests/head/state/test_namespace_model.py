"""Tests that compare the namespace with a simple model under random operations."""

from __future__ import annotations

import sqlite3
import tempfile
from pathlib import Path
from typing import Any

from blake3 import blake3
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)
from twisted.trial import unittest

from filegrid.errors import GridError
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.view import NamespaceTotals
from filegrid.levels import LATEST
from filegrid.model import (
    BLOCK_BYTES,
    Chunk,
    ChunkId,
    Digest,
    Extent,
    digest_of,
    digest_over,
)
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.simulation.clients.tree_model import PathComponents, TreeModel
from tests.head.entries import CHUNK_BYTES, TRASH_MS, Driver, publication

BLOCKS = CHUNK_BYTES // BLOCK_BYTES
NAMES = st.sampled_from(["a", "b", "c"])
PATHS = st.lists(NAMES, min_size=1, max_size=4).map(tuple)


def text(path: PathComponents) -> str:
    return "/" + "/".join(path)


class Model(TreeModel[tuple[Chunk, ...]]):
    """The simulator's model of the tree, extended with a trash.

    :ivar due_ms: the time at which files trashed now are purged.
    """

    due_ms = 0

    def __init__(self) -> None:
        super().__init__()
        self.trash: list[tuple[int, list[tuple[Chunk, ...]]]] = []

    def remove_subtree(self, path: PathComponents) -> None:
        self.trash.append((self.due_ms, self.files(path)))
        super().remove_subtree(path)

    def files(self, path: PathComponents = ()) -> list[tuple[Chunk, ...]]:
        contents = [self.nodes[one] for one in self.below(path)]
        return [chunks for chunks in contents if chunks is not None]

    def contents(self) -> list[tuple[Chunk, ...]]:
        """Return the chunks of every file, including those in the trash."""
        return self.files() + [chunks for _, gone in self.trash for chunks in gone]

    def named(self) -> set[bytes]:
        return {one.id for chunks in self.contents() for chunk in chunks for one in chunk.stored}

    def replace(self, index: int, old: Chunk, new: Chunk) -> None:
        def replaced(chunks: tuple[Chunk, ...]) -> tuple[Chunk, ...]:
            same = len(chunks) > index and chunks[index] == old
            return (*chunks[:index], new, *chunks[index + 1 :]) if same else chunks

        for path, chunks in self.nodes.items():
            if chunks is not None:
                self.nodes[path] = replaced(chunks)
        self.trash = [(due, [replaced(one) for one in gone]) for due, gone in self.trash]


class Comparison(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.grid = Driver()
        self.grid.does(raise_level=journal.RaiseLevel(level=LATEST))
        self.model = Model()
        self.published: set[bytes] = set()
        self.released: set[bytes] = set()

    def teardown(self) -> None:
        """Check that the log produces the same state when applied in batches, or in an open
        transaction with reads in between.
        """
        log, dump = self.grid.log, self.grid.dump()
        self.grid.database.close()
        for size in (4, len(log)):
            self.assert_dump(log, size, dump)
        for reads_every in (1, 5, len(log)):
            self.assert_dump(log, 1, dump, reads_every)

    def assert_dump(
        self, log: list[journal.Entry], size: int, dump: list[str], reads_every: int = 0
    ) -> None:
        database = sqlite3.connect(":memory:")
        namespace = Namespace(database)
        for start in range(0, len(log), size):
            namespace.apply(log[start : start + size], hold=reads_every > 0)
            if reads_every and start % reads_every == 0:
                assert namespace.registers().applied_index == start + 1
        namespace.commit()
        namespace.persist_inline()
        assert list(database.iterdump()) == dump, (size, reads_every)
        database.close()

    @rule(back=st.integers(1, 8))
    def repeat(self, back: int) -> None:
        """Retry a recent command, which must have no effect in the same batch or a later one."""
        command = self.grid.log[max(-back, -len(self.grid.log))].command
        if command.HasField("once"):
            self.grid.apply(command)

    def agree(self, outcome: journal.Outcome, change: Any, *args: Any, now: bool = False) -> None:
        """Apply `change` to the model, and check that its error code matches `outcome`.

        :param now: whether removed files bypass the trash.
        """
        self.model.due_ms = self.grid.now_ms + (0 if now else TRASH_MS)
        expected = wire.ERROR_CODE_UNSPECIFIED
        try:
            change(*args)
        except GridError as error:
            expected = error.code
        assert outcome.fault.code == expected, (outcome, change, args)

    @rule(path=PATHS, parents=st.booleans())
    def make(self, path: PathComponents, parents: bool) -> None:
        self.agree(self.grid.make(text(path), parents=parents), self.model.make, path, parents)

    @precondition(lambda self: self.published)
    @rule(path=PATHS, data=st.data())
    def use_again(self, path: PathComponents, data: st.DataObject) -> None:
        """Check that a second upload cannot reuse a chunk, even in the same batch."""
        used = data.draw(st.sampled_from(sorted(self.published)))
        again = self.grid.new_chunk()._replace(id=ChunkId(used))
        outcome = self.grid.put(text(path), again, self.grid.new_chunk(), replace=True)
        assert outcome.fault.code, outcome

    @rule(path=PATHS, count=st.integers(0, 2), replace=st.booleans())
    def publish(self, path: PathComponents, count: int, replace: bool) -> None:
        chunks = [self.grid.new_chunk() for _ in range(count)]
        outcome = self.grid.put(text(path), *chunks, replace=replace)
        self.published |= set(outcome.published)
        self.agree(outcome, self.model.write, path, tuple(chunks), replace)

    @precondition(lambda self: self.model.files())
    @rule(data=st.data(), kept=st.integers(0, 2))
    def append(self, data: st.DataObject, kept: int) -> None:
        files = [path for path, chunks in self.model.nodes.items() if chunks is not None]
        path = data.draw(st.sampled_from(sorted(files)))
        base = (self.model.nodes[path] or ())[:kept]
        chunk = self.grid.new_chunk()
        outcome = self.grid.put(
            text(path),
            chunk,
            before=base,
            base_version=self.grid.namespace.stat(text(path)).version,
            inherited_chunks=len(base),
        )
        self.published |= set(outcome.published)
        self.agree(outcome, self.model.write, path, (*base, chunk), True)

    @precondition(lambda self: any(self.model.files()))
    @rule(data=st.data(), blocks=st.integers(1, BLOCKS - 1))
    def add_part(self, data: st.DataObject, blocks: int) -> None:
        """Rewrite a chunk from a given block onward, and drop the chunks after it."""
        files = [path for path, chunks in self.model.nodes.items() if chunks]
        path = data.draw(st.sampled_from(sorted(files)))
        chunks = self.model.nodes[path] or ()
        index, start = data.draw(st.integers(0, len(chunks) - 1)), blocks * BLOCK_BYTES
        added = self.grid.new_chunk(CHUNK_BYTES - start)
        digest = Digest(blake3(added.id).digest())
        parts = chunks[index].parts or (Extent(0, chunks[index]),)
        parts = (*(part for part in parts if part.start < start), Extent(start, added))
        whole = Chunk(ChunkId(b""), CHUNK_BYTES, digest, parts)
        outcome = self.grid.put(
            text(path),
            before=[*chunks[:index], whole],
            base_version=self.grid.namespace.stat(text(path)).version,
            inherited_chunks=index,
            kept_bytes=start,
            added=added.to_wire(),
            whole_digest=digest,
        )
        self.published |= set(outcome.published)
        self.agree(outcome, self.model.write, path, (*chunks[:index], whole), True)

    @precondition(lambda self: any(chunk.parts for one in self.model.files() for chunk in one))
    @rule(data=st.data())
    def make_whole(self, data: st.DataObject) -> None:
        """Merge the extents of a chunk in every version that has them."""
        in_parts = {
            (index, chunk)
            for chunks in self.model.contents()
            for index, chunk in enumerate(chunks)
            if chunk.parts
        }
        index, old = data.draw(st.sampled_from(sorted(in_parts)))
        new = Chunk(self.grid.new_chunk().id, old.length, old.digest)
        change = journal.MakeWhole(
            last_part=old.parts[-1].chunk.id, index=index, chunk=new.to_wire()
        )
        outcome = self.grid.once(make_whole=change)
        assert outcome.count, outcome
        self.published |= set(outcome.published)
        self.released |= set(outcome.released)
        self.model.replace(index, old, new)

    @rule(path=PATHS, recursive=st.booleans(), now=st.booleans())
    def remove(self, path: PathComponents, recursive: bool, now: bool) -> None:
        outcome = self.grid.remove(text(path), recursive=recursive, now=now)
        self.agree(outcome, self.model.remove, path, recursive, now=now)

    @rule(source=PATHS, goal=PATHS, replace=st.booleans())
    def copy(self, source: PathComponents, goal: PathComponents, replace: bool) -> None:
        outcome = self.grid.copy(text(source), target=text(goal), replace=replace)
        self.agree(outcome, self.model.copy, source, goal, replace)

    @precondition(lambda self: self.model.files())
    @rule(data=st.data(), goal=PATHS)
    def join(self, data: st.DataObject, goal: PathComponents) -> None:
        """Concatenate files. A source may be repeated and may also be the target."""
        files = sorted(path for path, chunks in self.model.nodes.items() if chunks is not None)
        sources = data.draw(st.lists(st.sampled_from(files), min_size=2, max_size=3))
        whole = tuple(chunk for path in sources for chunk in self.model.nodes[path] or ())
        outcome = self.grid.copy(*map(text, sources), target=text(goal), replace=True)
        self.agree(outcome, self.model.write, goal, whole, True)

    @rule(source=PATHS, goal=PATHS, replace=st.booleans())
    def rename(self, source: PathComponents, goal: PathComponents, replace: bool) -> None:
        outcome = self.grid.rename(text(source), text(goal), replace=replace)
        self.agree(outcome, self.model.rename, source, goal, replace)

    @rule(elapsed_ms=st.sampled_from([0, TRASH_MS // 2, TRASH_MS]), limit=st.integers(1, 5))
    def purge(self, elapsed_ms: int, limit: int) -> None:
        """Purge all due trash in steps, leaving the rest intact."""
        self.grid.now_ms += elapsed_ms
        while True:
            outcome = self.grid.purge(limit)
            self.released |= set(outcome.released)
            if outcome.count < limit:
                break
        now_ms = self.grid.now_ms
        assert not self.grid.namespace.purge_due(now_ms)
        self.model.trash = [(due, gone) for due, gone in self.model.trash if due > now_ms]

    @invariant()
    def same_tree(self) -> None:
        for path, chunks in self.model.nodes.items():
            node = self.grid.namespace.stat(text(path))
            if chunks is None:
                names = [text((*path, name)) for name in self.model.names_in(path)]
                assert self.grid.names(text(path)) == names
            else:
                manifest = self.grid.namespace.manifest(node.content_id, 0, len(chunks) + 1)
                assert manifest == ([*chunks], False)
                assert self.grid.namespace.path_of(node.content_id) == text(path)

    @invariant()
    def same_counts(self) -> None:
        files, named = self.model.files(), self.model.named()
        size = sum(len(chunks) * CHUNK_BYTES for chunks in files)
        expected = NamespaceTotals(files=len(files), bytes=size, chunks=len(named))
        assert self.grid.namespace.counts() == expected

    @invariant()
    def released_when_unnamed(self) -> None:
        """Invariant: a chunk is released if and only if no version references it."""
        assert self.released == self.published - self.model.named()
        listed = self.grid.namespace.chunks_after(b"", 10_000)
        assert {record.chunk.id for record in listed} == self.model.named()
        released = self.grid.namespace.released_before(self.grid.now_ms + 1, 10_000)
        assert {chunk.id for chunk in released} == self.released


class ComparisonTests(unittest.SynchronousTestCase):
    def test_comparison(self) -> None:
        """The namespace behaves like the model, and releases exactly the unreferenced chunks."""
        run_state_machine_as_test(
            Comparison,
            settings=settings(
                max_examples=30, stateful_step_count=30, deadline=None, database=None
            ),
        )


def busy_log() -> list[journal.Entry]:
    """Return a log with many kinds of command, including some that fail."""
    grid = Driver()
    grid.make("/a/b", parents=True)
    one = grid.new_chunk()
    base = grid.put("/a/b/f", one, grid.new_chunk(5)).node
    grid.put(
        "/a/b/f", grid.new_chunk(), before=[one], base_version=base.version, inherited_chunks=1
    )
    grid.put("/a/b/f")
    grid.rename("/a/b", "/c")
    grid.make("/x/y/z")
    grid.put("/g", grid.new_chunk())
    grid.rename("/g", "/c/f", replace=True)
    grid.remove("/a", now=True)
    for number in range(1, 6):
        folder = wire.MakeFolder(path=f"/many-{number}")
        grid.once(make_folder=folder, sequence=number, answered_below=number - 1)
    grid.once(make_folder=folder, sequence=2)
    grid.make("/two")
    grid.once(set_policy=wire.SetPolicy(path="/two", replication=2, quota_files=2))
    grid.put("/one", grid.new_chunk(), replication=0)
    grid.rename("/one", "/two/one")  # the file takes on the folder's replication
    grid.rename("/two/one", "/two/two")
    grid.make("/two/deep/er", parents=True)
    grid.put("/two/deep/er/f", replication=0)
    grid.put("/two/deep/er/above-the-quota")
    grid.rename("/two/deep", "/deep")
    grid.does(apply_policies=journal.ApplyPolicies(limit=10))
    grid.put("/two/deep")
    grid.does(raise_level=journal.RaiseLevel(level=LATEST))
    for path in ("/s", "/t", "/u"):
        data = path.encode()
        fields: dict[str, Any] = {
            "digest": digest_over([digest_of(data)]),
            "data": data,
            "data_digest": digest_of(data),
            "most_replicas": 3,
        }
        grid.once(publish=publication(path, grid.new_id(), [], size=len(data), **fields))
    grid.copy("/s", target="/v")
    grid.remove("/t")
    settle = journal.Settle(replication=2)
    for waiting in grid.namespace.unflushed(sorted(grid.namespace.unflushed_keys())):
        stored = Chunk(grid.new_chunk().id, len(waiting.data), Digest(waiting.digest)).to_wire()
        settle.settled.add(content_id=waiting.key[0], chunk=stored)
    grid.remove("/u", now=True)
    grid.purge(100)
    assert len(grid.once(settle=settle).published) == 3
    grid.open_session("bob")
    grid.now_ms += TRASH_MS
    grid.purge(2)
    grid.purge(100)
    grid.remove("/c", recursive=True)
    grid.does(register_server=journal.RegisterServer(name="chunk-1", address="h:1"))
    grid.once(close_session=wire.CloseSession())
    grid.database.close()
    return grid.log


class Determinism(unittest.SynchronousTestCase):
    def test_same_state(self) -> None:
        """The same entries produce the same database for any batch size."""
        log = busy_log()
        dumps = []
        for size in (1, 3, len(log)):
            database = sqlite3.connect(":memory:")
            namespace = Namespace(database)
            for start in range(0, len(log), size):
                namespace.apply(log[start : start + size])
            namespace.persist_inline()
            dumps.append(list(database.iterdump()))
            database.close()
        self.assertEqual(dumps[0], dumps[1])
        self.assertEqual(dumps[0], dumps[2])

    def test_applied_again(self) -> None:
        """Reapplying the whole log after a restart at any point is idempotent (R8)."""
        log = busy_log()
        whole = sqlite3.connect(":memory:")
        first = Namespace(whole)
        outcomes = first.apply(log)
        first.persist_inline()
        for cut in range(len(log)):
            database = sqlite3.connect(":memory:")
            Namespace(database).apply(log[:cut])
            namespace = Namespace(database)
            lacking = namespace.count_missing()
            self.assertEqual(namespace.replay_inline(log[:cut]), lacking)
            again = namespace.apply(log)
            namespace.persist_inline()
            self.assertEqual(again[:cut], [journal.Outcome()] * cut)
            self.assertEqual(again[cut:], outcomes[cut:])
            self.assertEqual(list(database.iterdump()), list(whole.iterdump()))
            database.close()
        whole.close()

    def test_rolled_back(self) -> None:
        """A batch that fails is rolled back completely and can be applied again."""
        log = busy_log()
        database = sqlite3.connect(":memory:")
        namespace = Namespace(database)
        half = len(log) // 2
        namespace.apply(log[:half])
        before = list(database.iterdump())
        self.assertRaises(
            AssertionError, namespace.apply, [*log[half:-1], log[0], log[-1], log[-1]]
        )
        self.assertEqual(list(database.iterdump()), before)
        namespace.apply(log[half:])
        self.assertEqual(namespace.applied_index, len(log))
        database.close()

    def test_two_connections(self) -> None:
        """With a database file, one connection applies entries while another reads committed
        data.
        """
        with tempfile.TemporaryDirectory() as folder:
            path = str(Path(folder) / "names.db")
            writer = sqlite3.connect(path)
            Namespace(writer)
            reader = sqlite3.connect(path)
            namespace = Namespace(writer, reader)
            log = busy_log()
            namespace.apply(log[:5])
            self.assertEqual(namespace.stat("/a/b/f").version, 5)
            self.assertEqual(namespace.checkpoint(), 5)
            reader.execute("BEGIN")
            reader.execute("SELECT * FROM nodes").fetchall()
            namespace.apply(log[5:])
            writer.execute("PRAGMA busy_timeout = 0")
            self.assertEqual(namespace.checkpoint(), 0)
            reader.execute("COMMIT")
            self.assertEqual(namespace.checkpoint(), len(log))
            writer.close()
            reader.close()
