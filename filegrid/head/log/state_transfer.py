"""Sending the whole state to a head that is too far behind, and taking it in.

If this head crashes while it takes a state in, the marker tells the next start how far it came: the
state is replaced in one transaction, and what the log had before it is worth nothing then. Without
the marker a state that is ahead of the log means a log that lost something (R3).
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, closing

from blake3 import blake3
from twisted.internet.defer import DeferredLock

from filegrid.errors import IntegrityError, NoSpace
from filegrid.head.log.corruption import Guard
from filegrid.head.log.head_log import HeadLog
from filegrid.head.log.journal import Journal
from filegrid.head.state import snapshot
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.schema import read_registers
from filegrid.net.rpc.link import Link
from filegrid.protocol.wire import replication_pb2 as wire
from filegrid.runtime import Disk, File, Runtime
from filegrid.storage.data_folder import BEGIN_ANEW, DataFolder
from filegrid.storage.disk import grid_errors, read_file, replace_file

PIECE_BYTES = 1024 * 1024
"""In one call, well below the limit of a control frame."""

PIECE_SECONDS = 30.0

TAKEN_IN_BYTES_PER_SECOND = 256 * 1024
"""At least: the last piece is answered when the state is in place, which takes minutes where there
are millions of files. Whoever waited for less would send all of it again, for ever."""

SPARE_BYTES = 256 * 1024 * 1024
"""Left beside a copy of the state, or as much as that takes where it is less: without room for its
log this head would end, and the next leader after it (R22)."""

_OUT = "outgoing-state"
_IN = "incoming-state"
_MARKER = "taking-in-state"


class StateSender:
    """Makes a copy of this head's state, and sends it piece by piece.

    :param database: path of the namespace's database.
    :param whole: inside of which that has everything.
    """

    def __init__(
        self,
        runtime: Runtime,
        folder: DataFolder,
        database: str,
        guard: Guard,
        whole: Callable[[], AbstractAsyncContextManager[None]],
    ) -> None:
        self._runtime = runtime
        self._whole = whole
        self._guard = guard
        self._folder = folder
        self._database = database
        self._lane = runtime.threads.lane("snapshot")

    async def send(self, link: Link, epoch: int) -> int:
        """Returns the index up to which the other head has the state now.

        :raises GridError: where it does not take it.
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
                seconds = PIECE_SECONDS + (size / TAKEN_IN_BYTES_PER_SECOND if last else 0)
                answer = await link.call(request, wire.Appended, timeout_seconds=seconds)
                if not answer.accepted:
                    raise IntegrityError("it did not take our state", str(link.peer))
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
                self._need_room(snapshot.max_snapshot_bytes(database))
                ends_at = read_registers(database)
                for page in snapshot.pages(database):
                    file.pwrite([page], offset)
                    hasher.update(page)
                    offset += len(page)
        return ends_at.applied_index, ends_at.applied_epoch, hasher.digest(), offset

    def _need_room(self, size: int) -> None:
        _, free_bytes = self._runtime.disk.space(self._folder.path)
        if free_bytes < size + min(size, SPARE_BYTES):
            raise NoSpace(
                f"a head that is behind needs a copy of the state, of up to {size} bytes",
                self._folder.path,
                advice="free or add space there",
            )

    def _read(self, path: str, offset: int) -> bytes:
        with grid_errors(path), closing(self._runtime.disk.open(path)) as file:
            return file.pread(PIECE_BYTES, offset)


class StateReceiver:
    """Takes another head's state in, in place of this one's."""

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

    async def take(self, request: wire.InstallState, obeys: Callable[[], bool]) -> wire.Appended:
        """A piece of the leader's state; with the last one, all of it takes effect.

        :raises IntegrityError: where the pieces do not fit together.
        """
        # A leader that heard nothing in time sends it again: one piece after the other, or a state
        # could be checked and another one taken in.
        async with self._taking:
            try:
                return await self._take(request, obeys)
            except NoSpace:  # but for its log and its votes this head needs some
                await self._lane.run(self._discard)
                raise

    async def _take(self, request: wire.InstallState, obeys: Callable[[], bool]) -> wire.Appended:
        if not obeys():
            return wire.Appended()
        path = self._folder.within(_IN)
        await self._lane.run(self._write, path, request.offset, request.data)
        if request.last:
            await self._lane.run(self._check, path, request.digest)
            if not obeys():
                return wire.Appended()
            await self._log.replace_state(
                lambda: self._replace(path, request.index), request.index, request.entry_epoch
            )
            await self._lane.run(self._discard)
            await self._lane.run(clear, self._disk, self._folder)
        return wire.Appended(accepted=True, obeyed=True, last_index=request.index)

    async def drop(self) -> None:
        """The log has what this head lacked: what came of a state only takes room (R22)."""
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
                raise IntegrityError("a piece of the state is missing", path)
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
            raise IntegrityError("the state that came is not the one that was sent", path)

    def _replace(self, path: str, index: int) -> None:
        """In the lane of the state. If we crash in here, :func:`finish` goes on at the start."""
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


def finish(disk: Disk, folder: DataFolder, journal: Journal, state: Namespace) -> None:
    """Before a head starts: see that its log and its state fit together. Blocks.

    :raises IntegrityError: where the log has lost what the state says was in it (R3).
    """
    marker = folder.within(_MARKER)
    applied_index = state.registers().applied_index
    with grid_errors(folder.path):
        for name in disk.names(folder.path):
            if name.startswith((_IN, _OUT)):  # it is sent anew, from its beginning
                disk.remove(folder.within(name))
    with grid_errors(marker):
        interrupted = disk.exists(marker)
        # One that was not taken in after all left its marker, and says nothing of this state.
        was_taken_in = interrupted and read_file(disk, marker) == _mark(applied_index)
    if applied_index > journal.last_index:
        if not was_taken_in:
            raise IntegrityError(
                f"the log ends at {journal.last_index}, before what was applied, {applied_index}",
                folder.path,
                advice=BEGIN_ANEW,
            )
        _begin_behind(journal, state)
    elif journal.first_index <= applied_index:
        # A state that was taken in may end below entries of ours that nobody ever committed.
        (last,) = journal.read(applied_index, 1)
        if last.epoch != state.registers().applied_epoch:
            _begin_behind(journal, state)
    if interrupted:
        clear(disk, folder)


def _begin_behind(journal: Journal, state: Namespace) -> None:
    """Let the log go on behind the state."""
    state.checkpoint()  # what a killed process committed last may not be synced
    journal.begin_at(state.registers().applied_index + 1)


def _mark(index: int) -> bytes:
    return str(index).encode()


def clear(disk: Disk, folder: DataFolder) -> None:
    """State and log fit together again."""
    marker = folder.within(_MARKER)
    with grid_errors(marker):
        _remove(disk, marker)
        disk.sync_folder(folder.path)


def _remove(disk: Disk, path: str) -> None:
    if disk.exists(path):
        disk.remove(path)
