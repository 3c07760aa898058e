"""Write many files. Small local files are read in groups, and those small enough to be stored with
their metadata (inline) share requests to the heads.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple, TypeAlias

from twisted.internet.defer import DeferredSemaphore

from filegrid.client.core.attributes import ATTRIBUTES_NOT_STORED, merged_with_local
from filegrid.client.core.window import Window
from filegrid.client.local.source import read_groups, read_small
from filegrid.client.namespace import NamespaceOperations
from filegrid.client.size_limits import (
    MAX_SMALL_FILE_BYTES,
    is_inline,
)
from filegrid.client.stat import Stat
from filegrid.client.transfer_report import FILES_IN_FLIGHT
from filegrid.client.write.inline import publish_inline_batch, split_into_batches
from filegrid.client.write.resumable import upload_resumably
from filegrid.client.write.writer import FileWriter, check_replication
from filegrid.errors import GridError, InvalidRequest, SourceChanged, Unavailable
from filegrid.levels import Level
from filegrid.protocol.wire.values_pb2 import Attributes, Publish

REQUESTS_IN_FLIGHT = 2
"""The most batches of inline files in flight. While the heads handle one, the next is read and
packed. With more, a slow head would take too long to answer the last.
"""


class NewFile(NamedTuple):
    """A file for a :class:`BatchWriter` to write."""

    source: Path | bytes
    """A local regular file, or the content itself."""
    path: str
    """The grid path, in its normal form."""
    size: int
    """The expected size. It only guides how the source is read."""
    attributes: Attributes | None = None
    """Stored with the file, in addition to the mode and time of a local source."""


_Done: TypeAlias = Callable[[NewFile, Stat | GridError], None]


class BatchWriter:
    """Writes many files with the same options; get one from `GridClient.batch_writer`.

    :param replication: replicas of each chunk; None follows each folder's policy.
    :param overwrite: whether existing files may be replaced.
    :param moved: called with each further number of bytes sent.
    :param noted: called with warnings for the user.
    :param resumed: if given, uploads of files larger than a chunk can be resumed. It is called with
        the number of bytes that an interrupted upload had already stored.
    """

    def __init__(
        self,
        client: NamespaceOperations,
        *,
        replication: int | None = None,
        overwrite: bool = False,
        moved: Callable[[int], None] = lambda size: None,
        noted: Callable[[str], None] = lambda text: None,
        resumed: Callable[[int], None] | None = None,
    ) -> None:
        check_replication(replication)
        self._client = client
        self._context = client.context
        self._replication = replication
        self._overwrite = overwrite
        self._moved = moved
        self._noted = noted
        self._resumed = resumed
        self._requests = DeferredSemaphore(REQUESTS_IN_FLIGHT)

    async def write(self, files: Sequence[NewFile], window: Window, done: _Done) -> None:
        """Write the files that are small enough to be stored with their metadata (inline), and
        start uploading the others. Calls may overlap.

        :param window: runs those other uploads and limits their concurrency.
        :param done: called once for each file, with its new state or its error.
        :raises Unavailable: from this call or from `window`, if the grid cannot be reached.
        """
        async with Window(REQUESTS_IN_FLIGHT) as requests:
            for group in read_groups(files, lambda file: file.size):
                inline: list[tuple[NewFile, NewFile]] = []
                for file, loaded in zip(group, await self._load(group), strict=True):
                    if isinstance(loaded, NewFile) and await self._is_inline(loaded):
                        inline.append((file, loaded))
                    else:
                        await window.add(self._write_one(file, loaded, done))
                for batch in split_into_batches([loaded.size for _, loaded in inline]):
                    await requests.add(self._write_inline(inline[batch], window, done))

    async def write_all(self, files: Sequence[tuple[Path | bytes, str]]) -> list[Stat | GridError]:
        """Write pairs of source and grid path, and return their outcomes in the same order.

        :raises InvalidRequest: if a path occurs twice; nothing is written.
        :raises Unavailable: if the grid cannot be reached.
        """
        seen: set[str] = set()
        for _, path in files:
            if path in seen:
                raise InvalidRequest("the path is listed twice", path)
            seen.add(path)
        outcomes: dict[str, Stat | GridError] = {}
        sized = await self._context.runtime.threads.run(_with_sizes, files)
        async with Window(FILES_IN_FLIGHT) as window:
            await self.write(sized, window, lambda file, one: outcomes.update({file.path: one}))
        return [outcomes[path] for _, path in files]

    async def _load(self, group: Sequence[NewFile]) -> list[NewFile | GridError]:
        """Read the small local files of `group` into memory. Return the group with each of them
        replaced by its content and attributes, or by its read error.
        """
        loaded: list[NewFile | GridError] = [*group]
        local = {at: one.source for at, one in enumerate(group) if isinstance(one.source, Path)}
        if not local or (len(group) == 1 and group[0].size > MAX_SMALL_FILE_BYTES):
            return loaded
        contents = await self._context.runtime.threads.run(read_small, [*local.values()])
        for at, content in zip(local, contents, strict=True):
            if isinstance(content, GridError):
                loaded[at] = content
            elif content is not None:
                attributes = merged_with_local(content.info, group[at].attributes)
                loaded[at] = NewFile(content.data, group[at].path, len(content.data), attributes)
        return loaded

    async def _is_inline(self, file: NewFile) -> bool:
        if not isinstance(file.source, bytes):
            return False
        session, now = await self._context.session.opened(), self._context.runtime.clock.seconds()
        return session.log_level >= Level.ATTRIBUTES and is_inline(
            session, now, file.path, len(file.source), self._replication
        )

    async def _write_inline(
        self, batch: Sequence[tuple[NewFile, NewFile]], window: Window, done: _Done
    ) -> None:
        async with self._requests:
            outcomes = await self._publish([loaded for _, loaded in batch])
        unavailable: Unavailable | None = None
        for (file, loaded), outcome in zip(batch, outcomes, strict=True):
            if outcome is None:
                await window.add(self._write_one(file, loaded, done))
            elif isinstance(outcome, Unavailable):
                unavailable = outcome
            else:
                if isinstance(outcome, Stat):
                    self._moved(outcome.size)
                done(file, outcome)
        if unavailable is not None:  # raised last, so that the rest of the batch is reported
            raise unavailable

    async def _publish(self, files: Sequence[NewFile]) -> list[Stat | GridError | None]:
        """Publish a batch of inline files in one request, and return the Stat or error of each.

        The result is None for a file whose data the heads do not accept inline at present.
        """
        session, now = await self._context.session.opened(), self._context.runtime.clock.seconds()
        if not all(is_inline(session, now, one.path, one.size, self._replication) for one in files):
            return [None] * len(files)  # the heads declined an earlier batch while this one waited
        requests = []
        for data, path, _, attributes in files:
            assert isinstance(data, bytes)
            request = Publish(
                path=path,
                content_id=session.begin_upload(),
                size=len(data),
                replication=self._replication or 0,
                chunk_bytes=session.chunk_bytes,
                replace=self._overwrite,
                attributes=attributes,
            )
            requests.append((request, data))
        try:
            nodes = await publish_inline_batch(self._context, session, requests)
        finally:
            for request, _ in requests:
                session.end_upload(request.content_id)
        return [
            node if node is None or isinstance(node, GridError) else Stat.from_wire(node)
            for node in nodes
        ]

    async def _write_one(self, file: NewFile, loaded: NewFile | GridError, done: _Done) -> None:
        outcome: Stat | GridError
        try:
            try:
                if isinstance(loaded, GridError):
                    raise loaded
                outcome = await self._upload(loaded)
            except SourceChanged:  # try once more, in case the file has stopped changing
                assert isinstance(file.source, Path)
                outcome = await self._writer(file).from_path(file.source, is_file=True)
        except Unavailable:
            raise
        except GridError as error:
            outcome = error
        done(file, outcome)

    async def _upload(self, file: NewFile) -> Stat:
        writer = self._writer(file)
        if isinstance(file.source, bytes):
            return await writer.from_bytes(file.source)
        if self._resumed and file.size > (await self._context.session.opened()).chunk_bytes:
            return await upload_resumably(self._client, writer, file.source, self._resumed)
        return await writer.from_path(file.source, is_file=True)

    def _writer(self, file: NewFile) -> FileWriter:
        return FileWriter(
            context=self._context,
            path=file.path,
            replication=self._replication,
            overwrite=self._overwrite,
            moved=self._moved,
            noted=self._note,
            attributes=file.attributes,
        )

    def _note(self, text: str) -> None:
        if text != ATTRIBUTES_NOT_STORED:  # true of every file alike, so the caller reports it once
            self._noted(text)


def _with_sizes(files: Sequence[tuple[Path | bytes, str]]) -> list[NewFile]:
    sized = []
    for source, path in files:
        size = 0
        with suppress(OSError):  # reading the file reports the error
            size = len(source) if isinstance(source, bytes) else source.stat().st_size
        sized.append(NewFile(source, path, size))
    return sized
