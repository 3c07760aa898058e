"""Send a snapshot of the metadata database to a head that is too far behind, and install it there.

A marker file lets a head recover from a crash during installation. The database is replaced in one
transaction, after which the old log is obsolete. Without the marker, a database that is ahead of
the log means that the log has lost entries (R3).
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, closing

from blake3 import blake3
from twisted.internet.defer import DeferredLock

from filegrid.errors import IntegrityError, NoSpace
from filegrid.head.log.corruption import CorruptionGuard
from filegrid.head.log.head_log import HeadLog
from filegrid.head.log.journal import Journal
from filegrid.head.state import snapshot
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.schema import read_registers
from filegrid.net.rpc.link import Link
from filegrid.protocol.wire import replication_pb2 as wire
from filegrid.runtime import Disk, File, Runtime
from filegrid.storage.data_folder import REJOIN_ADVICE, DataFolder
from filegrid.storage.disk import grid_errors, read_file, replace_file

PIECE_BYTES = 1024 * 1024
"""The snapshot bytes per request, well below the limit of a control frame."""

PIECE_SECONDS = 30.0

MIN_INSTALL_BYTES_PER_SECOND = 256 * 1024
"""The slowest installation rate that the timeout allows for.

The last piece is acknowledged only after installation, which takes minutes with millions of files.
With a shorter timeout the leader would resend the snapshot forever.
"""

SPARE_BYTES = 256 * 1024 * 1024
"""The free space to leave beside a snapshot, or the snapshot's size if that is less.

Without space for its log this head would exit, and so would the next leader (R22).
"""

_OUT = "outgoing-state"
_IN = "incoming-state"
_MARKER = "taking-in-state"


class StateSender:
    """The leader's side of a snapshot transfer: it dumps its database and sends it in pieces.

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
        self._whole = whole
        self._guard = guard
        self._folder = folder
        self._database = database
        self._lane = runtime.threads.lane("snapshot")

    async def send(self, link: Link, epoch: int) -> int:
        """Send a snapshot to a head, and return the last log index that it covers.

        :raises GridError: if the head does not accept it.
        """
        path = self._folder.within(f"{_OUT}-{link.peer.name}")
        try:
            with self._guard, grid_errors(path):
                async with self._whole():
                    index, entry_epoch, digest, size = await self._lane.run(self._copy, path)
            offset = 0
            while offset < size:
                data = await self._lane.run(self._read, path, offset)
                last = offset + len(data) == size
                request = wire.InstallState(
                    epoch=epoch,
                    index=index,
                    entry_epoch=entry_epoch,
                    offset=offset,
                    data=data,
                    last=last,
                    digest=digest if last else b"",
                )
                seconds = PIECE_SECONDS + (size / MIN_INSTALL_BYTES_PER_SECOND if last else 0)
                answer = await link.call(request, wire.Appended, timeout_seconds=seconds)
                if not answer.accepted:
                    raise IntegrityError("the head rejected the snapshot", str(link.peer))
                offset += len(data)
        finally:
            await self._lane.run(_remove, self._runtime.disk, path)
        return index

    def _copy(self, path: str) -> tuple[int, int, bytes, int]:
        disk, hasher, offset = self._runtime.disk, blake3(), 0
        with grid_errors(path):
            _remove(disk, path)
            with (
                closing(disk.database(self._database)) as database,
                closing(disk.create(path)) as file,
                snapshot.moment(database),
            ):
                self._check_space(snapshot.max_snapshot_bytes(database))
                ends_at = read_registers(database)
                for page in snapshot.pages(database):
                    file.pwrite([page], offset)
                    hasher.update(page)
                    offset += len(page)
        return ends_at.applied_index, ends_at.applied_epoch, hasher.digest(), offset

    def _check_space(self, size: int) -> None:
        _, free_bytes = self._runtime.disk.space(self._folder.path)
        if free_bytes < size + min(size, SPARE_BYTES):
            raise NoSpace(
                f"not enough disk space for a snapshot of up to {size} bytes, which a lagging "
                "head needs",
                self._folder.path,
                advice="free or add disk space",
            )

    def _read(self, path: str, offset: int) -> bytes:
        with grid_errors(path), closing(self._runtime.disk.open(path)) as file:
            return file.pread(PIECE_BYTES, offset)


