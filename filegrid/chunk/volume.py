"""One disk of a chunk server: its folder, its store and its health.

Each disk's folder is a data folder (:mod:`filegrid.storage.data_folder`) of this server. An empty
mount point or another server's disk therefore counts as a missing disk, never as lost data (R20).
Methods block and run in worker threads.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum

from filegrid.chunk.store import Store
from filegrid.errors import Busy, DiskFailed, GridError
from filegrid.model import Chunk
from filegrid.runtime import Disk
from filegrid.storage.data_folder import NODE_FILE, DataFolder
from filegrid.storage.disk import check_writable, grid_errors, read_file


class Condition(Enum):
    """The health of a disk.

    ``GOOD`` disks are read and written. ``READABLE`` disks are only read, because writes keep
    failing. ``LOST`` disks are unavailable, and their replicas no longer count.
    """

    GOOD = "good"
    READABLE = "readable"
    LOST = "lost"


@dataclass(frozen=True, slots=True, kw_only=True)
class DiskHealth:
    """The result of a disk health check. `trouble` describes the problem, if any."""

    condition: Condition
    trouble: str = ""
    capacity_bytes: int = 0
    free_bytes: int = 0


_PROBE_BYTES = 64 * 1024 * 1024
"""The size of a write probe: a typical chunk, since that is what the disk failed to store."""

_NO_INODES = "the disk has no free inodes (see df -i); free some, or use a file system with more"

_UNKNOWN = DiskHealth(condition=Condition.LOST, trouble="the disk has not been checked yet")


class Volume:
    """One disk of a chunk server.

    :param open: opens the disk's data folder, and creates it on a new server's first call. None for
        the first disk, whose folder is already open.
    :param blamed: the error, if the first disk was unwritable when it was opened.
    :ivar last: the latest health check. It changes on the reactor thread and in :meth:`attach`.
    """

    def __init__(
        self,
        disk: Disk,
        path: str,
        store: Store,
        open: Callable[[bool], DataFolder] | None = None,
        *,
        create: bool = False,
        blamed: GridError | None = None,
    ) -> None:
        self.path = path
        self.store = store
        self.last = _UNKNOWN
        self._disk = disk
        self._open = open
        self._create = create
        self._folder: DataFolder | None = None
        self._identity = b""
        self._write_error = blamed

    def attach(self) -> list[Chunk]:
        """Open the disk's data folder, at startup or when a lost disk returns, and return the
        chunks stored on it.

        :raises GridError: with a one-line reason, if the disk is unusable.
        """
        self.close()
        # Create only once: a folder that is missing later is a lost disk, not a new one (R20).
        create, self._create = self._create, False
        if self._open is not None:
            self._folder = self._open(create)
            self._write_error = self._folder.unwritten
        with grid_errors(self.path):
            self._identity = read_file(self._disk, f"{self.path}/{NODE_FILE}")
        chunks = self.store.load()
        self.last = self.check()
        if self.last.condition is Condition.LOST:  # lost while it was being loaded
            raise DiskFailed(self.last.trouble, self.path)
        return chunks

    def blame(self, error: GridError) -> None:
        """Record that a write to this disk failed or found it full. The disk reports no free space
        until a test write succeeds.
        """
        self._write_error = error

    def check(self) -> DiskHealth:
        """Check the disk's health, with a write probe if a write has failed."""
        try:
            with grid_errors(self.path):
                if read_file(self._disk, f"{self.path}/{NODE_FILE}") != self._identity:
                    raise DiskFailed(
                        "the data folder has been replaced by a different one", self.path
                    )
                takes_files = self._disk.takes_files(self.path)
            capacity_bytes, free_bytes = self.store.space()
        except Busy:
            return self.last  # out of file descriptors, which is not the disk's fault
        except GridError as error:
            return DiskHealth(condition=Condition.LOST, trouble=str(error))
        if self._write_error is not None:
            self._write_error = self._probe(min(_PROBE_BYTES, free_bytes))
        failed = isinstance(self._write_error, DiskFailed)
        return DiskHealth(
            condition=Condition.READABLE if failed else Condition.GOOD,
            trouble=str(self._write_error or ("" if takes_files else _NO_INODES)),
            capacity_bytes=capacity_bytes,
            free_bytes=0 if self._write_error else free_bytes,
        )

    def _probe(self, length: int) -> GridError | None:
        """Test whether the disk accepts writes again, with a small write that reserves `length`
        bytes. Return the error, if any.
        """
        try:
            with grid_errors(self.path):
                check_writable(self._disk, self.path, max(1, length))
        except Busy:
            return self._write_error
        except GridError as error:
            return error
        return None

    def close(self) -> None:
        folder, self._folder = self._folder, None
        if folder is not None:
            folder.close()
