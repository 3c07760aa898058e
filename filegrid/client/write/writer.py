"""The file writer: upload a local file, bytes or a stream as one new version of a file.

Every upload of a whole file starts here. :mod:`filegrid.client.size_limits` holds the size
limits.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import BinaryIO

from filegrid.client.core.attributes import ATTRIBUTES_NOT_STORED, merged_with_local
from filegrid.client.local.compare import local_digests
from filegrid.client.local.payload import BytesPayload, FilePayload, flat
from filegrid.client.local.source import LoadedFile, LocalSource, open_source
from filegrid.client.local.streams import local_errors, read_piece
from filegrid.client.read.content import look_up, open_content
from filegrid.client.rpc.feature_gates import version_condition, version_conflict
from filegrid.client.servers.context import ClientContext
from filegrid.client.size_limits import MAX_UNCHECKED_BYTES, is_inline
from filegrid.client.stat import Stat
from filegrid.client.write.append import plan_append
from filegrid.client.write.inline import publish_inline
from filegrid.client.write.upload import StreamUpload, Upload
from filegrid.errors import (
    TO_REPLACE,
    AlreadyExists,
    InvalidRequest,
    IsAFolder,
    NoSuchPath,
    NotAFolder,
)
from filegrid.model import (
    BLOCK_BYTES,
    MAX_CHUNK_BYTES,
    MAX_REPLICATION,
    Digest,
    join_path,
    split_path,
)
from filegrid.net.tasks import release_if_cancelled
from filegrid.protocol.wire.values_pb2 import Attributes, Publish
from filegrid.runtime import Bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class FileWriter:
    """Writes one file, from whichever source the caller has.

    :ivar replication: replicas of each chunk; None follows the folder's policy.
    :ivar overwrite: whether an existing file may be replaced.
    :ivar moved: called with each further number of bytes sent.
    :ivar noted: called with warnings for the user.
    :ivar attributes: stored with the file, in addition to the mode and time of a local source.
    :ivar if_version: the only version that may be replaced; None for any.
    :ivar chunk_bytes: the chunk size, a multiple of 64 KiB; None for the grid's default.
    """

    context: ClientContext
    path: str
    replication: int | None = None
    overwrite: bool = False
    moved: Callable[[int], None] | None = None
    noted: Callable[[str], None] | None = None
    attributes: Attributes | None = None
    if_version: int | None = None
    chunk_bytes: int | None = None

    def __post_init__(self) -> None:
        chunk_bytes = BLOCK_BYTES if self.chunk_bytes is None else self.chunk_bytes
        if not 0 < chunk_bytes <= MAX_CHUNK_BYTES or chunk_bytes % BLOCK_BYTES:
            raise InvalidRequest(
                f"chunk_bytes must be a multiple of {BLOCK_BYTES} between {BLOCK_BYTES} and "
                f"{MAX_CHUNK_BYTES}",
                self.path,
            )
        check_replication(self.replication, self.path)

    async def from_path(self, source: Path, *, is_file: bool = False) -> Stat:
        """Upload a local file. A file that grows is stored at its original length, with a warning.

        :param is_file: whether to reject a pipe or device, because the path was listed as a regular
            file.
        :raises SourceChanged: if the file changed in any other way. Nothing is published.
        """
        opening = self.context.runtime.threads.run(partial(open_source, source, is_file=is_file))
        opened = await release_if_cancelled(opening, _close)
        if isinstance(opened, LoadedFile):
            return await self.with_local_attributes(opened.info).from_bytes(opened.data)
        try:
            if isinstance(opened, LocalSource):
                return await self.with_local_attributes(opened.info)._from_source(opened)
            return await self.from_stream(opened)
        finally:
            opened.close()

    def with_local_attributes(self, info: os.stat_result) -> FileWriter:
        """Return a copy of this writer that also stores a local file's mode and time."""
        return replace(self, attributes=merged_with_local(info, self.attributes))

    async def from_bytes(self, data: Bytes) -> Stat:
        """Upload data from memory. It must not change before the call returns."""
        view = flat(data)
        if stat := await self._from_inline(view):
            return self._check_attributes(stat)
        if len(view) > MAX_UNCHECKED_BYTES:
            await self.check_target()
        upload = await self._upload()
        chunk_bytes = upload.chunk_bytes
        upload.expect(-(-len(view) // chunk_bytes))
        try:
            for start in range(0, len(view), chunk_bytes):
                await upload.add(BytesPayload(view[start : start + chunk_bytes]))
            return self._check_attributes(await self._publish(upload))
        except Exception:
            await upload.abort()
            raise

    async def _from_inline(self, data: memoryview) -> Stat | None:
        """Publish the file inline, or return None if its data must go to chunk servers."""
        if_version = await version_condition(self.context.session, self.if_version, self.path)
        session, now = await self.context.session.opened(), self.context.runtime.clock.seconds()
        chunk_bytes = self.chunk_bytes or session.chunk_bytes
        length = len(data)
        if length > chunk_bytes or not is_inline(session, now, self.path, length, self.replication):
            return None
        request = Publish(
            path=self.path,
            content_id=session.begin_upload(),
            size=length,
            replication=self.replication or 0,
            chunk_bytes=chunk_bytes,
            replace=self.overwrite,
            if_version=if_version,
            attributes=self.attributes,
        )
        try:
            node = await publish_inline(self.context, session, request, bytes(data))
        finally:
            session.end_upload(request.content_id)
        if node is None:
            return None
        if self.moved is not None and length:
            self.moved(length)
        return Stat.from_wire(node)

    async def from_stream(self, stream: BinaryIO) -> Stat:
        """Upload the rest of a file object, which is read by one worker thread at a time."""
        writer = await self.open()
        try:
            while piece := await self.context.runtime.threads.run(_read, stream):
                await writer.write(piece)
            return await writer.publish()
        except Exception:
            await writer.abort()
            raise

    async def open(self) -> StreamUpload:
        """Start a streamed upload.

        :raises GridError: if :meth:`check_target` finds that the file could not be published.
        """
        await self.check_target()
        upload = await self._upload()
        if_version = self.if_version or 0
        return StreamUpload(self.context, upload, replace=self.overwrite, if_version=if_version)

    async def open_appending(self) -> StreamUpload:
        """Start a streamed upload that appends to the file, or creates it.

        Existing data is reused in place, except for a tail of the last chunk, which is read and
        uploaded with the new data. Publishing raises VersionConflict if another client has changed
        the file.
        """
        try:
            content = await open_content(self.context, self.path)
        except NoSuchPath:
            return StreamUpload(self.context, await self._upload(), replace=False, appends=True)
        stat = content.stat
        base = await plan_append(self.context, content, takes_parts=content.takes_parts)
        upload = Upload(
            self.context,
            await self.context.session.opened(),
            stat.path,  # the path after resolving links
            replication=self.replication,
            base=base,
            moved=self.moved,
        )
        writer = StreamUpload(self.context, upload, replace=True, base_version=stat.version)
        reader = content.reader(base.size)
        try:
            while piece := await reader.next():
                await writer.write(piece)
        except Exception:
            reader.close()
            await writer.abort()
            raise
        return writer

    async def check_target(self) -> None:
        """Raise now the error that publishing would raise, before any data is sent.

        :raises AlreadyExists, IsAFolder, VersionConflict: if the path cannot be replaced.
        :raises NoSuchPath, NotAFolder: if its parent is not a folder.
        """
        try:
            found = await look_up(self.context, self.path)
        except NoSuchPath:
            parent = join_path(split_path(self.path)[:-1])
            if not (await look_up(self.context, parent)).is_folder:
                raise NotAFolder("this is a file, not a folder", parent) from None
            if self.if_version is not None:
                raise version_conflict(self.path) from None
            return
        if found.is_folder:
            raise IsAFolder("this is a folder", self.path)
        if self.if_version not in (None, found.version):
            raise version_conflict(self.path)
        if not self.overwrite and self.if_version is None:
            raise AlreadyExists("already exists", self.path, advice=TO_REPLACE)

    async def _from_source(self, source: LocalSource) -> Stat:
        if source.size > MAX_UNCHECKED_BYTES:
            await self.check_target()
        upload = await self._upload()
        chunk_bytes = upload.chunk_bytes
        upload.expect(-(-source.size // chunk_bytes))
        try:
            for start in range(0, source.size, chunk_bytes):
                length = min(chunk_bytes, source.size - start)
                await upload.add(FilePayload(source, start, length))
            await upload.join()
            await self.check_source(source, [chunk.digest for chunk in upload.chunks], chunk_bytes)
            return self._check_attributes(await self._publish(upload))
        except Exception:
            await upload.abort()
            raise

    async def check_source(
        self, source: LocalSource, sent: Sequence[Digest], chunk_bytes: int
    ) -> None:
        """Verify that the uploaded data is a consistent prefix of the file, which may have grown.

        :param sent: the digests of the uploaded chunks.
        :raises SourceChanged: if the file changed in any other way.
        """
        if not await self.context.runtime.threads.run(source.check_whole):
            return
        if await local_digests(self.context.runtime, source, chunk_bytes) != sent:
            raise source.changed("the file changed during the upload")
        if self.noted is not None:
            self.noted(
                f"{source.path}: the file grew during the upload; its first {source.size} bytes "
                "were stored"
            )

    def _check_attributes(self, stat: Stat) -> Stat:
        """Return `stat`, with a warning if older heads dropped the file's attributes."""
        has_attributes = self.attributes is not None and self.attributes.HasField("modified_ns")
        if has_attributes and stat.modified_ns is None and self.noted is not None:
            self.noted(ATTRIBUTES_NOT_STORED)
        return stat

    async def _publish(self, upload: Upload) -> Stat:
        return await upload.publish(replace=self.overwrite, if_version=self.if_version or 0)

    async def _upload(self) -> Upload:
        await version_condition(self.context.session, self.if_version, self.path)
        return Upload(
            self.context,
            await self.context.session.opened(),
            self.path,
            replication=self.replication,
            moved=self.moved,
            attributes=self.attributes,
            chunk_bytes=self.chunk_bytes,
        )


def check_replication(replication: int | None, path: str = "") -> None:
    """Raise InvalidRequest if `replication` is out of range."""
    if replication is not None and not 1 <= replication <= MAX_REPLICATION:
        raise InvalidRequest(f"replication must be between 1 and {MAX_REPLICATION}", path)


def _close(opened: LoadedFile | LocalSource | BinaryIO) -> None:
    if not isinstance(opened, LoadedFile):
        opened.close()


def _read(stream: BinaryIO) -> bytes:
    with local_errors(getattr(stream, "name", "the stream")):
        return read_piece(stream)
