"""One new version of a file: its chunks into the grid, then its name, in one step."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from itertools import takewhile

from filegrid.client.core.window import Window
from filegrid.client.local.payload import Payload, SpooledPayload, flat, hash_payload
from filegrid.client.rpc.session_state import OpenedSession
from filegrid.client.servers.context import Context
from filegrid.client.stat import Stat
from filegrid.client.write.allocation import Allocator
from filegrid.client.write.append import Base
from filegrid.client.write.chunk_writer import ChunkWriter
from filegrid.client.write.inline import publish_inline
from filegrid.client.write.policy import is_inline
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
"""While one chunk is synced at the end of its pipeline, the next ones fill the network."""

MANIFEST_PAGE = 4096
"""Chunks in one change: some 250 KiB, which no other change should have to wait for."""


class Upload:
    """A version being made. Nothing is seen of it before :meth:`publish` returns.

    :param replication: None for what the policy of the folder says, or else the grid's setting.
    :param base: what is kept of the version that this one continues.
    :param moved: told how many more bytes have gone out.
    :param attributes: what its owner says of it.
    :param chunk_bytes: length of its chunks, where it is not the grid's usual one.
    :param first_index: of the first chunk that is added, where others are to be before it.
    :ivar content_id: names the version.
    """

    def __init__(
        self,
        context: Context,
        session: OpenedSession,
        path: str,
        *,
        replication: int | None = None,
        base: Base | None = None,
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
        self._saved: Base | None = None  # what :meth:`save` has published, with the base
        self._saved_chunks = 0
        self._whole = Digest(b"")  # of the chunk of which a part is kept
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
            base.tell(origin)
        self._inline: Payload | None = None  # the whole file, while it may still be sent inline
        self._moved = moved or (lambda _: None)
        self._writer = ChunkWriter(context, self.allocator, origin, self._moved)

    @property
    def next_bytes(self) -> int:
        """How long the next chunk may be."""
        return self.chunk_bytes - self.size % self.chunk_bytes

    def expect(self, chunks: int) -> None:
        """So many chunks are going to be added, and no more."""
        self._chunk_count = self._first_index + chunks
        self.allocator.expect(chunks)

    async def add(self, payload: Payload, *, last: bool = False) -> None:
        """Begin to store the next chunk, as soon as there is room for one more in flight.

        :param last: whether no other follows; it is known as well where :meth:`expect` was said.
        :raises GridError: why a chunk before it could not be stored.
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
            self.let_go(payload)
            raise

    def _is_inline(self, payload: Payload) -> bool:
        """Whether it is the whole file, and short enough to be published with it."""
        is_all = self._chunk_count == 1 and payload.length == self.size
        now = self._context.runtime.clock.seconds()
        return (
            is_all
            and payload.in_memory
            and is_inline(self._session, now, self._path, payload.length, self._replication)
        )

    async def join(self) -> None:
        """Return once every chunk that was added is durable.

        :raises GridError: why one could not be stored.
        """
        inline, self._inline = self._inline, None
        if inline is not None:
            await self._window.add(self._store(0, inline, 1))
        await self._window.join()

    async def settle(self) -> bool:
        """Return once one more chunk is durable; False where all are, as after :meth:`join`."""
        return await self._window.settle()

    @property
    def chunks(self) -> list[Chunk]:
        """Those that were added and are durable."""
        return [chunk for chunk in self._chunks if chunk is not None]

    @property
    def has_more_to_save(self) -> bool:
        """Whether :meth:`save` has something to do."""
        return len(self._chunks) > self._saved_chunks and bool(self._chunks[self._saved_chunks])

    async def save(self, path: str, base_version: int) -> Stat:
        """Publish all chunks up to the first that is not durable yet as a file of its own, while
        the others are on their way. What is published next has to continue that.

        It is for versions of whole chunks, all but the last.

        :param base_version: what was saved before, or the version that this one continues.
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
        self._saved = Base(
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
        """Give the version its path, once all its chunks are durable.

        :param replace: whether a file that has the path may be replaced.
        :param base_version: the version that this one continues; 0 for none (R11).
        :param if_version: the only version that may be replaced; 0 for any.
        :param md5: of the contents, where somebody has it.
        :param metadata: more of it, which is known only once all bytes have come.
        :param path: instead of the one that the upload was begun for.
        :param passing: whether the version before need not be kept in the trash, as its writer has
            only gone on.
        :param completes: the folder of a multipart upload to remove in the same step.
        :raises AlreadyExists: where there is a file and `replace` is false.
        :raises VersionConflict: where the file has another version by now.
        :raises OutcomeUnknown: where no answer came.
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
        """Publish these chunks behind those that are there; with the digests of all."""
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
        """Publish a short file with its contents; None where the heads do not take them now."""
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
        """Give it up; what was stored is collected once the heads have heard of it (R14)."""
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
                "the manifest could not be written; nothing was published",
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
            self.let_go(payload)

    def let_go(self, payload: Payload) -> None:
        """Its bytes are not needed any more. To close a temporary file takes as long as the disk
        still writes of it: tenths of a second, in which nobody else shall have to wait."""
        if payload.in_memory:
            payload.release()
        else:
            self._context.runtime.threads.run(payload.release).addErrback(lambda _: None)


