"""Stop a head whose metadata database is corrupt, so that a healthy head can lead (R3).

SQLite detects corruption only in the pages that it reads, so a corrupt head could otherwise start,
lead and fail some requests indefinitely. The head records the finding in its data folder, and
refuses to start with that folder again.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import TracebackType

from filegrid.errors import Busy, DiskFailed, GridError, IntegrityError, NoSpace, Unavailable
from filegrid.runtime import Disk
from filegrid.storage.data_folder import NODE_FILE, REJOIN_ADVICE, DataFolder
from filegrid.storage.disk import check_writable, grid_errors, is_disk_full, read_file, replace_file

_MARKER = "damaged"

_CHECK_DISK = "check the free space, disk quotas and kernel log, then restart the head"

_FREE = "free or add disk space, then restart the head"


def as_corruption(error: BaseException | None) -> GridError | None:
    """Translate SQLite's corruption and I/O errors to a GridError; return None for others."""
    if type(error) is sqlite3.DatabaseError:
        return IntegrityError(f"the metadata database is corrupt ({error})", advice=REJOIN_ADVICE)
    if isinstance(error, sqlite3.OperationalError) and "disk I/O error" in str(error):
        # SQLite reports all unclassified errors this way, including an exceeded disk quota.
        return DiskFailed(f"disk I/O on the metadata database failed ({error})", advice=_CHECK_DISK)
    return None


def as_fatal_error(error: BaseException | None) -> GridError:
    """Convert an exception that stops the head to the GridError to report."""
    if isinstance(error, GridError):
        return error
    if isinstance(error, sqlite3.OperationalError) and is_disk_full(error):
        return NoSpace("the disk is full", advice=_FREE)
    return as_corruption(error) or Unavailable(f"{error!r}")


def diagnose(disk: Disk, folder: DataFolder, error: GridError) -> GridError:
    """Add the data folder to a fatal error, and probe the disk for a more specific cause.

    This blocks, and is called just before the process exits.
    """
    if error.advice == _CHECK_DISK:
        try:
            with grid_errors(folder.path):
                check_writable(disk, folder.path)
        except Busy:
            pass  # no file descriptor is left for the probe
        except GridError as found:
            return found
    is_about_disk = isinstance(error, (DiskFailed, IntegrityError, NoSpace))
    return error.about(folder.path) if is_about_disk and not error.subject else error


@contextmanager
def database_errors(path: str) -> Iterator[None]:
    """Translate errors from opening or reading the metadata database while the head starts.

    :raises IntegrityError: if the database is corrupt.
    :raises DiskFailed, NoSpace: if the database cannot be read or written.
    """
    try:
        with grid_errors(path):
            yield
    except sqlite3.DatabaseError as error:
        damage = as_corruption(error)
        raise damage.about(path) if damage else error from error


def check_integrity(database: sqlite3.Connection) -> None:
    """Run SQLite's integrity check on the whole database. This blocks.

    :raises sqlite3.DatabaseError: if the database is corrupt.
    """
    (found,) = database.execute("PRAGMA quick_check(1)").fetchone()
    if found != "ok":
        raise sqlite3.DatabaseError(found)


class CorruptionGuard:
    """A context manager that stops the head if a read finds the metadata database corrupt.

    Background tasks that read the database pass their errors to :meth:`ends` instead.

    :param fail: called with the error that stops the head.
    """

    def __init__(self, fail: Callable[[GridError], None]) -> None:
        self._fail = fail

    def ends(self, error: BaseException | None) -> bool:
        """Stop the head if an error shows that its database is corrupt; return whether it
        stopped.
        """
        damage = as_corruption(error)
        if damage is not None:
            self._fail(damage)
        return damage is not None

    def __enter__(self) -> None:
        pass

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if self.ends(error):
            raise Unavailable(
                "this head is stopping because its metadata database is corrupt"
            ) from error


def mark_corrupt(disk: Disk, folder: DataFolder, error: GridError) -> None:
    """Record the corruption in the data folder before the process exits. This blocks."""
    with suppress(OSError):
        text = f"{error.what}\n".encode()
        replace_file(disk, folder.within(_MARKER), text, beside=NODE_FILE)


def refuse_if_corrupt(disk: Disk, folder: DataFolder) -> None:
    """Raise IntegrityError if an earlier run recorded corruption in the data folder."""
    marker = folder.within(_MARKER)
    with grid_errors(marker):
        if disk.exists(marker):
            what = read_file(disk, marker).decode("utf-8", "replace").strip()
            raise IntegrityError(what, folder.path, advice=REJOIN_ADVICE)
