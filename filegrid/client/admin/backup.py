"""Download a backup of the grid's metadata to a local file."""

from __future__ import annotations

from collections import deque
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from twisted.internet.defer import Deferred

from filegrid.client.local.target import LocalTarget
from filegrid.client.read.download import open_for
from filegrid.client.servers.context import ClientContext
from filegrid.errors import GridError, InvalidRequest, VersionConflict
from filegrid.protocol.wire import backup_pb2 as wire
from filegrid.protocol.wire.frame_pb2 import Done
from filegrid.storage.backup_file import Verifier

PIECE_BYTES = 256 * 1024
"""The size of each read, which is the most that a head returns in one reply."""

POLL_SECONDS = 0.2
"""The polling interval while the head takes its snapshot: a few seconds for ten million files."""

PIECES_IN_FLIGHT = 4
"""The number of pipelined reads, which hides the round trip time."""

MAX_TRIES = 3
"""The most attempts. A snapshot is lost if leadership changes, and the new leader takes another."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BackedUp:
    """The description of a metadata backup.

    :ivar made: the time of the snapshot, in seconds since 1970.
    :ivar size: the size of the backup file in bytes.
    """

    path: str
    grid_id: str
    lineage: int
    epoch: int
    log_index: int
    made: float
    files: int
    bytes: int
    chunks: int
    size: int


async def back_up(context: ClientContext, path: Path) -> BackedUp:
    """Download a backup to `path`. The file appears atomically, after verification.

    :raises GridError: if the backup fails. An existing file is left unchanged.
    """
    for left in reversed(range(MAX_TRIES)):
        target = await _open(context, path)
        try:
            return await _fetch(context, target, path)
        except VersionConflict:
            if not left:
                raise
        finally:
            await context.runtime.threads.run(target.discard)
    raise AssertionError("unreachable: the last attempt must return or raise")


async def _open(context: ClientContext, path: Path) -> LocalTarget:
    target = await open_for(context.runtime, path, overwrite=True)
    if not isinstance(target, LocalTarget):
        target.close()
        raise InvalidRequest(
            "a backup must be written to a regular file so that it can be verified first", str(path)
        )
    return target


async def _fetch(context: ClientContext, target: LocalTarget, path: Path) -> BackedUp:
    session, threads = context.session, context.runtime.threads
    begun = await session.call(wire.BeginBackup(), wire.BackupBegun)
    verifier, offset = Verifier(str(path)), 0
    try:
        async for data in _pieces(context, begun.backup):
            await threads.run(target.write, [data], offset)
            await threads.run(verifier.update, data)
            offset += len(data)
        header = verifier.end()
        await threads.run(target.publish)
    finally:
        with suppress(GridError):  # the snapshot expires on its own
            await session.call(wire.EndBackup(backup=begun.backup), Done)
    return BackedUp(
        path=str(path),
        grid_id=header.grid_id,
        lineage=header.lineage,
        epoch=header.epoch,
        log_index=header.index,
        made=header.made_ms / 1000,
        files=header.files,
        bytes=header.bytes,
        chunks=header.chunks,
        size=offset,
    )


async def _pieces(context: ClientContext, backup: int) -> AsyncIterator[bytes]:
    """Yield the backup's data in order, with pipelined reads."""

    def ask(offset: int) -> Deferred[wire.BackupPiece]:
        request = wire.ReadBackup(backup=backup, offset=offset, length=PIECE_BYTES)
        return Deferred.fromCoroutine(context.session.call(request, wire.BackupPiece))

    while not (first := await ask(0)).length:
        await context.runtime.sleep(POLL_SECONDS)
    yield first.data
    ahead: deque[Deferred[wire.BackupPiece]] = deque()
    asked = len(first.data)
    try:
        while ahead or asked < first.length:
            while asked < first.length and len(ahead) < PIECES_IN_FLIGHT:
                ahead.append(ask(asked))
                asked += PIECE_BYTES
            yield (await ahead.popleft()).data
    finally:
        for piece in ahead:
            piece.addErrback(lambda _: None)
            piece.cancel()
