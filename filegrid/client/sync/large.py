"""Large files into the grid: where an upload was interrupted, the next one goes on.

The chunks that are there get a hidden name beside the file that they are to be, again and again
while others are on their way; at the end it is renamed. A file that is sent within a second never
has another name.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from hashlib import sha256
from pathlib import Path

from filegrid.client.appending import Base, look_at_base
from filegrid.client.comparing import is_same, local_digests
from filegrid.client.conditions import knows
from filegrid.client.content import Content
from filegrid.client.grid import GridClient
from filegrid.client.ingest import Ingest
from filegrid.client.local_source import LocalSource
from filegrid.client.partial import TOKEN_LETTERS, is_partial, partial_name
from filegrid.client.payload import FilePayload
from filegrid.client.stat import Stat
from filegrid.client.upload import Upload
from filegrid.errors import (
    AlreadyExists,
    InvalidPath,
    NoSpace,
    NoSuchPath,
    NotPermitted,
    VersionConflict,
)
from filegrid.levels import Level
from filegrid.net.tasks import claimed

LEAST_SECONDS = 1.0
MOST_SECONDS = 10.0
"""Between two times that it is saved what there is: a tenth of what it took so far, as the heads
have the more to do the longer it is. What came after the last time may have to be sent again."""


async def send_large(
    client: GridClient, ingest: Ingest, path: Path, kept: Callable[[int], None]
) -> Stat:
    """Upload a file as :meth:`Ingest.from_path` does.

    :param kept: told how many bytes were there already.
    :raises SourceChanged: where it changes meanwhile.
    """
    run = client.context.runtime.threads.run
    source = await claimed(run(LocalSource, path), LocalSource.close)
    large = _Large(client, ingest.like(source.info), source)
    try:
        return await large.run(kept)
    except (AlreadyExists, NoSuchPath, VersionConflict):  # somebody else sends it, too
        return await ingest.from_path(path, is_file=True)
    except NoSpace:  # a quota may have room for the new version, but not beside the old one
        if not await large.give_up():
            raise
        return await ingest.from_path(path, is_file=True)
    finally:
        source.close()


class _Large:
    """One file.

    :param ingest: says what is to be made of it.
    """

    def __init__(self, client: GridClient, ingest: Ingest, source: LocalSource) -> None:
        self._client = client
        self._context = client.context
        self._ingest = ingest
        self._source = source
        self._base: Base | None = None
        self._version = 0  # of what is saved so far
        self._may_save = True
        self._folder, _, name = ingest.path.rpartition("/")
        state = f"{source.size} {source.info.st_mtime_ns}"  # what is left of another is of no use
        self._name = partial_name(name, sha256(state.encode()).hexdigest()[:TOKEN_LETTERS])
        self._part = f"{self._folder}/{self._name}"

    async def run(self, kept: Callable[[int], None]) -> Stat:
        try:
            content = await self._client.open_read(self._part)
        except NoSuchPath:
            await self._ingest.refuse_early()
        else:
            if await self._goes_on(content):
                kept(content.stat.size)
            else:
                await self._client.remove(self._part, now=True)
        if self._base is None or self._base.size < self._source.size:
            stat = await self._send()
            if not self._version:
                return stat
        return await self._client.rename(
            self._part, self._ingest.path, overwrite=self._ingest.overwrite
        )

    async def give_up(self) -> bool:
        """Remove what is there so far; whether there was any."""
        if self._version:
            await self._client.remove(self._part, now=True)
        return bool(self._version)

    async def _goes_on(self, content: Content) -> bool:
        """Whether what an earlier upload left is what this file begins with."""
        base = await look_at_base(self._context, content, takes_parts=True)
        size, runtime = content.stat.size, self._context.runtime
        if size == self._source.size:  # all but the name
            base = replace(base, kept_bytes=size - len(base.digests) * base.chunk_bytes)
            is_same_file = await is_same(runtime, self._source.path, content.stat)
        else:
            found = await local_digests(runtime, self._source, base.chunk_bytes, base.size)
            is_same_file = size == base.size and found == base.digests
        if is_same_file:
            self._base, self._version = base, content.stat.version
        return is_same_file

    async def _send(self) -> Stat:
        """Send what is not there yet. The file has its name then, unless some of it was saved."""
        ingest, source = self._ingest, self._source
        upload = Upload(
            self._context,
            await self._context.session.opened(),
            ingest.path,
            replication=ingest.replication,
            base=self._base,
            moved=ingest.moved,
            attributes=ingest.attributes,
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
                pause_seconds = min(MOST_SECONDS, max(LEAST_SECONDS, (now - begun) / 10))
                if is_more and now - saved_at >= pause_seconds and await self._save(upload):
                    saved_at = now
            digests = [*(self._base.digests if self._base else ())]
            digests += [chunk.digest for chunk in upload.chunks]
            await ingest.check_source(source, digests, chunk_bytes)
            if not self._version:
                return await upload.publish(replace=ingest.overwrite)
            return await upload.publish(path=self._part, replace=True, base_version=self._version)
        except Exception:
            await upload.abort()
            raise

    async def _save(self, upload: Upload) -> bool:
        """Let the next upload find the chunks that are there; whether there are new ones."""
        if not upload.has_more_to_save or not self._may_save:
            return False
        if not self._version:
            self._may_save = await self._may_leave_some()
        if self._may_save:
            self._version = (await upload.save(self._part, self._version)).version
        return self._may_save

    async def _may_leave_some(self) -> bool:
        """Whether we may append to a file, and rename it: who may only add files may not.

        What was left of earlier states of the file is removed.
        """
        if not await knows(self._context.session, Level.RIGHTS):
            return False
        try:
            await self._client.remove(self._part, now=True)
        except NoSuchPath:
            pass
        except (InvalidPath, NotPermitted):  # the former where its path would be too long
            return False
        stem = self._name[:-TOKEN_LETTERS]
        page, _ = await self._client.list_page(self._folder or "/", stem)
        for stat in page:
            if stat.name.startswith(stem) and is_partial(stat.name):
                await self._client.remove(stat.path, now=True)
        return True