class StreamUpload:
    """An upload whose bytes come one after the other, of a length that nobody knows yet.

    :param replace: as of :meth:`Upload.publish`; so `base_version` and `if_version`.
    :param appends: to a file, of which there was none: to one that has come meanwhile is a
        conflict, as to one that has changed.
    """

    def __init__(
        self,
        context: Context,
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
        self._is_whole = True
        self._payload: SpooledPayload | None = None

    @property
    def size(self) -> int:
        """Bytes so far, those of the version that this one continues with them."""
        return self._upload.size + (self._payload.length if self._payload else 0)

    async def write(self, data: Bytes) -> None:
        """Take the next bytes, and return once there is room for more.

        :raises GridError: why what was taken before could not be stored.
        """
        self._need_whole()
        self._is_whole = False  # until all of this is taken
        with flat(data) as view:
            at = 0
            while at < len(view):
                if self._payload is not None and self._payload.length == self._upload.next_bytes:
                    await self._flush()  # not before more follows: the last chunk says that it is
                payload = self._payload or SpooledPayload(self._context.spool)
                self._payload = payload
                part = view[at : at + self._upload.next_bytes - payload.length]
                if payload.fits(len(part)):
                    payload.append(part)
                else:
                    await self._context.runtime.threads.run(payload.append, part)
                at += len(part)
                part.release()  # a thread keeps what it was given, and the caller wants it back
        self._is_whole = True

    async def publish(
        self,
        *,
        md5: bytes = b"",
        metadata: Mapping[str, str] | None = None,
        path: str | None = None,
        completes: str = "",
    ) -> Stat:
        """The end of the bytes: as :meth:`Upload.publish`, which may be tried again with another
        path where there is a file."""
        self._need_whole()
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
                "it was made meanwhile", error.subject, advice="append to it again"
            ) from error

    async def finish(self) -> list[Chunk]:
        """The end of the bytes, where somebody else publishes them: all are durable."""
        self._need_whole()
        await self._flush(last=True)
        await self._upload.join()
        return self._upload.chunks

    def _need_whole(self) -> None:
        """:raises InvalidRequest: where bytes are missing, as a write failed or was cancelled."""
        if not self._is_whole:
            raise InvalidRequest(
                "not all bytes were taken, so nothing is published",
                advice="abort it, and begin anew",
            )

    async def abort(self) -> None:
        """As :meth:`Upload.abort`."""
        payload, self._payload = self._payload, None
        if payload is not None:
            self._upload.let_go(payload)
        await self._upload.abort()

    async def _flush(self, *, last: bool = False) -> None:
        payload, self._payload = self._payload, None
        if payload is not None:
            await self._upload.add(payload, last=last)
