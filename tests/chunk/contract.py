"""Contract tests for the chunk store, run on each kind of disk for large and small chunks."""

from __future__ import annotations

from contextlib import closing

from blake3 import blake3
from twisted.trial.unittest import SynchronousTestCase

from filegrid.chunk.store import Store
from filegrid.errors import IntegrityError, InvalidRequest, NoSuchChunk
from filegrid.model import BLOCK_BYTES, Chunk, ChunkId, Digest, SessionId, unique_id
from filegrid.protocol.wire import chunk_pb2
from filegrid.runtime import Disk

FOLDER = "/data"
NONE_SMALL = -1
"""A `small_bytes` value that gives every chunk its own file."""

ORIGIN = chunk_pb2.ChunkOrigin(content_id=bytes(16), path="/a/file", index=3)
LENGTHS = (0, 1, 4096, BLOCK_BYTES, BLOCK_BYTES + 1, 300_000)


def chunk_id(number: int) -> ChunkId:
    return ChunkId(unique_id(SessionId(1 << 48 | 7), number))


def content(length: int) -> bytes:
    return blake3(b"content").digest(length)


def put(store: Store, number: int, data: bytes, expected: Digest | None = None) -> Chunk:
    writer = store.begin(chunk_id(number), ORIGIN, len(data))
    for start in range(0, len(data), 50_000):
        pieces = [data[start : start + 20_000], data[start + 20_000 : start + 50_000]]
        writer.write(pieces)
        for piece in pieces:
            writer.hash(piece)
    return writer.seal(expected)


class StoreContract(SynchronousTestCase):
    """Tests that the store must pass on every kind of disk."""

    disk: Disk
    folder: str
    small_bytes: int
    chunk_file: str
    """The file that holds chunk 0xAB."""

    def load(self) -> tuple[Store, list[Chunk]]:
        store = Store(
            self.disk, self.folder, grid_id="g", reserve_bytes=0, small_bytes=self.small_bytes
        )
        return store, store.load()

    def test_write_and_read(self) -> None:
        """Chunks of any length can be read whole and by range after a restart."""
        store, _ = self.load()
        chunks = [put(store, number, content(n)) for number, n in enumerate(LENGTHS, 1)]
        store, found = self.load()
        self.assertEqual(sorted(found, key=lambda chunk: chunk.id), chunks)
        self.assertEqual(store.damaged, [])
        for chunk in chunks:
            store.verify(chunk)
            data = content(chunk.length)
            self.assertEqual(store.read(chunk, 0, chunk.length), data)
            self.assertEqual(store.read(chunk, 3, 5), data[3:8])
            self.assertEqual(store.read(chunk, max(0, chunk.length - 2), 9), data[-2:])
            self.assertEqual(store.read(chunk, chunk.length + 1, 9), b"")
            digests = store.open_reader(chunk).block_digests()
            self.assertEqual(blake3(digests).digest(), chunk.digest)

    def test_describes_itself(self) -> None:
        """A stored chunk's header records its grid, digest and origin."""
        store, _ = self.load()
        chunk = put(store, 1, b"abc")
        header = store.header(chunk.id)
        self.assertEqual((header.grid_id, header.origin), ("g", ORIGIN))
        self.assertEqual(Chunk.from_wire(header.chunk), chunk)

    def test_located(self) -> None:
        """`locate` returns the file and offset of the chunk's data."""
        store, _ = self.load()
        chunk = put(store, 0xAB, b"abc")
        path, offset = store.locate(chunk.id)
        self.assertEqual(path, self.chunk_file)
        with closing(self.disk.open(f"{self.folder}/{path}")) as file:
            self.assertEqual(file.pread(3, offset), b"abc")

    def test_expected_digest(self) -> None:
        """A chunk that does not match the sender's digest is not stored."""
        store, _ = self.load()
        chunk = put(store, 1, b"abc")
        self.assertEqual(put(store, 2, b"abc", chunk.digest).digest, chunk.digest)
        self.assertRaises(IntegrityError, put, store, 3, b"abd", chunk.digest)
        self.assertEqual(len(self.load()[1]), 2)

    def test_new_id_for_every_try(self) -> None:
        """An id that is being written or is sealed is rejected; a discarded id can be reused."""
        store, _ = self.load()
        writer = store.begin(chunk_id(1), ORIGIN, 10)
        self.assertRaises(InvalidRequest, store.begin, chunk_id(1), ORIGIN, 10)
        writer.discard()
        put(store, 1, b"abc")
        self.assertRaises(InvalidRequest, store.begin, chunk_id(1), ORIGIN, 10)

    def test_too_long(self) -> None:
        """Writing more than the announced length discards the chunk and closes its writer."""
        store, _ = self.load()
        writer = store.begin(chunk_id(1), ORIGIN, 10)
        writer.write([b"12345"])
        self.assertRaises(InvalidRequest, writer.write, [b"123", b"456"])
        self.assertRaises(InvalidRequest, writer.write, [b"1"])
        self.assertRaises(InvalidRequest, writer.seal)
        writer.discard()
        self.assertEqual(self.disk.names(f"{self.folder}/tmp"), [])

    def test_remove(self) -> None:
        """Removal is idempotent, and an open reader can still read the chunk."""
        store, _ = self.load()
        chunk = put(store, 1, b"abc")
        with closing(store.open_reader(chunk)) as reader:
            store.remove(chunk.id)
            store.remove(chunk.id)
            self.assertEqual(reader.pread(3, 0), b"abc")
        self.assertRaises(NoSuchChunk, store.read, chunk, 0, 1)
        self.assertRaises(NoSuchChunk, store.verify, chunk)
        self.assertEqual(self.load()[1], [])

    def test_quarantine(self) -> None:
        """A quarantined replica is moved aside, and its id can be stored again."""
        store, _ = self.load()
        for data in (b"abc", b"abcd", b"abcde"):
            chunk = put(store, 1, data)
            store.quarantine(chunk.id, "it was complained about")
            store.quarantine(chunk.id, "twice")
            self.assertRaises(NoSuchChunk, store.open_reader, chunk)
        name = chunk_id(1).hex()
        kept = [name, f"{name}.2", f"{name}.3"]
        self.assertEqual(self.disk.names(f"{self.folder}/quarantine"), kept)
        self.assertEqual(self.load()[1], [])

    def test_same_id_other_digest(self) -> None:
        """A chunk with the requested id but a different digest raises IntegrityError (R15)."""
        store, _ = self.load()
        put(store, 1, b"abc")
        other = Chunk(id=chunk_id(1), length=3, digest=Digest(bytes(32)))
        self.assertRaises(IntegrityError, store.open_reader(other).block_digests)
        self.assertRaises(IntegrityError, store.verify, other)
