"""Resumable uploads of large files: the next upload continues where an interrupted one stopped.

Durable chunks are periodically published as a checkpoint: a hidden part file next to the target,
which is renamed at the end. A file that uploads within a second never has a checkpoint.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from hashlib import sha256
from pathlib import Path

from filegrid.client.core.paths import lookup_path
from filegrid.client.local.compare import is_same, local_digests
from filegrid.client.local.partial_file import TOKEN_LETTERS, is_partial, partial_name
from filegrid.client.local.payload import FilePayload
from filegrid.client.local.source import LocalSource
from filegrid.client.namespace import NamespaceOperations
from filegrid.client.read.content import Content, open_content
from filegrid.client.rpc.feature_gates import heads_support
from filegrid.client.stat import Stat
from filegrid.client.write.append import AppendBase, plan_append
from filegrid.client.write.upload import Upload
from filegrid.client.write.writer import FileWriter
from filegrid.errors import (
    AlreadyExists,
    InvalidPath,
    NoSpace,
    NoSuchPath,
    NotPermitted,
    VersionConflict,
)
from filegrid.levels import Level
from filegrid.net.tasks import release_if_cancelled

MIN_CHECKPOINT_SECONDS = 1.0
MAX_CHECKPOINT_SECONDS = 10.0
"""The bounds of the checkpoint interval, which is a tenth of the elapsed time because the heads'
work grows with the file. Data sent after the last checkpoint may have to be sent again.
"""


async def upload_resumably(
    client: NamespaceOperations, writer: FileWriter, path: Path, kept: Callable[[int], None]
) -> Stat:
    """Upload a local file, resuming from the checkpoint of an earlier upload if there is one.

    :param kept: called with the number of bytes that were already stored.
    :raises SourceChanged: if the file changes during the upload.
    """
    run = client.context.runtime.threads.run
    source = await release_if_cancelled(run(LocalSource, path), LocalSource.close)
    upload = _ResumableUpload(client, writer.with_local_attributes(source.info), source)
    try:
        return await upload.run(kept)
    except (AlreadyExists, NoSuchPath, VersionConflict):  # a concurrent upload of the same file
        return await writer.from_path(path, is_file=True)
    except NoSpace:  # the quota may fit the new version only in place of the old one
        if not await upload.give_up():
            raise
        return await writer.from_path(path, is_file=True)
    finally:
        source.close()


class _ResumableUpload:
    """The resumable upload of one file.

    :param writer: supplies the target path and the options.
    """

    def __init__(
        self, client: NamespaceOperations, writer: FileWriter, source: LocalSource
    ) -> None:
        self._client = client
        self._context = client.context
        self._writer = writer
        self._source = source
        self._base: AppendBase | None = None
        self._version = 0  # the version of the checkpoint
        self._may_save = True
        self._folder, _, name = writer.path.rpartition("/")
        state = f"{source.size} {source.info.st_mtime_ns}"  # identifies this state of the source
        self._name = partial_name(name, sha256(state.encode()).hexdigest()[:TOKEN_LETTERS])
        self._part = f"{self._folder}/{self._name}"

    async def run(self, kept: Callable[[int], None]) -> Stat:
        try:
            content = await open_content(self._context, lookup_path(self._part))
        except NoSuchPath:
            await self._writer.check_target()
        else:
            if await self._try_resume(content):
                kept(content.stat.size)
            else:
                await self._client.remove(self._part, now=True)
        if self._base is None or self._base.size < self._source.size:
            stat = await self._send()
            if not self._version:
                return stat
        return await self._client.rename(
            self._part, self._writer.path, overwrite=self._writer.overwrite
        )

    async def give_up(self) -> bool:
        """Remove the hidden file that holds this upload's progress, and return whether there was
        one.
        """
        if self._version:
            await self._client.remove(self._part, now=True)
        return bool(self._version)

    async def _try_resume(self, content: Content) -> bool:
        """Resume from `content`, the partial file of an interrupted upload, if its data is a prefix
        of the local file. Return whether it is.
        """
        base = await plan_append(self._context, content, takes_parts=True)
        size, runtime = content.stat.size, self._context.runtime
        if size == self._source.size:  # only the rename is missing
            base = replace(base, kept_bytes=size - len(base.digests) * base.chunk_bytes)
            is_same_file = await is_same(runtime, self._source.path, content.stat)
        else:
            found = await local_digests(runtime, self._source, base.chunk_bytes, base.size)
            is_same_file = size == base.size and found == base.digests
        if is_same_file:
            self._base, self._version = base, content.stat.version
        return is_same_file

    async def _send(self) -> Stat:
        """Upload the rest of the local file. Publish it to the hidden file that holds the upload's
        progress if there is one, or else directly to the target path.
        """
        writer, source = self._writer, self._source
        upload = Upload(
            self._context,
            await self._context.session.opened(),
            writer.path,
            replication=writer.replication,
            base=self._base,
            moved=writer.moved,
            attributes=writer.attributes,
        )
        chunk_bytes, clock = upload.chunk_bytes, self._context.runtime.clock
        upload.expect(-(-(source.size - upload.size) // chunk_bytes))
        begun = saved_at = clock.seconds()
        is_more = True
        try:
            while is_more:
                if upload.size < source.size:
                    length = min(chunk_bytes, source.size - upload.size)
                    await upload.add(FilePayload(source, upload.size, length))
                else:
                    is_more = await upload.settle()
                now = clock.seconds()
                pause_seconds = min(
                    MAX_CHECKPOINT_SECONDS, max(MIN_CHECKPOINT_SECONDS, (now - begun) / 10)
                )
                if is_more and now - saved_at >= pause_seconds and await self._save(upload):
                    saved_at = now
            digests = [*(self._base.digests if self._base else ())]
            digests += [chunk.digest for chunk in upload.chunks]
            await writer.check_source(source, digests, chunk_bytes)
            if not self._version:
                return await upload.publish(replace=writer.overwrite)
            return await upload.publish(path=self._part, replace=True, base_version=self._version)
        except Exception:
            await upload.abort()
            raise

    async def _save(self, upload: Upload) -> bool:
        """Publish the chunks stored so far to a hidden file, from which an interrupted upload can
        resume. Return whether any chunks were added.
        """
        if not upload.has_more_to_save or not self._may_save:
            return False
        if not self._version:
            self._may_save = await self._can_checkpoint()
        if self._may_save:
            self._version = (await upload.save(self._part, self._version)).version
        return self._may_save

    async def _can_checkpoint(self) -> bool:
        """Return whether the client may save the upload's progress in a hidden file, which it must
        append to and rename. Permission only to add files is not enough.

        Such files that were left by uploads of earlier versions of the local file are removed.
        """
        if not await heads_support(self._context.session, Level.RIGHTS):
            return False
        try:
            await self._client.remove(self._part, now=True)
        except NoSuchPath:
            pass
        except (InvalidPath, NotPermitted):  # InvalidPath if the part's path is too long
            return False
        stem = self._name[:-TOKEN_LETTERS]
        page, _ = await self._client.list_page(self._folder or "/", stem)
        for stat in page:
            if stat.name.startswith(stem) and is_partial(stat.name):
                await self._client.remove(stat.path, now=True)
        return True
