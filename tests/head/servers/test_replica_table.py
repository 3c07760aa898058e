"""Tests that compare the replica table with a dictionary."""

from __future__ import annotations

import random
from functools import partial
from unittest import mock

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial import unittest

from filegrid.head.servers import replica_table
from filegrid.head.servers.replica_table import (
    FINGERPRINT_BYTES,
    MAX_ROWS,
    MAX_SERVERS,
    ReplicaTable,
)
from filegrid.model import ChunkId, SessionId, unique_id
from tests.head.entries import every_page

ids = st.builds(
    lambda session, number: ChunkId(unique_id(SessionId(session), number)),
    st.sampled_from([1, 2, 3, 0x0100, 2**64 - 1]),
    st.integers(0, 40) | st.integers(0, 2**64 - 1),
)
servers = st.sampled_from([0, 1, 127, 128, 129, 300, MAX_SERVERS - 1])


class Table(unittest.SynchronousTestCase):
    @given(st.lists(st.tuples(st.booleans(), ids, servers), max_size=80), ids)
    @settings(deadline=None)
    def test_as_dictionary(self, changes: list[tuple[bool, ChunkId, int]], other: ChunkId) -> None:
        """The table matches a dictionary after any sequence of additions and removals, with four
        rows per block and two blocks per scan step.
        """
        table = ReplicaTable()
        rows: dict[ChunkId, tuple[bytes, set[int]]] = {}
        with (
            mock.patch.object(replica_table, "MAX_ROWS", 4),
            mock.patch.object(replica_table, "MAX_SCANNED", 8),
        ):
            for number, (is_added, chunk_id, server) in enumerate(changes):
                if is_added:
                    # A fingerprint may contain bytes that look like server codes.
                    mark = bytes([1, 128, number % 4, 2, 172, number % 256])
                    row = rows.setdefault(chunk_id, (mark, set()))
                    row[1].add(server)
                    differing = [chunk_id] if row[0] != mark else []
                    self.assertEqual(table.add([(chunk_id, mark)], server), differing)
                else:
                    table.remove(chunk_id, server)
                    if chunk_id in rows:
                        rows[chunk_id][1].discard(server)
                        if not rows[chunk_id][1]:
                            del rows[chunk_id]
            for chunk_id in {other, *(chunk_id for _, chunk_id, _ in changes)}:
                row_there = rows.get(chunk_id)
                expected = (row_there[0], sorted(row_there[1])) if row_there is not None else None
                self.assertEqual(table.get(chunk_id), expected)
            self.assertEqual(table.ids_after(b"", 100), sorted(rows))
            self.assertEqual(table.ids_after(other, 3), sorted(r for r in rows if r > other)[:3])
            for server in (0, 127, 129, 300, MAX_SERVERS - 1, 77):
                theirs = sorted(one for one, (_, held) in rows.items() if server in held)
                self.assertEqual(every_page(partial(table.of_server, server)), theirs)
                later = [one for one in theirs if one > other]
                some, following = table.of_server(server, other)
                self.assertEqual(some, later[: len(some)])
                self.assertTrue(following is not None or some == later)

    @given(st.lists(st.tuples(servers, st.sets(ids, max_size=12)), max_size=12))
    @settings(deadline=None)
    def test_pages(self, pages: list[tuple[int, set[ChunkId]]]) -> None:
        """Batch additions and lookups give the same results as single ones."""
        together, singly = ReplicaTable(), ReplicaTable()
        with mock.patch.object(replica_table, "MAX_ROWS", 4):
            for number, (server, page) in enumerate(pages):
                rows = [(one, bytes([1, 128, number % 2, 0, 172, 0])) for one in sorted(page)]
                differing = [one for row in rows for one in singly.add([row], server)]
                self.assertEqual(together.add(rows, server), differing)
        everybody = {one for _, page in pages for one in page}
        for chunk_id in everybody:
            self.assertEqual(together.get(chunk_id), singly.get(chunk_id))
        for server, _ in pages:
            self.assertEqual(
                every_page(partial(together.of_server, server)),
                every_page(partial(singly.of_server, server)),
            )
        for number, (_, page) in enumerate(pages):
            rows = [(one, bytes([1, 128, number % 2, 0, 172, 0])) for one in sorted(page)]
            found = {one: held for ids, held in together.runs(rows) for one in ids}
            there = [(one, mark, singly.get(one)) for one, mark in rows]
            expected = {one: row[1] for one, mark, row in there if row and row[0] == mark}
            self.assertEqual(found, expected)

    def test_runs(self) -> None:
        """Adjacent rows with the same servers are returned as a run, with a lookup spanning several
        blocks.
        """
        table = ReplicaTable()
        rows = [
            (ChunkId(unique_id(SessionId(1), number)), bytes([number % 256] * FINGERPRINT_BYTES))
            for number in range(MAX_ROWS + 100)
        ]
        for server in (3, 1):
            table.add(rows, server)
        table.add(rows[40:50], 2)
        table.remove(rows[45][0], 3)
        other = (rows[60][0], bytes(FINGERPRINT_BYTES))
        found = [(len(ids), held) for ids, held in table.runs([*rows[:60], other, *rows[61:]])]
        self.assertEqual(
            found,
            [
                *((40, [1, 3]), (5, [1, 2, 3]), (1, [1, 2]), (4, [1, 2, 3]), (10, [1, 3])),
                *((MAX_ROWS - 61, [1, 3]), (100, [1, 3])),
            ],
        )

    def test_large(self) -> None:
        """The table stays correct with full-size blocks, for rows added in order by several
        sessions and at random.
        """
        rng = random.Random(1)
        table = ReplicaTable()
        rows: dict[ChunkId, set[int]] = {}
        chunk_ids = [ChunkId(unique_id(SessionId(1 + n % 3), n // 3)) for n in range(6000)]
        for chunk_id in chunk_ids + rng.sample(chunk_ids, 3000):
            server = rng.randrange(9)
            table.add([(chunk_id, bytes(FINGERPRINT_BYTES))], server)
            rows.setdefault(chunk_id, set()).add(server)
        for chunk_id in rng.sample(chunk_ids, 5500):
            for server in rng.sample(range(9), 9):
                table.remove(chunk_id, server)
            del rows[chunk_id]
        for server in range(9):
            theirs = sorted(one for one, held in rows.items() if server in held)
            self.assertEqual(every_page(partial(table.of_server, server)), theirs)
