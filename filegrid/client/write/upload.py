"""Upload one version of a file: store its chunks, then publish it atomically."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from itertools import takewhile

from filegrid.client.core.window import Window
from filegrid.client.local.payload import Payload, SpooledPayload, flat, hash_payload
from filegrid.client.rpc.session_state import OpenedSession
from filegrid.client.servers.context import ClientContext
from filegrid.client.size_limits import is_inline
from filegrid.client.stat import Stat
from filegrid.client.write.allocation import Allocator
from filegrid.client.write.append import AppendBase
from filegrid.client.write.chunk_writer import ChunkWriter
from filegrid.client.write.inline import publish_inline
from filegrid.errors import (
    AlreadyExists,
    GridError,
    InvalidRequest,
    OutcomeUnknown,
    Unavailable,
    VersionConflict,
)
from filegrid.model import Chunk, Digest, digest_over, recovery_attributes
from filegrid.protocol.wire import chunk_pb2, values_pb2
from filegrid.protocol.wire.frame_pb2 import Done
from filegrid.runtime import Bytes

CHUNKS_IN_FLIGHT = 3
"""The number of concurrent chunks, which keeps the network busy while one chunk is synced."""

MANIFEST_PAGE = 4096
"""The most chunks listed in one metadata change. That is about 250 KiB, which limits the delay of
other changes.
"""


class Upload:
    """A new version of a file, which is invisible until it is published.

    :param replication: the number of replicas; None follows the folder's policy or the grid's
        default.
    :param base: the data reused from the version that this one continues.
    :param moved: called with each further number of bytes sent.
    :param attributes: the attributes of the new version.
    :param chunk_bytes: the chunk size; None for the grid's default.
    :param first_index: the index of the first new chunk, if shared chunks will precede it.
    :ivar content_id: the id of the new version.
    """

    def __init__(
        self,
        context: ClientContext,
        session: OpenedSession,
        path: str,
        *,
        replication: int | None = None,
        base: AppendBase | None = None,
        moved: Callable[[int], None] | None = None,
        attributes: values_pb2.Attributes | None = None,
        chunk_bytes: int | None = None,
        first_index: int = 0,
    ) -> None:
        self.chunk_bytes = base.chunk_bytes if base else chunk_bytes or session.chunk_bytes
        self._context = context
        self._session = session
        self._path = path
        self._attributes = attributes
        self._base = base
        self._first_index = base.kept_chunks if base else first_index
        self.content_id = session.begin_upload()
        self._replication = replication or 0
        self._chunks: list[Chunk | None] = []
        self._saved: AppendBase | None = None  # the base plus what :meth:`save` has published
        self._saved_chunks = 0
        self._whole = Digest(b"")  # the digest of the partly reused chunk
        self.size = base.size if base else 0
        self._window = Window(CHUNKS_IN_FLIGHT)
        wanted = replication or (base.replication if base else 0)
        self.allocator = Allocator(context.placement, session, wanted, path)
        self._chunk_count = 0
        origin = chunk_pb2.ChunkOrigin(
            content_id=self.content_id,
            path=path,
            chunk_bytes=self.chunk_bytes,
            replication=self._replication,
            written_ms=round(context.runtime.wall_seconds() * 1000),
        )
        if base:
            base.record_in(origin)
        self._inline: Payload | None = None  # the whole file, while it may still be sent inline
        self._moved = moved or (lambda _: None)
        self._writer = ChunkWriter(context, self.allocator, origin, self._moved)

    @property
    def next_bytes(self) -> int:
        """The maximum length of the upload's next chunk: the bytes left until the file's next chunk
        boundary.
        """
        return self.chunk_bytes - self.size % self.chunk_bytes

    def expect(self, chunks: int) -> None:
        """Announce the total number of chunks that will be added."""
        self._chunk_count = self._first_index + chunks
        self.allocator.expect(chunks)

    async def add(self, payload: Payload, *, last: bool = False) -> None:
        """Start storing the next chunk, waiting if too many are in flight.

        :param last: whether this is the last chunk; unnecessary after :meth:`expect`.
        :raises GridError: if an earlier chunk could not be stored.
        """
        index = len(self._chunks)
        if last:
            self._chunk_count = self._first_index + index + 1
        self._chunks.append(None)
        self.size += payload.length
        if self._is_inline(payload):
            self._inline = payload
            return
        try:
            await self._window.add(self._store(index, payload, self._chunk_count))
        except BaseException:
            self.release_payload(payload)
            raise

    def _is_inline(self, payload: Payload) -> bool:
        """Return whether the payload is the whole file and can be sent to the heads with its
        metadata (inline) instead of to chunk servers.
        """
        is_all = self._chunk_count == 1 and payload.length == self.size
        now = self._context.runtime.clock.seconds()
        return (
            is_all
            and payload.in_memory
            and is_inline(self._session, now, self._path, payload.length, self._replication)
        )

    async def join(self) -> None:
        """Wait until every added chunk is durable.

        :raises GridError: if a chunk could not be stored.
        """
        inline, self._inline = self._inline, None
        if inline is not None:
            await self._window.add(self._store(0, inline, 1))
        await self._window.join()

    async def settle(self) -> bool:
        """Wait until one more chunk is durable, and return whether any are still in flight."""
        return await self._window.settle()

    @property
    def chunks(self) -> list[Chunk]:
        """The added chunks that are durable."""
        return [chunk for chunk in self._chunks if chunk is not None]

    @property
    def has_more_to_save(self) -> bool:
        """Whether the next chunk after this upload's last checkpoint (a published prefix, from
        which it can resume) is durable, so that a new checkpoint would add to it.
        """
        return len(self._chunks) > self._saved_chunks and bool(self._chunks[self._saved_chunks])

    async def save(self, path: str, base_version: int) -> Stat:
        """Publish the leading durable chunks at `path` as a checkpoint, while the rest are sent.

        The next publication must continue this checkpoint. All chunks except the last must be full.

        :param base_version: the version of the previous checkpoint, or the version that this upload
            continues.
        """
        there = takewhile(bool, self._chunks[self._saved_chunks :])
        chunks = [chunk for chunk in there if chunk is not None]
        request = values_pb2.Publish(
            path=path,
            content_id=self._session.begin_upload(),
            replication=self._replication,
            chunk_bytes=self.chunk_bytes,
            replace=bool(base_version),
            base_version=base_version,
            attributes=self._attributes,
        )
        base = self._saved or self._base
        request.size = (base.size if base else 0) + sum(chunk.length for chunk in chunks)
        try:
            stat, digests = await self._write(request, chunks)
        finally:
            self._session.end_upload(request.content_id)
        self._saved_chunks += len(chunks)
        self._saved = AppendBase(
            chunk_bytes=self.chunk_bytes,
            replication=stat.replication,
            digests=digests,
            takes_parts=True,
        )
        return stat

    async def publish(
        self,
        *,
        replace: bool,
        base_version: int = 0,
        if_version: int = 0,
        md5: bytes = b"",
        metadata: Mapping[str, str] | None = None,
        path: str | None = None,
        passing: bool = False,
        completes: str = "",
    ) -> Stat:
        """Publish the version at its path once all of its chunks are durable.

        :param replace: whether an existing file may be replaced.
        :param base_version: the version that this one continues; 0 for none (R11).
        :param if_version: the only version that may be replaced; 0 for any.
        :param md5: the MD5 of the content, if it is known.
        :param metadata: additional metadata that is known only after the last byte.
        :param path: a path to use instead of the upload's original one.
        :param passing: whether the previous version was an intermediate one of the same writer,
            which need not be kept in the trash.
        :param completes: the folder of a multipart upload to remove in the same step.
        :raises AlreadyExists: if the file exists and `replace` is false.
        :raises VersionConflict: if the file's version has changed.
        :raises OutcomeUnknown: if no reply arrived.
        """
        request = values_pb2.Publish(
            path=path or self._path,
            content_id=self.content_id,
            size=self.size,
            replication=self._replication,
            chunk_bytes=self.chunk_bytes,
            replace=replace,
            base_version=base_version,
            attributes=self._attributes,
            if_version=if_version,
            passing=passing,
            completes=completes,
        )
        if md5:
            request.attributes.md5 = md5
        if metadata:
            request.attributes.metadata.update(metadata)
        if self._inline is not None and (stat := await self._publish_inline(request, self._inline)):
            return stat
        await self.join()
        stat, _ = await self._write(request, self.chunks[self._saved_chunks :])
        self._session.end_upload(self.content_id)
        return stat

    async def _write(
        self, request: values_pb2.Publish, chunks: list[Chunk]
    ) -> tuple[Stat, list[Digest]]:
        """Publish a file version that consists of any chunks kept from the previous version,
        followed by `chunks`. Return its Stat and the digests of all its chunks.
        """
        digests = [chunk.digest for chunk in chunks]
        base = self._saved or self._base
        if base is not None:
            digests = base.continue_in(request, chunks, self._whole)
        request.digest = digest_over(digests)
        first = request.inherited_chunks + bool(request.kept_bytes)
        while len(chunks) > MANIFEST_PAGE:
            page, chunks = chunks[:MANIFEST_PAGE], chunks[MANIFEST_PAGE:]
            await self._stage(request.content_id, first, page)
            first += len(page)
        request.first_index = first
        request.chunks.extend(chunk.to_wire() for chunk in chunks)
        node = await self._context.session.change(request, values_pb2.Node, self._session)
        return Stat.from_wire(node), digests

    async def _publish_inline(self, request: values_pb2.Publish, payload: Payload) -> Stat | None:
        """Publish a small file by sending its data to the heads with its metadata (inline). Return
        None if the heads decline the data.
        """
        inline = values_pb2.Publish()
        inline.CopyFrom(request)
        inline.continues = self._base is not None and self._base.takes_parts
        data = bytes(payload.read(0, payload.length))
        node = await publish_inline(self._context, self._session, inline, data)
        if node is None:
            return None
        self._inline = None
        payload.release()
        self._moved(payload.length)
        self._session.end_upload(self.content_id)
        return Stat.from_wire(node)

    async def abort(self) -> None:
        """Abort the upload. Its chunks are collected once the heads learn of the abort (R14)."""
        if self._inline is not None:
            self._inline.release()
        await self._window.cancel()
        self._context.session.give_up(self._session, self.content_id)

    async def _stage(self, content_id: bytes, first: int, page: Sequence[Chunk]) -> None:
        request = values_pb2.StageChunks(
            content_id=content_id,
            first_index=first,
            chunks=[chunk.to_wire() for chunk in page],
        )
        try:
            await self._context.session.change(request, Done, self._session)
        except OutcomeUnknown as error:
            raise Unavailable(
                "the manifest could not be written, so nothing was published",
                self._path,
                advice="upload it again",
            ) from error

    async def _store(self, index: int, payload: Payload, chunk_count: int) -> None:
        try:
            place = self._base.place(index) if self._base else self._first_index + index
            origin = chunk_pb2.ChunkOrigin(index=place, chunk_count=chunk_count)
            if origin.index == 0 and self._attributes is not None:
                origin.attributes.CopyFrom(recovery_attributes(self._attributes))
            if index == 0 and self._base is not None and self._base.kept_bytes:
                run = self._context.runtime.threads.run
                added = await run(hash_payload, payload)
                origin.MergeFrom(self._base.describe(added))
                self._whole = Digest(origin.whole.digest)
            self._chunks[index] = await self._writer.store(origin, payload)
        except GridError as error:
            if error.subject:
                raise
            raise error.about(self._path) from error
        finally:
            self.release_payload(payload)

    def release_payload(self, payload: Payload) -> None:
        """Free the memory or file that holds a chunk's data, using a thread for a file.

        Closing a temporary file waits for its pending disk writes, which can take tenths of a
        second.
        """
        if payload.in_memory:
            payload.release()
        else:
            self._context.runtime.threads.run(payload.release).addErrback(lambda _: None)


class StreamUpload:
    """An upload of sequentially written data of unknown length; get one from `open_write`.

    :param replace: whether an existing file may be replaced.
    :param base_version: the version that this one continues; 0 for none.
    :param if_version: the only version that may be replaced; 0 for any.
    :param appends: whether this is an append to a file that did not exist. If another client
        creates the file first, publishing raises VersionConflict.
    """

    def __init__(
        self,
        context: ClientContext,
        upload: Upload,
        *,
        replace: bool,
        base_version: int = 0,
        if_version: int = 0,
        appends: bool = False,
    ) -> None:
        self._context = context
        self._upload = upload
        self._replace = replace
        self._base_version = base_version
        self._if_version = if_version
        self._appends = appends
        self._is_complete = True
        self._payload: SpooledPayload | None = None

    @property
    def size(self) -> int:
        """The number of bytes so far, including those of the version being appended to."""
        return self._upload.size + (self._payload.length if self._payload else 0)

    async def write(self, data: Bytes) -> None:
        """Write the next bytes, waiting while the upload buffers are full.

        :raises GridError: if earlier data could not be stored.
        """
        self._check_complete()
        self._is_complete = False  # until all of `data` is buffered
        with flat(data) as view:
            at = 0
            while at < len(view):
                if self._payload is not None and self._payload.length == self._upload.next_bytes:
                    await self._flush()  # delayed, because the last chunk must be marked as last
                payload = self._payload or SpooledPayload(self._context.spool)
                self._payload = payload
                part = view[at : at + self._upload.next_bytes - payload.length]
                if payload.fits(len(part)):
                    payload.append(part)
                else:
                    await self._context.runtime.threads.run(payload.append, part)
                at += len(part)
                part.release()  # a thread may still refer to the caller's buffer
        self._is_complete = True

    async def publish(
        self,
        *,
        md5: bytes = b"",
        metadata: Mapping[str, str] | None = None,
        path: str | None = None,
        completes: str = "",
    ) -> Stat:
        """Finish the upload, publish the file atomically, and return its :class:`Stat`.

        :param md5: the MD5 of the content, if it is known.
        :param metadata: additional metadata that is known only after the last byte.
        :param path: a path to use instead of the upload's original one.
        :param completes: the folder of a multipart upload to remove in the same step.
        :raises AlreadyExists: if the file exists and may not be replaced. The call can be repeated
            with another `path`.
        :raises VersionConflict: if the file's version has changed.
        :raises OutcomeUnknown: if no reply arrived.
        """
        self._check_complete()
        await self._flush(last=True)
        try:
            return await self._upload.publish(
                replace=self._replace,
                base_version=self._base_version,
                if_version=self._if_version,
                md5=md5,
                metadata=metadata,
                path=path,
                completes=completes,
            )
        except AlreadyExists as error:
            if not self._appends:
                raise
            raise VersionConflict(
                "another client created the file during the append",
                error.subject,
                advice="append to it again",
            ) from error

    async def finish(self) -> list[Chunk]:
        """Finish the upload without publishing it, and return its chunks once all are durable."""
        self._check_complete()
        await self._flush(last=True)
        await self._upload.join()
        return self._upload.chunks

    def _check_complete(self) -> None:
        """Raise InvalidRequest if data is missing because a write failed or was cancelled."""
        if not self._is_complete:
            raise InvalidRequest(
                "an earlier write failed or was cancelled, so the upload is incomplete",
                advice="abort the upload and start again",
            )

    async def abort(self) -> None:
        """Abort the upload without publishing anything. Its chunks are garbage collected."""
        payload, self._payload = self._payload, None
        if payload is not None:
            self._upload.release_payload(payload)
        await self._upload.abort()

    async def _flush(self, *, last: bool = False) -> None:
        payload, self._payload = self._payload, None
        if payload is not None:
            await self._upload.add(payload, last=last)
