"""Create online backups of a head's metadata database.

SQLite copies the database in one read transaction without holding the GIL, so the head keeps
serving. The copy stays on disk until it has been read. Copies left by a crash are removed before
the next backup.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, closing, suppress
from dataclasses import dataclass

from blake3 import blake3
from twisted.logger import Logger

from filegrid.errors import Busy, GridError, NoSpace, VersionConflict
from filegrid.head.log.corruption import CorruptionGuard, check_integrity
from filegrid.head.state import snapshot
from filegrid.head.state.nodes import totals
from filegrid.head.state.schema import ROOT, SECRET_TABLES, read_registers
from filegrid.model import OPERATORS
from filegrid.net.rpc.calls import Caller, answers
from filegrid.net.tasks import Tasks, release_if_cancelled, shielded
from filegrid.protocol.wire import backup_pb2 as wire
from filegrid.protocol.wire import frame_pb2
from filegrid.runtime import File, Runtime
from filegrid.storage.backup_file import HEADER_BYTES, encode_header
from filegrid.storage.data_folder import DataFolder
from filegrid.storage.disk import grid_errors, remove_on_error

MAX_PIECE_BYTES = 256 * 1024
"""The most backup bytes per response. Encrypting more would noticeably stall the reactor."""

MAX_DOWNLOADS = 2
"""The most concurrent backups for operators. Each takes as much space as the metadata database."""

IDLE_SECONDS = 60.0
"""The time after which a backup that is not being read is deleted."""

SPARE_BYTES = 256 * 1024 * 1024
"""The free space to leave beside a backup: a head whose log cannot grow must exit (R22)."""

_log = Logger()

_HASHED_BYTES = 1024 * 1024
_NAME = "outgoing-backup-"


class Backup:
    """A backup: a header followed by the database, read as one file.

    :ivar length: the total size, including the header.
    """

    def __init__(self, header: wire.BackupHeader, file: File, path: str) -> None:
        self.header = header
        self.length = HEADER_BYTES + header.length
        self.path = path
        self._page = encode_header(header)
        self._file = file

    def pread(self, length: int, offset: int) -> bytes:
        """Read up to `length` bytes, and fewer only at the end. This blocks."""
        start = self._page[offset : offset + length]
        with grid_errors(self.path):
            rest = self._file.pread(length - len(start), max(0, offset - HEADER_BYTES))
        return start + rest

    def close(self) -> None:
        self._file.close()


@dataclass(slots=True, kw_only=True)
class _Download:
    """A backup requested by an operator. `backup` is None while it is being created."""

    backup: Backup | None = None
    failure: GridError | None = None
    read_at: float


class Backups:
    """The service that creates backups and serves them to operators.

    :param database: the path of the namespace database.
    :param whole: returns a context in which the database is complete, including inline data.
    """

    def __init__(
        self,
        runtime: Runtime,
        folder: DataFolder,
        database: str,
        guard: CorruptionGuard,
        whole: Callable[[], AbstractAsyncContextManager[None]],
    ) -> None:
        self._runtime = runtime
        self._guard = guard
        self._disk = runtime.disk
        self._folder = folder
        self._database = database
        self._whole = whole
        self._lane = runtime.threads.lane("backup")
        self._serial = 0
        self._paths: set[str] = set()
        self._downloads: dict[int, _Download] = {}
        self._tasks = Tasks("making a backup")

    async def make(self) -> Backup:
        """Return a consistent backup of all applied entries. The caller must :meth:`drop` it.

        :raises NoSpace: if the backup would use space that the log may need.
        :raises DiskFailed: if the backup cannot be written.
        """
        self._serial += 1
        path = self._folder.within(f"{_NAME}{self._serial}")
        self._paths.add(path)
        try:
            with self._guard, grid_errors(path):
                async with self._whole():
                    return await release_if_cancelled(
                        self._lane.run(self._copy, path), self._remove
                    )
        except BaseException:
            self._paths.discard(path)
            raise

    async def pread(self, backup: Backup, length: int, offset: int) -> bytes:
        """Read part of a backup without blocking the reactor."""
        return await self._lane.run(backup.pread, length, offset)

    async def drop(self, backup: Backup) -> None:
        self._paths.discard(backup.path)
        await self._lane.run(self._remove, backup)

    # Operator requests

    async def begin(self, caller: Caller, request: wire.BeginBackup) -> wire.BackupBegun:
        """Start a backup in the background, since it can take longer than a request may.

        :raises Busy: if too many backups are in progress.
        """
        if len(self._downloads) >= MAX_DOWNLOADS:
            raise Busy(f"{MAX_DOWNLOADS} backups are already in progress", retry_after_seconds=1)
        number = self._runtime.random.getrandbits(64)
        download = self._downloads[number] = _Download(read_at=self._runtime.clock.seconds())
        self._tasks.begin(self._make_for(number, download))
        return wire.BackupBegun(backup=number)

    async def read(self, caller: Caller, request: wire.ReadBackup) -> wire.BackupPiece:
        """Return a piece of a backup, which is empty while the backup is being created.

        :raises VersionConflict: if the backup is unknown to this head or has expired.
        """
        download = self._downloads.get(request.backup)
        if download is None:
            raise VersionConflict(
                "the backup has expired or was started on another head",
                advice="start the backup again",
            )
        download.read_at = self._runtime.clock.seconds()
        if download.failure is not None:
            raise download.failure
        if download.backup is None:
            return wire.BackupPiece()
        length = min(request.length, MAX_PIECE_BYTES)
        data = await self._lane.run(download.backup.pread, length, request.offset)
        return wire.BackupPiece(data=data, length=download.backup.length)

    @answers(OPERATORS, wire.EndBackup)
    async def end(self, caller: Caller, request: wire.EndBackup) -> frame_pb2.Done:
        await shielded(self._end(request.backup))
        return frame_pb2.Done()

    async def _end(self, number: int) -> None:
        download = self._downloads.pop(number, None)
        if download is not None and download.backup is not None:
            await self.drop(download.backup)

    def expire(self) -> None:
        """Delete the temporary backup copies that have not been read for `IDLE_SECONDS`."""
        now = self._runtime.clock.seconds()
        for number, download in list(self._downloads.items()):
            is_made = download.backup is not None or download.failure is not None
            if is_made and now - download.read_at > IDLE_SECONDS:
                self._tasks.begin(self._end(number))

    async def stop(self) -> None:
        await self._tasks.finish()

    async def _make_for(self, number: int, download: _Download) -> None:
        try:
            download.backup = await self.make()
        except GridError as error:
            _log.error("could not create a backup: {error}", error=error)
            download.failure = error
        download.read_at = self._runtime.clock.seconds()
        if (
            number not in self._downloads and download.backup is not None
        ):  # the request was cancelled
            await self.drop(download.backup)

    # Blocking work, run in the backup lane

    def _copy(self, path: str) -> Backup:
        with grid_errors(path):
            self._sweep()
            with (
                closing(self._disk.database(self._database)) as database,
                snapshot.moment(database),
            ):
                check_integrity(database)  # or corruption would eventually reach every backup
                header = describe(database, round(self._runtime.wall_seconds() * 1000))
                self._need_space(_bytes_of(database))
                with remove_on_error(self._disk, path):
                    self._disk.copy_database(database, path, without=SECRET_TABLES)
            file = self._disk.open(path)
            header.length, header.digest = file.size(), _digest(file)
        return Backup(header, file, path)

    def _need_space(self, size: int) -> None:
        _, free = self._disk.space(self._folder.path)
        if free < size + SPARE_BYTES:
            raise NoSpace(
                f"not enough disk space for a metadata backup of {size} bytes ({free} bytes free)",
                self._folder.path,
                advice="add space to this head's disk",
            )

    def _sweep(self) -> None:
        for name in self._disk.names(self._folder.path):
            path = self._folder.within(name)
            if name.startswith(_NAME) and path not in self._paths:
                self._disk.remove(path)

    def _remove(self, backup: Backup) -> None:
        backup.close()
        with suppress(OSError):  # the next backup removes it
            self._disk.remove(backup.path)


def describe(database: sqlite3.Connection, made_ms: int) -> wire.BackupHeader:
    """Return the backup header for a metadata database, without the file's length and digest."""
    registers = read_registers(database)
    files, size = totals(database, ROOT)
    return wire.BackupHeader(
        grid_id=registers.grid_id,
        lineage=registers.lineage,
        founding=bytes.fromhex(registers.founding),
        index=registers.applied_index,
        epoch=registers.applied_epoch,
        made_ms=made_ms,
        files=files,
        bytes=size,
        chunks=registers.chunks,
    )


def _bytes_of(database: sqlite3.Connection) -> int:
    (count,) = database.execute("PRAGMA page_count").fetchone()
    (size,) = database.execute("PRAGMA page_size").fetchone()
    return int(count) * int(size)


def _digest(file: File) -> bytes:
    hasher, offset = blake3(), 0
    while data := file.pread(_HASHED_BYTES, offset):
        hasher.update(data)
        offset += len(data)
    return hasher.digest()
