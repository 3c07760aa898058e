"""Tests for appends: which bytes are kept or rewritten, and what is read back."""

from __future__ import annotations

import io
import itertools
from random import Random

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.write.append import MAX_REWRITTEN_BYTES, MIN_KEPT_BYTES, bytes_to_keep
from filegrid.hashing import file_digest
from filegrid.model import BLOCK_BYTES, DEFAULT_CHUNK_BYTES
from tests.grid.case import GridCase, content

MIB = 1024 * 1024


class Policy(SynchronousTestCase):
    def grow(self, lengths: list[int], begun: int = 0) -> tuple[list[int], int]:
        """Simulate appends to one chunk; return the extents' offsets and the total bytes
        written.
        """
        starts, length, written = [0], begun, 0
        for added in lengths:
            kept = bytes_to_keep(starts, length, DEFAULT_CHUNK_BYTES) if length else 0
            starts = [start for start in starts if start < kept] + [kept]
            length += added
            written += length - kept
        return starts, written

    def test_few_bytes(self) -> None:
        """A large chunk is kept up to its last whole block, and a small one is rewritten."""
        self.assertEqual(bytes_to_keep([0], 60 * MIB + 5, DEFAULT_CHUNK_BYTES), 60 * MIB)
        self.assertEqual(bytes_to_keep([0], MIN_KEPT_BYTES - 1, DEFAULT_CHUNK_BYTES), 0)

    def test_many_appends(self) -> None:
        """Ten thousand appends leave few extents and have bounded write amplification."""
        starts, written = self.grow([5000] * 10_000)
        self.assertLess(len(starts), 20)
        self.assertLess(written, 10_000 * BLOCK_BYTES + 12 * 50_000_000)

    @given(st.lists(st.integers(1, 3 * MIB), max_size=40), st.integers(0, 20 * MIB))
    def test_bounds(self, lengths: list[int], begun: int) -> None:
        """For any appends, only whole blocks are kept and the amount rewritten is bounded."""
        starts, length = [0], begun
        for added in lengths:
            kept = bytes_to_keep(starts, length, DEFAULT_CHUNK_BYTES) if length else 0
            self.assertEqual(kept % BLOCK_BYTES, 0)
            self.assertLessEqual(length - kept, MAX_REWRITTEN_BYTES + BLOCK_BYTES)
            starts = [start for start in starts if start < kept] + [kept]
            length += added
        self.assertLess(len(starts), 40)


class AnySequence(GridCase):
    settings = {"chunk_bytes": 8 * BLOCK_BYTES}

    def test_as_bytes(self) -> None:
        """Under any sequence of appends and reads, the file matches a bytes object."""
        self.grid.advance(1)
        lengths = st.integers(0, 5 * BLOCK_BYTES) | st.integers(0, 9).map(lambda n: n * BLOCK_BYTES)
        numbers = itertools.count()

        @settings(max_examples=15, deadline=None, database=None)
        @given(st.lists(lengths, min_size=1, max_size=8), st.integers(0, 1000))
        def check(appended: list[int], seed: int) -> None:
            path, data, rng = f"/{next(numbers)}", b"", Random(seed)
            for length in appended:
                more = rng.randbytes(length)
                stat = self.run_(self.client.append(path, more))
                data += more
                _, digest = file_digest(io.BytesIO(data), 8 * BLOCK_BYTES)
                self.assertEqual((stat.size, stat.digest), (len(data), digest.hex()))
                start, end = sorted(rng.randint(0, len(data)) for _ in range(2))
                found = self.run_(self.client.read_bytes(path, start, end - start))
                self.assertEqual(found, data[start:end])
            self.assertEqual(self.read(path), data)

        check()


class Appends(GridCase):
    settings = {"chunk_bytes": 16 * BLOCK_BYTES}

    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(1)  # until the heads agree on their features

    def check(self, data: bytes, path: str = "/log") -> None:
        """Assert that the file has these contents and the digest of an identical local file."""
        self.assertEqual(self.read(path), data)
        _, digest = file_digest(io.BytesIO(data), 16 * BLOCK_BYTES)
        self.assertEqual(self.run_(self.client.stat(path)).digest, digest.hex())

    def test_little_is_written(self) -> None:
        """Appending five bytes rewrites only the last block."""
        data = content(15 * BLOCK_BYTES + 100)
        self.put("/log", data)
        before = self.run_(self.client.open_read("/log"))
        old = self.run_(before.manifest.placed(0))
        self.run_(self.client.append("/log", b"12345"))
        self.check(data + b"12345")
        opened = self.run_(self.client.open_read("/log"))
        placed = self.run_(opened.manifest.placed(0))
        self.assertEqual([part.start for part in placed.parts], [0, 15 * BLOCK_BYTES])
        self.assertEqual(placed.parts[0].chunk, old.chunk)
        self.assertEqual(placed.parts[1].chunk.length, 105)

    def test_sizes(self) -> None:
        """Appends of any length are correct across block and chunk boundaries."""
        data = b""
        for seed, blocks in enumerate((3.5, 1, 0.5, 10.2, 0, 0.8, 20, 0.01, 4, 12.9, 33)):
            more = content(int(blocks * BLOCK_BYTES), seed)
            self.run_(self.client.append("/log", more))
            data += more
            self.check(data)

    def test_made_whole(self) -> None:
        """Once appends have filled a chunk, its extents are merged without disturbing open
        readers.
        """
        data = content(15 * BLOCK_BYTES + 100)
        self.put("/log", data)
        reader = self.run_(self.client.open_read("/log"))
        for seed in (2, 3):
            more = content(BLOCK_BYTES, seed)
            self.run_(self.client.append("/log", more))
            data += more
        reader = self.run_(self.client.open_read("/log"))
        self.assertEqual(len(self.run_(reader.manifest.placed(0)).parts), 2)
        self.grid.advance(5)
        whole = self.run_(self.run_(self.client.open_read("/log")).manifest.placed(0))
        self.assertEqual((whole.parts, len(whole.replicas)), ((), 3))
        self.check(data)
        self.assertEqual(self.run_(reader.pread(0, len(data))), data)
        reader.manifest.forget(0)
        self.assertEqual(self.run_(reader.pread(0, len(data))), data)

    def test_old_client(self) -> None:
        """A client that does not support extents gets merged chunks."""
        data = content(15 * BLOCK_BYTES + 100)
        self.put("/log", data)
        self.run_(self.client.append("/log", b"12345"))
        (chunk,) = self.manifest("/log").chunks  # the request of the first release
        self.assertEqual((chunk.chunk.length, len(chunk.replicas)), (len(data) + 5, 3))
        self.run_(self.client.append("/log", b"678"))  # now rewrites the whole chunk
        (chunk,) = self.manifest("/log").chunks
        self.assertEqual((chunk.chunk.length, len(chunk.parts)), (len(data) + 8, 0))
        self.check(data + b"12345678")
