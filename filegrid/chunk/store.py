"""The chunks on one disk of a chunk server.

In the data folder, ``chunks/XX/ID`` holds a sealed chunk, ``tmp/ID`` a chunk being written, and
``quarantine/ID`` a damaged chunk. ID is the chunk id in hexadecimal, and XX is its last two digits,
which vary the most. A chunk is renamed into ``chunks`` only after its contents are durable, so
every file there is complete after a crash (R16). Small chunks share files under ``segments``
(:mod:`filegrid.chunk.segments`).

All methods block and run in worker threads. Calls for different chunks may run concurrently.
"""

from __future__ import annotations

import random
import re
import threading
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress

from twisted.logger import Logger

from filegrid.chunk.format import HEADER_BYTES, decode_header, digests_offset, file_bytes
from filegrid.chunk.reader import ChunkReader, damage, pread
from filegrid.chunk.record import Content
from filegrid.chunk.segments import SEGMENT_BYTES, Segments
from filegrid.chunk.small_writer import SmallWriter, Writer, whole_content
from filegrid.chunk.writer import ChunkWriter
from filegrid.errors import GridError, IntegrityError, InvalidRequest, NoSpace, NoSuchChunk
from filegrid.hashing import BlockVerifier
from filegrid.model import BLOCK_BYTES, CHUNK_ID_BYTES, MAX_CHUNK_BYTES, Chunk, ChunkId
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.runtime import Bytes, Disk, File
from filegrid.storage.disk import grid_errors

RESERVE_BYTES = 256 * 1024 * 1024
"""Space kept free so that fence updates, logs and removals succeed on a full disk (R22)."""

SMALL_BYTES = 1024 * 1024
"""Chunks up to this size are stored in segments, because a separate file costs three syncs."""

_VERIFY_BYTES = 16 * BLOCK_BYTES
"""The read size for verification. Much larger reads no longer fit in the CPU cache."""

_SHARD = re.compile("[0-9a-f]{2}")
_ID = re.compile(f"[0-9a-f]{{{2 * CHUNK_ID_BYTES}}}")


