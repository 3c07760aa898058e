"""A file of the grid into a file of this machine."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import BinaryIO

from filegrid.client.core.window import Window
from filegrid.client.local.partial_file import TOKEN_LETTERS
from filegrid.client.local.save_batches import Saves
from filegrid.client.local.streams import local_errors, write_all
from filegrid.client.local.target import DEFAULT_OPTIONS, Like, LocalTarget, SmallFile, open_target
from filegrid.client.read.content import Content
from filegrid.errors import DiskFailed, IntegrityError, NoSpace
from filegrid.model import BLOCK_BYTES, digest_over
from filegrid.net.tasks import release_if_cancelled
from filegrid.runtime import Runtime

CHUNKS_IN_FLIGHT = 3
"""From different servers as a rule, each with a few MiB in memory."""

SMALL_BYTES = BLOCK_BYTES
"""A file up to this length is written at once, together with others."""

CLEAN_UP_BYTES = 4 * 1024 * 1024
"""A download of this size or more looks for part files of earlier attempts. That lists the folder,
which would cost too much for each of many small files."""

Moved = Callable[[int], None]


async def to_path(
    saves: Saves,
    content: Content,
    path: Path,
    *,
    overwrite: bool,
    moved: Moved,
    is_exact: bool = False,
    kept: Moved = lambda length: None,
) -> None:
    """Fetch all of `content` into the file `path`, which appears whole or not at all.

    A twin of several chunks that was interrupted is gone on with.

    :param overwrite: whether a file that is there may be replaced.
    :param moved: told how many more bytes were written.
    :param is_twin: as of :class:`Like`.
    :param kept: told how many bytes were there already.
    :raises GridError: why it could not be; the old file is as it was.
    """
    runtime = saves.runtime
    like = Like(content.stat.mode, content.stat.dated_ns, is_exact)
    if content.stat.size <= SMALL_BYTES:
        data = await content.pread(0, content.stat.size)
        await _check(content)
        if await saves.save(SmallFile(path, data, overwrite, new_token(runtime), like)):
            moved(len(data))
            return
    if is_exact and content.stat.chunk_count > 1:
        like = like._replace(resumes=content.stat.digest[:TOKEN_LETTERS])
    target = await open_for(runtime, path, overwrite=overwrite, like=like)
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
    runtime: Runtime, path: Path, *, overwrite: bool, like: Like = DEFAULT_OPTIONS
) -> LocalTarget | BinaryIO:
    """As :func:`open_target`; where nobody waits for it any more when it comes, nothing is left."""
    token = new_token(runtime)
    opening = runtime.threads.run(
        lambda: open_target(path, overwrite=overwrite, token=token, like=like)
    )
    return await release_if_cancelled(opening, _let_go)


def _let_go(target: LocalTarget | BinaryIO) -> None:
    if isinstance(target, LocalTarget):
        target.discard()
    else:
        target.close()


def new_token(runtime: Runtime) -> str:
    return f"{runtime.random.getrandbits(32):08x}"


async def to_stream(runtime: Runtime, content: Content, stream: BinaryIO, moved: Moved) -> None:
    """Write all of `content` to a file object, in order, in a thread."""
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
    """:raises IntegrityError: where the manifest is not that of the file."""
    digest = digest_over(await content.manifest.digests(content.stat.chunk_count))
    if digest.hex() != content.stat.digest:
        raise IntegrityError("its chunks do not make up its digest", content.stat.path)


def _write(stream: BinaryIO, pieces: list[memoryview]) -> None:
    with local_errors(getattr(stream, "name", "the stream")):
        write_all(stream, pieces)
