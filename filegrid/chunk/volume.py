"""One disk of a chunk server: a folder with a store in it, and how it is.

Every disk's folder is a data folder (:mod:`filegrid.storage.data_folder`) of this server, so that
an empty folder under a mount point, or somebody else's disk, is a missing disk and never a loss
(R20). Methods block, and run in threads.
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
from filegrid.storage.disk import grid_errors, read_file, try_to_write


class Condition(Enum):
    """======== =========================================================
    GOOD     chunks are read and written
    READABLE chunks are read; writing failed, and fails yet
    LOST     nothing is known of it: its replicas do not count any more
    ======== =========================================================
    """

    GOOD = "good"
    READABLE = "readable"
    LOST = "lost"


@dataclass(frozen=True, slots=True, kw_only=True)
class Checked:
    """How a disk was found; `trouble` says why it is not good."""

    condition: Condition
    trouble: str = ""
    capacity_bytes: int = 0
    free_bytes: int = 0


_TRY_BYTES = 64 * 1024 * 1024
"""As long as chunks are, as a rule: a disk that refused one is tried with as much."""

_NO_INODES = "no free inodes (df -i): free some, or give it a file system that has more"

_UNKNOWN = Checked(condition=Condition.LOST, trouble="it was not looked at yet")


class Volume:
    """A disk.

    :param open: opens its data folder, the first time making it where the server is new; None of
        the first disk, where that was done already.
    :param blamed: why the first disk could not be written then.
    :ivar last: how it was found last; changed on the reactor's turn, and in :meth:`attach`.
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
        self._blamed = blamed

    def attach(self) -> list[Chunk]:
        """Begin to use it, or begin again; returns what it holds.

        :raises GridError: where that is not possible, one line why.
        """
        self.close()
        # Once only: what is missing later is a disk that went, not a new one (R20).
        create, self._create = self._create, False
        if self._open is not None:
            self._folder = self._open(create)
            self._blamed = self._folder.unwritten
        with grid_errors(self.path):
            self._identity = read_file(self._disk, f"{self.path}/{NODE_FILE}")
        chunks = self.store.load()
        self.last = self.check()
        if self.last.condition is Condition.LOST:  # it went as it was read
            raise DiskFailed(self.last.trouble, self.path)
        return chunks

    def blame(self, error: GridError) -> None:
        """Writing failed, or found no room: nothing is written there until a try succeeds."""
        self._blamed = error

    def check(self) -> Checked:
        """Look at it, and try to write where that had failed."""
        try:
            with grid_errors(self.path):
                if read_file(self._disk, f"{self.path}/{NODE_FILE}") != self._identity:
                    raise DiskFailed("another folder is in its place", self.path)
                takes_files = self._disk.takes_files(self.path)
            capacity_bytes, free_bytes = self.store.space()
        except Busy:
            return self.last  # for want of a descriptor: that says nothing of the disk
        except GridError as error:
            return Checked(condition=Condition.LOST, trouble=str(error))
        if self._blamed is not None:
            self._blamed = self._try(min(_TRY_BYTES, free_bytes))
        failed = isinstance(self._blamed, DiskFailed)
        return Checked(
            condition=Condition.READABLE if failed else Condition.GOOD,
            trouble=str(self._blamed or ("" if takes_files else _NO_INODES)),
            capacity_bytes=capacity_bytes,
            free_bytes=0 if self._blamed else free_bytes,
        )

    def _try(self, length: int) -> GridError | None:
        """Write a little, with room for so much; why that failed."""
        try:
            with grid_errors(self.path):
                try_to_write(self._disk, self.path, max(1, length))
        except Busy:
            return self._blamed
        except GridError as error:
            return error
        return None

    def close(self) -> None:
        folder, self._folder = self._folder, None
        if folder is not None:
            folder.close()
