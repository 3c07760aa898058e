"""A head whose state is damaged: it ends, and leaves the lead to one whose state is whole (R3).

SQLite finds damage only where it reads. So a head with some of it would start, lead, and fail some
of what it is asked, for ever; what it found is noted in the data folder, and it does not start with
that again.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from types import TracebackType

from filegrid.errors import Busy, DiskFailed, GridError, IntegrityError, NoSpace, Unavailable
from filegrid.runtime import Disk
from filegrid.storage.data_folder import BEGIN_ANEW, NODE_FILE, DataFolder
from filegrid.storage.disk import grid_errors, read_file, replace_file, says_full, try_to_write

_MARKER = "damaged"

_LOOK = "see whether its disk or a quota is full, and the kernel log; then start the head again"

_FREE = "free or add space, then start the head again"


def damage_of(error: BaseException | None) -> GridError | None:
    """What it says where the state cannot be read; SQLite's other errors are no damage."""
    if type(error) is sqlite3.DatabaseError:
        return IntegrityError(f"the state is damaged ({error})", advice=BEGIN_ANEW)
    if isinstance(error, sqlite3.OperationalError) and "disk I/O error" in str(error):
        # As SQLite says of whatever it has no word for, a full quota for one.
        return DiskFailed(f"the disk failed under the state ({error})", advice=_LOOK)
    return None


def reason_of(error: BaseException | None) -> GridError:
    """Why a head ends that cannot go on after this error."""
    if isinstance(error, GridError):
        return error
    if isinstance(error, sqlite3.OperationalError) and says_full(error):
        return NoSpace("the disk is full", advice=_FREE)
    return damage_of(error) or Unavailable(f"{error!r}")


def explained(disk: Disk, folder: DataFolder, error: GridError) -> GridError:
    """The same with the folder, and with what the system says where writing there fails in the
    place of SQLite's few words. Blocks; the process ends next."""
    if error.advice == _LOOK:
        try:
            with grid_errors(folder.path):
                try_to_write(disk, folder.path)
        except Busy:
            pass  # for want of a descriptor nobody can look now
        except GridError as found:
            return found
    is_about_disk = isinstance(error, (DiskFailed, IntegrityError, NoSpace))
    return error.about(folder.path) if is_about_disk and not error.subject else error


@contextmanager
def told(path: str) -> Iterator[None]:
    """Around what opens or reads a state before the head runs.

    :raises IntegrityError: where it is damaged.
    :raises DiskFailed, NoSpace: where it cannot be read or written.
    """
    try:
        with grid_errors(path):
            yield
    except sqlite3.DatabaseError as error:
        damage = damage_of(error)
        raise damage.about(path) if damage else error from error


def look_for_damage(database: sqlite3.Connection) -> None:
    """Go through all of it. Blocks.

    :raises sqlite3.DatabaseError: where some of it is damaged.
    """
    (found,) = database.execute("PRAGMA quick_check(1)").fetchone()
    if found != "ok":
        raise sqlite3.DatabaseError(found)


class Guard:
    """Around whatever may read the state; tasks that do are told to ask it what they failed with.

    :param fail: told why this head must end.
    """

    def __init__(self, fail: Callable[[GridError], None]) -> None:
        self._fail = fail

    def ends(self, error: BaseException | None) -> bool:
        """Whether this head ends for an error, as its state is damaged."""
        damage = damage_of(error)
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
            raise Unavailable("this head ends: its state is damaged") from error


def note(disk: Disk, folder: DataFolder, error: GridError) -> None:
    """Blocks; the process ends next."""
    with suppress(OSError):
        text = f"{error.what}\n".encode()
        replace_file(disk, folder.within(_MARKER), text, beside=NODE_FILE)


def refuse(disk: Disk, folder: DataFolder) -> None:
    """:raises IntegrityError: where an earlier run has found damage."""
    marker = folder.within(_MARKER)
    with grid_errors(marker):
        if disk.exists(marker):
            what = read_file(disk, marker).decode("utf-8", "replace").strip()
            raise IntegrityError(what, folder.path, advice=BEGIN_ANEW)