class Store:
    """The sealed, in-progress and quarantined chunks on one disk.

    :param folder: the node's data folder.
    :param reserve_bytes: the space to keep free on the file system.
    :ivar small_bytes: chunks up to this size are packed into shared files (segments) of about
        `segment_bytes`.
    :param rng: generates the checksum salt of each new segment.
    """

    log = Logger()

    def __init__(
        self,
        disk: Disk,
        folder: str,
        *,
        grid_id: str,
        reserve_bytes: int = RESERVE_BYTES,
        small_bytes: int = SMALL_BYTES,
        segment_bytes: int = SEGMENT_BYTES,
        rng: random.Random | None = None,
    ) -> None:
        self.damaged: list[ChunkId] = []
        """The chunks that :meth:`load` quarantined."""
        self._disk = disk
        self._folder = folder
        self._grid_id = grid_id
        self._reserve_bytes = reserve_bytes
        self.small_bytes = small_bytes
        self._small = Segments(
            disk, f"{folder}/segments", rng or random.SystemRandom(), segment_bytes
        )
        self._lock = threading.Lock()  # guards the attributes below
        self._writers: dict[ChunkId, Writer] = {}
        self._shards: set[str] = set()  # the XX folders known to be durable
        # Removals (None) and quarantines (the reason) to retry after a disk error.
        self._to_retry: dict[ChunkId, str | None] = {}

    @property
    def writers(self) -> int:
        """The number of chunks being written."""
        return len(self._writers)

    def load(self) -> list[Chunk]:
        """Clean up after the previous run and return the stored chunks. Call this first.

        :raises UnsupportedVersion: if a newer release wrote a chunk.
        :raises DiskFailed: if the folders cannot be read or created.
        """
        with grid_errors(self._folder):
            for name in ("chunks", "tmp", "quarantine"):
                self._disk.make_folders(self._path(name))
            self._to_retry.clear()  # loading finds these chunks again
            self._shards.clear()
            try:
                self._clean_up()
            except OSError as error:  # the replicas are still readable
                self.log.warn("could not clean up {path}: {error}", path=self._folder, error=error)
            found = [self._load(chunk_id) for chunk_id in self._file_ids()]
            small = self._small.load()
        return [chunk for chunk in found if chunk is not None] + small

    def begin(self, chunk_id: ChunkId, origin: wire.ChunkOrigin, most_bytes: int) -> Writer:
        """Start writing a chunk of at most `most_bytes` bytes.

        :raises InvalidRequest: if the id is in use (every attempt needs a new one, R15), or if the
            size exceeds the chunk size limit and would reserve space needlessly.
        :raises NoSpace: if the chunk does not fit beside the reserve and the other writers (R22).
        :raises DiskFailed: if the disk cannot be written.
        """
        subject = chunk_id.hex()
        if most_bytes > MAX_CHUNK_BYTES:
            raise InvalidRequest(f"{most_bytes} bytes is more than the maximum chunk size", subject)
        writer = self._writer(chunk_id, origin, most_bytes)
        with self._lock, grid_errors(subject):
            if chunk_id in self._writers or self._exists(chunk_id):
                raise _already_exists(chunk_id)
            self._to_retry.pop(chunk_id, None)  # the old file is gone after all
            if writer.outstanding_bytes > self._space()[1]:
                raise _no_space(chunk_id)
            self._writers[chunk_id] = writer
        writer.open()
        return writer

    def store(
        self, chunks: Sequence[tuple[Chunk, wire.ChunkOrigin, Bytes]]
    ) -> list[GridError | None]:
        """Store complete small chunks with one sync.

        :returns: for each chunk, None if it is durable (R16), or else the error.
        :raises DiskFailed: if the disk cannot even report its contents or free space.
        """
        errors: list[GridError | None] = [None] * len(chunks)
        contents: dict[int, Content] = {}
        available = self.space()[1]
        with grid_errors(self._folder):
            known = {chunk.id for chunk, _, _ in chunks if self._exists(chunk.id)}
        for place, (chunk, origin, data) in enumerate(chunks):
            try:
                if chunk.id in known:
                    raise _already_exists(chunk.id)
                if chunk.length > self.small_bytes:
                    raise InvalidRequest(
                        "the chunk is too large to be stored in a batch", chunk.id.hex()
                    )
                content = whole_content(self._grid_id, chunk, origin, data)
                size = content.size
                if size > available:
                    raise _no_space(chunk.id)
            except GridError as error:
                errors[place] = error
            else:
                contents[place] = content
                known.add(chunk.id)
                available -= size
        if contents:
            with self._lock:
                for content in contents.values():
                    self._to_retry.pop(content.chunk.id, None)  # the old file is gone after all
            written = self._small.write(list(contents.values()))
            for place, outcome in zip(contents, written, strict=True):
                errors[place] = outcome
        return errors

    def _writer(self, chunk_id: ChunkId, origin: wire.ChunkOrigin, most_bytes: int) -> Writer:
        if most_bytes <= self.small_bytes:
            return SmallWriter(
                chunk_id,
                grid_id=self._grid_id,
                origin=origin,
                most_bytes=most_bytes,
                commit=self._small.write,
                ended=lambda: self._forget(chunk_id),
            )
        subject = chunk_id.hex()
        return ChunkWriter(
            self._disk,
            chunk_id,
            grid_id=self._grid_id,
            origin=origin,
            most_bytes=most_bytes,
            temporary=self._path(f"tmp/{subject}"),
            sealed=self._path(_chunk_path(chunk_id)),
            make_folder=lambda: self._make_shard(subject[-2:]),
            remove=lambda: self.remove(chunk_id),
            ended=lambda: self._forget(chunk_id),
        )

    def open_reader(self, chunk: Chunk) -> ChunkReader:
        """Open a sealed chunk for reading.

        :raises NoSuchChunk: if the chunk is not in this store.
        :raises DiskFailed: if the chunk cannot be opened.
        """
        with grid_errors(chunk.id.hex()):
            if chunk.id in self._small:
                return self._open_small(chunk)
            file = self._open(chunk.id)
            return ChunkReader(file, chunk, HEADER_BYTES, digests_offset(chunk.length))

    def _open_small(self, chunk: Chunk) -> ChunkReader:
        def reopen() -> tuple[File, int]:
            file, _, entry = self._small.open(chunk.id)
            return file, entry.bytes_at

        file, bytes_at = reopen()
        return ChunkReader(file, chunk, bytes_at, bytes_at + chunk.length, reopen)

    def read(self, chunk: Chunk, offset: int, length: int) -> bytes:
        """Read a range of a chunk without verifying it. See :meth:`ChunkReader.pread` for
        errors.
        """
        with closing(self.open_reader(chunk)) as reader:
            return reader.pread(length, offset)

    def header(self, chunk_id: ChunkId) -> wire.ChunkHeader:
        """Return the header of a sealed chunk.

        :raises NoSuchChunk: if the chunk is not in this store.
        :raises IntegrityError: if the header is damaged or the file has the wrong size.
        :raises UnsupportedVersion: if a newer release wrote the chunk.
        :raises DiskFailed: if the chunk cannot be read.
        """
        with grid_errors(chunk_id.hex()):
            if chunk_id in self._small:
                return self._small.header(chunk_id)
            return self._header(chunk_id)

    def verify(self, chunk: Chunk) -> None:
        """Read a whole chunk from disk, bypassing the page cache, and verify it.

        :raises NoSuchChunk: if the chunk is not in this store.
        :raises IntegrityError: if any part is unreadable or does not match its digest.
        :raises DiskFailed: if the disk failed, which does not imply that the chunk is damaged.
        """
        if Chunk.from_wire(self.header(chunk.id).chunk) != chunk:
            raise IntegrityError(
                "the header on disk does not match the expected chunk", chunk.id.hex()
            )
        with closing(self.open_reader(chunk)) as reader:
            reader.uncache()
            reader.disable_read_ahead()
            verifier = BlockVerifier(chunk, reader.block_digests())
            for offset in range(0, chunk.length, _VERIFY_BYTES):
                verifier.check(offset // BLOCK_BYTES, reader.pread(_VERIFY_BYTES, offset))
            reader.uncache()  # do not displace data that clients are reading

    def quarantine(self, chunk_id: ChunkId, reason: str) -> None:
        """Durably move a damaged chunk to quarantine, so that a good replica can replace it.

        An unknown chunk is ignored. Quarantined files stay until the operator removes them. If the
        disk cannot be written, the chunk stays until :meth:`tidy` succeeds or the store is
        reloaded.
        """
        with self._retry_on_error(chunk_id, reason):
            self._quarantine(chunk_id, reason)

    def remove(self, chunk_id: ChunkId) -> None:
        """Delete a chunk, ignoring an unknown id.

        The deletion is not synced, so the chunk may reappear after a power loss. If the disk cannot
        be written, the chunk stays until :meth:`tidy` succeeds or the store is reloaded.
        """
        with self._retry_on_error(chunk_id, None):
            self._remove(chunk_id)

    def tidy(self) -> None:
        """Retry the removals and quarantines that failed because of disk errors."""
        self._sweep()
        for chunk_id in list(self._to_retry):
            # Hold the lock so that no writer recreates the chunk while its old file is removed.
            with self._lock:
                if chunk_id not in self._to_retry:
                    continue
                reason = self._to_retry[chunk_id]
                with suppress(OSError):
                    if reason is None:
                        self._remove(chunk_id)
                    else:
                        self._quarantine(chunk_id, reason)
                    del self._to_retry[chunk_id]

    def locate(self, chunk_id: ChunkId) -> tuple[str, int]:
        """Return a sealed chunk's file, relative to the data folder, and the offset of its data.

        :raises NoSuchChunk: if a small chunk was removed meanwhile.
        """
        if chunk_id in self._small:
            where, entry = self._small.place(chunk_id)
            return where.path[len(self._folder) + 1 :], entry.bytes_at
        return _chunk_path(chunk_id), HEADER_BYTES

    def compact(self, most_bytes: int) -> tuple[bool, list[Chunk]]:
        """Run one step of segment compaction.

        :returns: whether more work may be ready, and the chunks found damaged.
        :raises DiskFailed: if the disk cannot be written.
        """
        with grid_errors(self._folder):
            return self._small.compact(most_bytes, self.space()[1])

    def ids(self) -> list[ChunkId]:
        """Return the ids of all sealed chunks.

        :raises DiskFailed: if the folders cannot be read.
        """
        with grid_errors(self._folder):
            return [*self._file_ids(), *self._small.ids()]

    def space(self) -> tuple[int, int]:
        """Return the capacity and the space available for new chunks, in bytes.

        :raises DiskFailed: if the disk cannot report them.
        """
        with self._lock, grid_errors(self._folder):
            return self._space()

    def _space(self) -> tuple[int, int]:
        capacity, free = self._disk.space(self._folder)
        reserved = sum(writer.outstanding_bytes for writer in self._writers.values())
        return capacity, max(0, free - self._reserve_bytes - reserved)

    def _sweep(self) -> None:
        """Remove temporary files that finished writers failed to remove."""
        with self._lock, suppress(OSError):
            for name in self._disk.names(self._path("tmp")):
                if not (_ID.fullmatch(name) and ChunkId(bytes.fromhex(name)) in self._writers):
                    self._disk.remove(self._path(f"tmp/{name}"))

    @contextmanager
    def _retry_on_error(self, chunk_id: ChunkId, reason: str | None) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            self.log.warn(
                "could not remove or quarantine {chunk} (will retry): {error}",
                chunk=chunk_id.hex(),
                error=error,
            )
            with self._lock:
                self._to_retry[chunk_id] = reason

    def _clean_up(self) -> None:
        for name in self._disk.names(self._path("tmp")):
            self._disk.remove(self._path(f"tmp/{name}"))
        # A killed process may have left shard folders whose directory entries are not durable.
        self._disk.sync_folder(self._path("chunks"))
        self._shards = set(self._shard_names())

    def _load(self, chunk_id: ChunkId) -> Chunk | None:
        try:
            return Chunk.from_wire(self._header(chunk_id).chunk)
        except IntegrityError as error:
            self.quarantine(chunk_id, error.what)
            self.damaged.append(chunk_id)
            return None

    def _file_ids(self) -> Iterator[ChunkId]:
        for shard in self._shard_names():
            for name in self._disk.names(self._path(f"chunks/{shard}")):
                if _ID.fullmatch(name) and name[-2:] == shard:  # ignore foreign files
                    yield ChunkId(bytes.fromhex(name))

    def _shard_names(self) -> list[str]:
        return [one for one in self._disk.names(self._path("chunks")) if _SHARD.fullmatch(one)]

    def _header(self, chunk_id: ChunkId) -> wire.ChunkHeader:
        subject = chunk_id.hex()
        with closing(self._open(chunk_id)) as file:
            page = pread(file, HEADER_BYTES, 0, subject)
            size = file.size()
        header = decode_header(page, subject)
        if (header.grid_id, header.chunk.id) != (self._grid_id, chunk_id):
            raise IntegrityError("the chunk file has the header of a different chunk", subject)
        if size != file_bytes(header.chunk.length):
            raise IntegrityError("the chunk file has the wrong size", subject)
        return header

    def _open(self, chunk_id: ChunkId) -> File:
        try:
            with damage(chunk_id.hex()):
                return self._disk.open(self._path(_chunk_path(chunk_id)))
        except FileNotFoundError:
            if not self._disk.exists(self._path("chunks")):
                raise  # the whole disk is missing, which does not mean that the chunk is lost (R20)
            raise NoSuchChunk("the chunk is not on this server", chunk_id.hex()) from None

    def _remove(self, chunk_id: ChunkId) -> None:
        with suppress(FileNotFoundError):
            if chunk_id in self._small:
                self._small.remove([chunk_id])
            else:
                self._disk.remove(self._path(_chunk_path(chunk_id)))

    def _quarantine(self, chunk_id: ChunkId, reason: str) -> None:
        target = first = self._path(f"quarantine/{chunk_id.hex()}")
        count = 1
        while self._disk.exists(target):  # an earlier replica of the same chunk
            count += 1
            target = f"{first}.{count}"
        source = self._path(_chunk_path(chunk_id))
        if not self._small.quarantine(chunk_id, target):
            try:
                self._disk.rename(source, target)
            except FileNotFoundError:
                return
            self._disk.sync_folder(self._path("quarantine"))
            self._disk.sync_folder(source.rpartition("/")[0])
        self.log.warn("quarantined {chunk}: {reason}", chunk=chunk_id.hex(), reason=reason)

    def _exists(self, chunk_id: ChunkId) -> bool:
        return chunk_id in self._small or self._disk.exists(self._path(_chunk_path(chunk_id)))

    def _make_shard(self, shard: str) -> None:
        with self._lock:
            if shard not in self._shards:
                self._disk.make_folders(self._path(f"chunks/{shard}"))
                self._disk.sync_folder(self._path("chunks"))  # it may exist but be unsynced
                self._shards.add(shard)

    def _forget(self, chunk_id: ChunkId) -> None:
        with self._lock:
            self._writers.pop(chunk_id, None)

    def _path(self, relative: str) -> str:
        return f"{self._folder}/{relative}"


def _chunk_path(chunk_id: ChunkId) -> str:
    """Return the relative path of a chunk that has its own file."""
    name = chunk_id.hex()
    return f"chunks/{name[-2:]}/{name}"


def _already_exists(chunk_id: ChunkId) -> GridError:
    return InvalidRequest(
        "the chunk already exists", chunk_id.hex(), advice="use a new chunk id for every attempt"
    )


def _no_space(chunk_id: ChunkId) -> GridError:
    return NoSpace(
        "not enough disk space for the chunk",
        chunk_id.hex(),
        advice="free some space or add a disk",
    )
