"""Tests for :mod:`filegrid.head.inline.replay`, including data that the log has also lost."""

from __future__ import annotations

import random
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.inline import replay
from filegrid.head.inline.replay import replay_inline
from filegrid.head.log.entry import EncodedEntry
from filegrid.head.log.journal import Journal, LogSizes
from filegrid.head.state.namespace import Namespace
from filegrid.levels import LATEST
from filegrid.model import BLOCK_BYTES, Chunk, ChunkId, digest_of, digest_over
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.simulation.machine.disk import SimulatedDisk
from tests.head.entries import Driver, publication


class Replay(SynchronousTestCase):
    def setUp(self) -> None:
        self.patch(replay, "STEP", 3)
        self.disk = SimulatedDisk(random.Random(1))
        self.disk.make_folders("/head")
        self.driver = Driver()
        self.addCleanup(self.driver.database.close)
        self.driver.does(raise_level=journal.RaiseLevel(level=LATEST))

    def put(self, path: str, content_id: bytes = b"", **more: Any) -> bytes:
        data = path.encode()
        content_id = content_id or self.driver.new_id()
        fields: dict[str, Any] = {
            "size": len(data),
            "digest": digest_over([digest_of(data)]),
            "data": data,
            "data_digest": digest_of(data),
            "most_replicas": 3,
        }
        self.driver.once(publish=publication(path, content_id, [], **{**fields, **more}))
        return content_id

    def crashed(self, first: int = 1) -> tuple[Journal, Namespace]:
        """Return a log that starts at entry `first`, and the namespace as a crash leaves it on
        disk.
        """
        log = Journal.open(self.disk, "/head/log", LogSizes(segment_bytes=1))
        log.begin_at(first)
        for entry in self.driver.log[first - 1 :]:
            log.append([EncodedEntry.of(entry)])
        database = self.disk.database("/head/names.db")
        Namespace(database).apply(self.driver.log)
        return log, Namespace(database)

    def test_after_a_crash(self) -> None:
        """Replay restores the unflushed inline data, including that of copies, and no other
        data.
        """
        first, removed, settled = (self.put(path) for path in ("/first", "/removed", "/settled"))
        self.driver.copy("/first", target="/copy")
        self.put("/other", first)  # rejected: this content id was already published
        self.driver.remove("/removed", now=True)
        self.driver.purge()
        stored = wire.ChunkRef(id=self.driver.new_id(), length=8, digest=digest_of(b"/settled"))
        one = journal.Settle.Settled(content_id=settled, chunk=stored)
        self.driver.once(settle=journal.Settle(settled=[one], replication=3))
        last = self.put("/last")
        log, state = self.crashed()
        self.assertEqual(state.count_missing(), 1)  # copying the first file persisted its data
        self.assertEqual(replay_inline(log, state), 0)
        copy = state.stat("/copy").content_id
        found = [state.data_of(one, 0) for one in (first, copy, last, removed, settled)]
        self.assertEqual(found, [b"/first", b"/first", b"/last", None, None])
        self.assertEqual(len(state.unflushed(state.unflushed_keys())), 3)
        # the last entry must stay in the log
        self.assertEqual(state.checkpoint(), len(self.driver.log) - 1)
        state.persist_inline()
        self.assertEqual(state.checkpoint(), len(self.driver.log))
        self.assertEqual(Namespace(self.disk.database("/head/names.db")).count_missing(), 0)

    def test_retried_command(self) -> None:
        """Inline data counts once even if a client's retries put it in the log several times."""
        early, again = self.put("/early"), self.put("/again")
        repeated = self.driver.log[-1].command
        for _ in range(2):
            for _ in range(replay.STEP):
                self.driver.make("/")
            self.driver.apply(repeated)
        log, state = self.crashed()
        self.assertEqual(replay_inline(log, state), 0)
        found = [state.data_of(one, 0) for one in (early, again)]
        self.assertEqual(found, [b"/early", b"/again"])

    def test_other_digest(self) -> None:
        """A chunk made of extents cannot be passed off as the inline data of a rejected command."""
        early, forged = self.put("/early"), self.driver.new_id()
        base = self.driver.put("/long", self.driver.new_chunk()).node
        self.put("/no/folder", forged)
        digest, added = digest_of(b"/no/folder"), self.driver.new_chunk(9)
        whole = Chunk(ChunkId(b""), BLOCK_BYTES + 9, digest)
        outcome = self.driver.put(
            "/long",
            content_id=forged,
            before=[whole],
            base_version=base.version,
            kept_bytes=BLOCK_BYTES,
            added=added.to_wire(),
            whole_digest=digest,
        )
        self.assertEqual(list(outcome.published), [added.id])
        log, state = self.crashed()
        self.assertEqual((replay_inline(log, state), state.data_of(early, 0)), (0, b"/early"))

    def test_lost(self) -> None:
        """Inline data that the log has also lost is reported as missing; the rest is restored."""
        lost, kept = self.put("/lost"), self.put("/kept")
        self.driver.put("/long", long := self.driver.new_chunk())
        log, state = self.crashed(first=len(self.driver.log) - 1)
        self.assertEqual(replay_inline(log, state), 1)
        state.add_inline_placeholders()
        state.mark_inline_lost()
        self.assertEqual(state.count_missing(), 0)
        (chunk,), _ = state.manifest(lost, 0, 9)
        self.assertEqual((chunk.id, chunk.length), (lost, 5))
        self.assertEqual([one.key for one in state.unflushed(state.unflushed_keys())], [(kept, 0)])
        self.assertEqual(state.chunk_ids_after(b"", 9), sorted([lost, long.id]))
        self.assertEqual((state.counts().chunks, state.registers().inline_bytes), (2, 5))
