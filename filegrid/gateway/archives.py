"""Stream a folder tree as a tar or zip archive.

Neither format is compressed, because most large files already are and compression would cost the
gateway CPU time. Entries removed during the download are omitted. A read error aborts the archive.
"""

from __future__ import annotations

import os
from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from stat import S_IFDIR, S_IFLNK, S_IFREG
from tarfile import BLOCKSIZE, DIRTYPE, PAX_FORMAT, SYMTYPE, TarInfo

from twisted.internet.defer import Deferred

from filegrid.client import NANOSECONDS, Content, GridClient, Stat
from filegrid.errors import NoSuchPath, NotAFolder
from filegrid.gateway.streams import WHOLE_BYTES, FileStream
from filegrid.gateway.zip_format import Entry, ZipStream
from filegrid.http.messages import Pieces
from filegrid.model import UPLOADS
from filegrid.runtime import Bytes

PREFETCH_FILES = 16
"""The number of small files to prefetch concurrently (4 MiB at most), which saves a round trip per
file.
"""

_KINDS = {"file": S_IFREG, "folder": S_IFDIR, "link": S_IFLNK}


async def tar(client: GridClient, top: Stat) -> AsyncGenerator[Bytes, None]:
    """Yield a tar archive in the POSIX.1-2001 (pax) format, which allows long and non-ASCII
    names.
    """
    async with aclosing(_walk(client, top)) as entries:
        async for name, stat, body in entries:
            info = TarInfo(name)
            info.mode = _mode(stat)
            info.mtime = stat.mtime if stat.modified is None else stat.modified
            if stat.is_folder:
                info.type = DIRTYPE
            elif stat.kind == "link":
                info.type, info.linkname = SYMTYPE, stat.target
            else:
                info.size = stat.size
            yield info.tobuf(PAX_FORMAT, "utf-8", "surrogateescape")
            async for piece in body:
                yield piece
            yield bytes(-info.size % BLOCKSIZE)
    yield bytes(2 * BLOCKSIZE)


async def zipped(client: GridClient, top: Stat) -> AsyncGenerator[Bytes, None]:
    """Yield a zip archive. Its directory stays in memory: about 60 bytes and the name per file."""
    archive = ZipStream()
    async with aclosing(_walk(client, top)) as entries:
        async for name, stat, body in entries:
            entry = Entry(
                name=f"{name}/" if stat.is_folder else name,
                mode=_KINDS[stat.kind] | _mode(stat),
                modified=stat.dated_ns // NANOSECONDS,
            )
            if stat.kind != "file":
                yield archive.whole(entry, os.fsencode(stat.target))
            elif stat.size <= WHOLE_BYTES:
                yield archive.whole(entry, b"".join([piece async for piece in body]))
            else:
                async with aclosing(archive.streamed(entry, stat.size, body)) as pieces:
                    async for piece in pieces:
                        yield piece
    for piece in archive.end():
        yield piece


ARCHIVES: Mapping[str, tuple[str, Callable[[GridClient, Stat], AsyncGenerator[Bytes, None]]]] = {
    "tar": ("application/x-tar", tar),
    "zip": ("application/zip", zipped),
}
"""The media type and the generator function of each archive format."""


def _mode(stat: Stat) -> int:
    if stat.mode is not None:
        return stat.mode
    return 0o755 if stat.is_folder else 0o644


async def _walk(client: GridClient, top: Stat) -> AsyncGenerator[tuple[str, Stat, Pieces], None]:
    """Yield the archive name, the stat and the body of `top` and of every entry below it.

    A folder precedes its contents. Consume each body before requesting the next entry.
    """
    above = len(top.path) - len(top.name)
    if top.name:
        yield top.name, top, _body_of()
    folders = [top.path]
    while folders:
        folder = folders.pop()
        below: list[str] = []
        after: str | None = ""
        while after is not None:
            try:
                page, after = await client.list_contents(folder, after)
            except (NoSuchPath, NotAFolder):
                break
            page = [content for content in page if content.stat.name != UPLOADS]
            below += [content.stat.path for content in page if content.stat.is_folder]
            async with aclosing(_read_ahead(page)) as files:
                async for content, body in files:
                    yield content.stat.path[above:], content.stat, body
        folders += reversed(below)


async def _read_ahead(page: Sequence[Content]) -> AsyncGenerator[tuple[Content, Pieces], None]:
    """Yield each entry of a listing page with its body, prefetching small files."""
    ahead: dict[int, Deferred[bytes]] = {}
    begun = 0
    try:
        for index, content in enumerate(page):
            while begun < min(len(page), index + PREFETCH_FILES):
                stat = page[begun].stat
                if stat.kind == "file" and stat.size <= WHOLE_BYTES:
                    ahead[begun] = Deferred.fromCoroutine(page[begun].pread(0, stat.size))
                begun += 1
            if index in ahead:
                yield content, _body_of(await ahead.pop(index))
            elif content.stat.kind == "file":
                async with aclosing(FileStream(content, 0, content.stat.size)) as stream:
                    yield content, stream
            else:
                yield content, _body_of()
    finally:
        for reading in ahead.values():
            reading.addErrback(lambda _: None).cancel()


async def _body_of(*pieces: Bytes) -> AsyncGenerator[Bytes, None]:
    for piece in pieces:
        yield piece
