"""Download a grid file to a local file or stream."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import BinaryIO

from filegrid.client.core.window import Window
from filegrid.client.local.partial_file import TOKEN_LETTERS
from filegrid.client.local.save_batches import SaveBatcher
from filegrid.client.local.streams import local_errors, write_all
from filegrid.client.local.target import (
    DEFAULT_OPTIONS,
    LocalTarget,
    SmallFile,
    TargetOptions,
    open_target,
)
from filegrid.client.read.content import Content
from filegrid.errors import DiskFailed, IntegrityError, NoSpace
from filegrid.model import BLOCK_BYTES, digest_over
from filegrid.net.tasks import release_if_cancelled
from filegrid.runtime import Runtime

CHUNKS_IN_FLIGHT = 3
"""The number of chunks downloaded at once, usually from different servers. Each buffers a few
MiB.
"""

SMALL_BYTES = BLOCK_BYTES
"""The largest file that is read in one call and written in a batch with others."""

CLEAN_UP_BYTES = 4 * 1024 * 1024
"""The file size from which a download first removes the temporary files of earlier attempts. That
requires listing the folder, which would cost too much for each of many small files.
"""

Moved = Callable[[int], None]


async def to_path(
    saves: SaveBatcher,
    content: Content,
    path: Path,
    *,
    overwrite: bool,
    moved: Moved,
    is_exact: bool = False,
    kept: Moved = lambda length: None,
) -> None:
    """Download `content` to the local file `path`, which appears atomically.

    With `is_exact`, an interrupted download of a file with several chunks is resumed.

    :param overwrite: whether an existing file may be replaced.
    :param moved: a progress callback, called with the number of bytes just written.
    :param is_exact: whether to reproduce the mode and time, and replace a link or device at `path`.
    :param kept: called with the number of bytes reused from an interrupted download.
    :raises GridError: if the download fails. An existing file is left unchanged.
    """
    runtime = saves.runtime
    options = TargetOptions(content.stat.mode, content.stat.dated_ns, is_exact)
    if content.stat.size <= SMALL_BYTES:
        data = await content.pread(0, content.stat.size)
        await _check(content)
        if await saves.save(SmallFile(path, data, overwrite, new_token(runtime), options)):
            moved(len(data))
            return
    if is_exact and content.stat.chunk_count > 1:
        options = options._replace(resumes=content.stat.digest[:TOKEN_LETTERS])
    target = await open_for(runtime, path, overwrite=overwrite, options=options)
    if isinstance(target, LocalTarget):
        try:
            if not is_exact and content.stat.size >= CLEAN_UP_BYTES:
                await runtime.threads.run(target.remove_abandoned)
            await _fill(runtime, content, target, moved, kept)
            await runtime.threads.run(target.publish)
        except Exception as error:
            keeps = not isinstance(error, (DiskFailed, IntegrityError, NoSpace))
            discard = partial(target.discard, keeps=keeps)
            await runtime.threads.run(discard)  # it may have to wait for an fsync
            raise
    else:
        try:
            await to_stream(runtime, content, target, moved)
        finally:
            target.close()


async def open_for(
    runtime: Runtime, path: Path, *, overwrite: bool, options: TargetOptions = DEFAULT_OPTIONS
) -> LocalTarget | BinaryIO:
    """Open a download's local destination in a worker thread. If the caller is cancelled, close it
    and remove its temporary file.
    """
    token = new_token(runtime)
    opening = runtime.threads.run(
        lambda: open_target(path, overwrite=overwrite, token=token, options=options)
    )
    return await release_if_cancelled(opening, _discard)


def _discard(target: LocalTarget | BinaryIO) -> None:
    if isinstance(target, LocalTarget):
        target.discard()
    else:
        target.close()


def new_token(runtime: Runtime) -> str:
    return f"{runtime.random.getrandbits(32):08x}"


async def to_stream(runtime: Runtime, content: Content, stream: BinaryIO, moved: Moved) -> None:
    """Write `content` to a file object in order, from a worker thread."""
    reader = content.reader()
    try:
        while pieces := await reader.batch():
            await runtime.threads.run(_write, stream, pieces)
            moved(sum(len(piece) for piece in pieces))
    except Exception:
        reader.close()
        raise


async def _fill(
    runtime: Runtime, content: Content, target: LocalTarget, moved: Moved, kept: Moved
) -> None:
    async def fetch(index: int) -> None:
        offset = index * content.stat.chunk_bytes
        if target.is_resumed:
            chunk = (await content.manifest.placed(index)).chunk
            if await runtime.threads.run(target.digest, offset, chunk.length) == chunk.digest:
                kept(chunk.length)
                return
        reader = content.chunk_reader(index)
        try:
            while pieces := await reader.batch():
                await runtime.threads.run(target.write, pieces, offset)
                length = sum(len(piece) for piece in pieces)
                offset += length
                moved(length)
        except Exception:
            reader.close()
            raise

    async with Window(CHUNKS_IN_FLIGHT) as window:
        for index in range(content.stat.chunk_count):
            await window.add(fetch(index))
    await _check(content)


async def _check(content: Content) -> None:
    """Raise IntegrityError if the manifest's chunk digests do not match the file's digest."""
    digest = digest_over(await content.manifest.digests(content.stat.chunk_count))
    if digest.hex() != content.stat.digest:
        raise IntegrityError("the file's chunks do not match its digest", content.stat.path)


def _write(stream: BinaryIO, pieces: list[memoryview]) -> None:
    with local_errors(getattr(stream, "name", "the stream")):
        write_all(stream, pieces)
