"""A file that is made of others in the grid: of one, a copy, or of several, one behind the other.

It shares their chunks, and no byte moves, as far as their lengths allow: all chunks of a file but
the last have one length. What is behind an odd place is read, and written anew.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from filegrid.client.read.content import Content, look_up, open_content
from filegrid.client.rpc.feature_gates import knows, need, version_wanted
from filegrid.client.rpc.session_state import OpenedSession
from filegrid.client.servers.context import Context
from filegrid.client.stat import Stat
from filegrid.client.write.upload import StreamUpload, Upload
from filegrid.client.write.writer import FileWriter
from filegrid.errors import InvalidRequest, IsAFolder
from filegrid.levels import Level
from filegrid.model import BLOCK_BYTES, MAX_REPLICATION
from filegrid.net.tasks import gather
from filegrid.protocol.wire.values_pb2 import Attributes, CopyFile, Node

LEAST_CHUNK_BYTES = 1024 * 1024
"""A file of shorter chunks is slow to read: better write it anew."""

LOOKS_IN_FLIGHT = 256
"""Sources that are looked up at once; there may be thousands."""

MAX_SOURCES = 10_000
MAX_SHARED_CHUNKS = 100_000
"""A head takes no more in one change."""

MAX_ADDED_CHUNKS = 20_000
"""Behind those that are shared: the change names them, and has to fit into a frame."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Joint:
    """The file to be made.

    :ivar replication: None for what its folder says, or else the grid's setting.
    :ivar if_version: the only version of it that may be replaced.
    :ivar attributes: type and metadata, instead of those of its only source.
    :ivar completes: the folder of a multipart upload to remove in the same step, so that its
        parts and the file never count against a quota together. Needs `Level.MULTIPART`.
    """

    context: Context
    path: str
    overwrite: bool
    replication: int | None = None
    if_version: int | None = None
    attributes: Attributes | None = None
    completes: str = ""

    def __post_init__(self) -> None:
        if self.replication is not None and not 1 <= self.replication <= MAX_REPLICATION:
            raise InvalidRequest(f"replication must be 1 to {MAX_REPLICATION}", self.path)

    async def copy(self, source: str, if_version: int | None = None) -> Stat:
        """:param if_version: that the source must have."""
        session = self.context.session
        await self._need_level()
        wanted = await version_wanted(session, if_version, source)
        if await knows(session, Level.RIGHTS):
            return await self._share([CopyFile.Source(path=source, if_version=wanted)])
        stat = await self._look_at(source)
        attributes = self.attributes or stat.attributes()
        return await replace(self, attributes=attributes)._write([stat])

    async def join(self, sources: Sequence[str | Stat]) -> Stat:
        """Of what all these hold now.

        :raises VersionConflict: where one of them is changed meanwhile.
        """
        if not sources:
            raise InvalidRequest("nothing to be joined was named", self.path)
        await self._need_level()
        stats: list[Stat] = []
        for start in range(0, len(sources), LOOKS_IN_FLIGHT):
            some = sources[start : start + LOOKS_IN_FLIGHT]
            stats += await gather(map(self._known, some))
        opened = await self.context.session.opened()
        least_bytes = min(LEAST_CHUNK_BYTES, opened.chunk_bytes)
        count, chunk_bytes = shareable(stats, least_bytes)
        rest = stats[count:]
        if (
            not count
            or sum(one.size for one in rest) > MAX_ADDED_CHUNKS * chunk_bytes
            or not await knows(self.context.session, Level.RIGHTS)
        ):
            return await self._write(stats)
        shared = [CopyFile.Source(path=one.path, if_version=one.version) for one in stats[:count]]
        if not rest:
            return await self._share(shared)
        await self._writer().check_target()
        upload = Upload(
            self.context,
            opened,
            self.path,
            replication=self.replication,
            chunk_bytes=chunk_bytes,
            first_index=sum(one.chunk_count for one in stats[:count]),
        )
        writer = StreamUpload(self.context, upload, replace=self.overwrite)
        try:
            await self._pour(rest, writer)
            request = CopyFile(content_id=upload.content_id, sources=shared)
            request.chunks.extend(chunk.to_wire() for chunk in await writer.finish())
            stat = await self._publish(request, opened)
        except Exception:
            await writer.abort()
            raise
        opened.end_upload(upload.content_id)
        return stat

    async def _need_level(self) -> None:
        if self.completes:  # an older head would ignore it
            await need(self.context.session, Level.MULTIPART)

    async def _known(self, source: str | Stat) -> Stat:
        if isinstance(source, Stat) and source.kind == "file":
            return source
        return await self._look_at(source if isinstance(source, str) else source.path)

    async def _look_at(self, path: str) -> Stat:
        stat = await look_up(self.context, path)
        if stat.kind == "link":
            stat = (await open_content(self.context, path)).stat
        if stat.is_folder:
            raise IsAFolder("this is a folder", path)
        return stat

    async def _share(self, sources: Sequence[CopyFile.Source]) -> Stat:
        session = await self.context.session.opened()
        request = CopyFile(content_id=session.begin_upload(), sources=sources)
        try:
            return await self._publish(request, session)
        finally:
            session.end_upload(request.content_id)

    async def _publish(self, request: CopyFile, session: OpenedSession) -> Stat:
        wanted = await version_wanted(self.context.session, self.if_version, self.path)
        request.target, request.replace = self.path, self.overwrite
        request.if_target_version = wanted
        request.completes = self.completes
        request.replication = self.replication or 0
        if self.attributes is not None:
            request.attributes.CopyFrom(self.attributes)
        return Stat.from_wire(await self.context.session.change(request, Node, session))

    def _writer(self) -> FileWriter:
        return FileWriter(
            context=self.context,
            path=self.path,
            replication=self.replication,
            overwrite=self.overwrite,
            attributes=self.attributes,
            if_version=self.if_version,
        )

    async def _write(self, stats: Sequence[Stat]) -> Stat:
        writer = await self._writer().open()
        try:
            await self._pour(stats, writer)
            return await writer.publish(completes=self.completes)
        except Exception:
            await writer.abort()
            raise

    async def _pour(self, stats: Sequence[Stat], writer: StreamUpload) -> None:
        for stat in stats:
            reader = Content(self.context, stat).reader()
            try:
                while piece := await reader.next():
                    await writer.write(piece)
            except Exception:
                reader.close()
                raise


def shareable(stats: Sequence[Stat], least_bytes: int) -> tuple[int, int]:
    """How many of the first of these can share their chunks with a file made of all.

    :param least_bytes: chunks of joined files are no shorter.
    :returns: also the length that its chunks have then.
    """
    filled = [one for one in stats if one.size]
    if not filled:
        return len(stats), 0
    first, is_alone = filled[0], len(filled) == 1
    chunk_bytes = first.chunk_bytes if is_alone or first.chunk_count > 1 else first.size
    if not is_alone and (chunk_bytes % BLOCK_BYTES or chunk_bytes < least_bytes):
        return 0, 0
    shared = 0
    for count, one in enumerate(stats):
        is_full = one.size == one.chunk_count * chunk_bytes
        is_like = one.chunk_count <= 1 or one.chunk_bytes == chunk_bytes
        fits = is_full or (one is filled[-1] and one.size < one.chunk_count * chunk_bytes)
        if not (is_like and fits) or shared + one.chunk_count > MAX_SHARED_CHUNKS:
            return (count if shared else 0), chunk_bytes
        if count == MAX_SOURCES:
            return count, chunk_bytes
        shared += one.chunk_count
    return len(stats), chunk_bytes
