"""Copy a file, or concatenate several files, within the grid.

The new file shares its sources' chunks as far as their lengths allow, because all chunks of a file
except the last must be the same size. Data after the first misaligned chunk is read and uploaded
again.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from filegrid.client.read.content import Content, look_up, open_content
from filegrid.client.rpc.feature_gates import heads_support, version_condition, wait_for_level
from filegrid.client.rpc.session_state import OpenedSession
from filegrid.client.servers.context import ClientContext
from filegrid.client.stat import Stat
from filegrid.client.write.upload import StreamUpload, Upload
from filegrid.client.write.writer import FileWriter
from filegrid.errors import InvalidRequest, IsAFolder
from filegrid.levels import Level
from filegrid.model import BLOCK_BYTES, MAX_REPLICATION
from filegrid.net.tasks import gather
from filegrid.protocol.wire.values_pb2 import Attributes, CopyFile, Node

MIN_CHUNK_BYTES = 1024 * 1024
"""The smallest chunk size worth sharing. Files with smaller chunks are slow to read."""

LOOKUPS_IN_FLIGHT = 256
"""The number of sources looked up at once; there may be thousands."""

MAX_SOURCES = 10_000
MAX_SHARED_CHUNKS = 100_000
"""The most sources and shared chunks that a head accepts in one change."""

MAX_ADDED_CHUNKS = 20_000
"""The most newly uploaded chunks that a concatenation may add after the chunks that it shares with
its sources. The request lists them and must fit in one frame.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Concatenation:
    """The target of a copy or concatenation.

    :ivar replication: the number of replicas; None follows the folder's policy or the grid's
        default.
    :ivar if_version: the only version of the target that may be replaced.
    :ivar attributes: the content type and metadata, which replace those of a copied source.
    :ivar completes: the folder of a multipart upload to remove in the same step, so that its parts
        and the file never count against a quota together. Needs `Level.MULTIPART`.
    """

    context: ClientContext
    path: str
    overwrite: bool
    replication: int | None = None
    if_version: int | None = None
    attributes: Attributes | None = None
    completes: str = ""

    def __post_init__(self) -> None:
        if self.replication is not None and not 1 <= self.replication <= MAX_REPLICATION:
            raise InvalidRequest(f"replication must be between 1 and {MAX_REPLICATION}", self.path)

    async def copy(self, source: str, if_version: int | None = None) -> Stat:
        """Copy `source` to the target.

        :param if_version: the version that the source must have.
        """
        session = self.context.session
        await self._need_level()
        wanted = await version_condition(session, if_version, source)
        if await heads_support(session, Level.RIGHTS):
            return await self._share([CopyFile.Source(path=source, if_version=wanted)])
        stat = await self._stat_file(source)
        attributes = self.attributes or stat.attributes()
        return await replace(self, attributes=attributes)._write([stat])

    async def join(self, sources: Sequence[str | Stat]) -> Stat:
        """Concatenate the current versions of `sources` into the target.

        :raises VersionConflict: if a source changes during the call.
        """
        if not sources:
            raise InvalidRequest("at least one source file is required", self.path)
        await self._need_level()
        stats: list[Stat] = []
        for start in range(0, len(sources), LOOKUPS_IN_FLIGHT):
            some = sources[start : start + LOOKUPS_IN_FLIGHT]
            stats += await gather(map(self._known, some))
        opened = await self.context.session.opened()
        min_bytes = min(MIN_CHUNK_BYTES, opened.chunk_bytes)
        count, chunk_bytes = shareable(stats, min_bytes)
        rest = stats[count:]
        if (
            not count
            or sum(one.size for one in rest) > MAX_ADDED_CHUNKS * chunk_bytes
            or not await heads_support(self.context.session, Level.RIGHTS)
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
            await self._copy_data(rest, writer)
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
            await wait_for_level(self.context.session, Level.MULTIPART)

    async def _known(self, source: str | Stat) -> Stat:
        if isinstance(source, Stat) and source.kind == "file":
            return source
        return await self._stat_file(source if isinstance(source, str) else source.path)

    async def _stat_file(self, path: str) -> Stat:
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
        wanted = await version_condition(self.context.session, self.if_version, self.path)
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
            await self._copy_data(stats, writer)
            return await writer.publish(completes=self.completes)
        except Exception:
            await writer.abort()
            raise

    async def _copy_data(self, stats: Sequence[Stat], writer: StreamUpload) -> None:
        for stat in stats:
            reader = Content(self.context, stat).reader()
            try:
                while piece := await reader.next():
                    await writer.write(piece)
            except Exception:
                reader.close()
                raise


def shareable(stats: Sequence[Stat], min_bytes: int) -> tuple[int, int]:
    """Return how many leading source files a concatenation can reuse the chunks of without copying
    data, and the chunk size that the new file then has.

    :param min_bytes: the smallest acceptable chunk size of a concatenation.
    """
    filled = [one for one in stats if one.size]
    if not filled:
        return len(stats), 0
    first, is_alone = filled[0], len(filled) == 1
    chunk_bytes = first.chunk_bytes if is_alone or first.chunk_count > 1 else first.size
    if not is_alone and (chunk_bytes % BLOCK_BYTES or chunk_bytes < min_bytes):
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