class StateReceiver:
    """The follower's side of a snapshot transfer: it receives and installs the leader's
    database.
    """

    def __init__(
        self, runtime: Runtime, folder: DataFolder, log: HeadLog, namespace: Namespace
    ) -> None:
        self._disk = runtime.disk
        self._lane = runtime.threads.lane("snapshot")
        self._folder = folder
        self._log = log
        self._namespace = namespace
        self._taking = DeferredLock()
        self._file: File | None = None
        self._size = 0

    async def take(
        self, request: wire.InstallState, is_from_leader: Callable[[], bool]
    ) -> wire.Appended:
        """Store a piece of the leader's snapshot, and install the snapshot after the last piece.

        :raises IntegrityError: if a piece is missing or the digest does not match.
        """
        # A leader that times out sends the snapshot again. Serialize the pieces, or one snapshot
        # could be verified and a different one installed.
        async with self._taking:
            try:
                return await self._take(request, is_from_leader)
            except NoSpace:  # free the space for this head's log and votes
                await self._lane.run(self._discard)
                raise

    async def _take(
        self, request: wire.InstallState, is_from_leader: Callable[[], bool]
    ) -> wire.Appended:
        if not is_from_leader():
            return wire.Appended()
        path = self._folder.within(_IN)
        await self._lane.run(self._write, path, request.offset, request.data)
        if request.last:
            await self._lane.run(self._check, path, request.digest)
            if not is_from_leader():
                return wire.Appended()
            await self._log.replace_state(
                lambda: self._replace(path, request.index), request.index, request.entry_epoch
            )
            await self._lane.run(self._discard)
            await self._lane.run(clear_marker, self._disk, self._folder)
        return wire.Appended(accepted=True, obeyed=True, last_index=request.index)

    async def drop(self) -> None:
        """Delete a partial snapshot once this head has caught up from the log instead (R22)."""
        if self._size:
            async with self._taking:
                await self._lane.run(self._discard)

    def _discard(self) -> None:
        path = self._folder.within(_IN)
        with grid_errors(path):
            self._close()
            _remove(self._disk, path)
            self._size = 0

    def _write(self, path: str, offset: int, data: bytes) -> None:
        with grid_errors(path):
            if offset == 0:
                self._discard()
                self._file = self._disk.create(path)
            if self._file is None or offset != self._size:
                raise IntegrityError("a piece of the snapshot is missing", path)
            self._file.pwrite([data], offset)
            self._size += len(data)

    def _check(self, path: str, digest: bytes) -> None:
        assert self._file is not None
        hasher = blake3()
        with grid_errors(path):
            for offset in range(0, self._size, PIECE_BYTES):
                hasher.update(self._file.pread(PIECE_BYTES, offset))
            self._close()
        if hasher.digest() != digest:
            raise IntegrityError("the received snapshot does not match its digest", path)

    def _replace(self, path: str, index: int) -> None:
        """Install the snapshot, on the database thread.

        After a crash, :func:`reconcile_log` completes the installation.
        """
        with grid_errors(path):
            replace_file(self._disk, self._folder.within(_MARKER), _mark(index))
            offset = 0
            with closing(self._disk.open(path)) as file:

                def read(length: int) -> bytes:
                    nonlocal offset
                    data = file.pread(length, offset)
                    offset += len(data)
                    return data

                self._namespace.replace(read)

    def _close(self) -> None:
        file, self._file = self._file, None
        if file is not None:
            file.close()


def reconcile_log(disk: Disk, folder: DataFolder, journal: Journal, state: Namespace) -> None:
    """Make the log consistent with the metadata database before a head starts. This blocks.

    :raises IntegrityError: if the log has lost entries that the database has applied (R3).
    """
    marker = folder.within(_MARKER)
    applied_index = state.registers().applied_index
    with grid_errors(folder.path):
        for name in disk.names(folder.path):
            if name.startswith((_IN, _OUT)):  # a transfer always restarts from the beginning
                disk.remove(folder.within(name))
    with grid_errors(marker):
        interrupted = disk.exists(marker)
        # A marker with another index is from a snapshot that was never installed.
        was_installed = interrupted and read_file(disk, marker) == _mark(applied_index)
    if applied_index > journal.last_index:
        if not was_installed:
            raise IntegrityError(
                f"the log ends at entry {journal.last_index}, but the database has applied entry "
                f"{applied_index}",
                folder.path,
                advice=REJOIN_ADVICE,
            )
        _restart_log(journal, state)
    elif journal.first_index <= applied_index:
        # An installed snapshot can end within old local entries that were never committed.
        (last,) = journal.read(applied_index, 1)
        if last.epoch != state.registers().applied_epoch:
            _restart_log(journal, state)
    if interrupted:
        clear_marker(disk, folder)


def _restart_log(journal: Journal, state: Namespace) -> None:
    """Discard the log, and restart it after the last entry applied to the metadata database."""
    state.checkpoint()  # a killed process may not have synced its last commit
    journal.begin_at(state.registers().applied_index + 1)


def _mark(index: int) -> bytes:
    return str(index).encode()


def clear_marker(disk: Disk, folder: DataFolder) -> None:
    """Remove the snapshot installation marker once the database and the log are consistent."""
    marker = folder.within(_MARKER)
    with grid_errors(marker):
        _remove(disk, marker)
        disk.sync_folder(folder.path)


def _remove(disk: Disk, path: str) -> None:
    if disk.exists(path):
        disk.remove(path)
