"""Where something is mounted, what is there already, and how it comes away again."""

from __future__ import annotations

import errno
import os
import re
import subprocess
from pathlib import Path
from shlex import quote

from filegrid.errors import AlreadyExists, GridError, InvalidRequest, NoSuchPath, NotAFolder

KIND = "fuse.filegrid"
"""As /proc/mounts and mount(8) name it."""

UNMOUNT_SECONDS = 20.0
"""It asks the kernel alone, and no grid."""

_TOOL = "fusermount3"
_TO_INSTALL = "install the package fuse3"


def prepare(folder: Path) -> Path:
    """See that something can be mounted there; a mount whose process is gone is taken away.

    :returns: the absolute path, which the kernel will know it by.
    :raises GridError: where nothing can be.
    """
    place = folder.absolute()  # not resolve(): it would look at a mount that is dead
    if str(place) in mounted():
        if _is_served(place):
            advice = f"filegrid umount {quote(str(folder))}"
            raise AlreadyExists("a grid is mounted there already", str(folder), advice=advice)
        _unmount(place, lazily=True)
    place = place.resolve()
    if str(place) in mounted():  # by another way
        return prepare(place)
    if not place.exists():
        raise NoSuchPath("there is no such folder", str(folder), advice="make it: mkdir")
    if not place.is_dir():
        raise NotAFolder("something is mounted on a folder, not on a file", str(folder))
    return place


def _is_served(place: Path) -> bool:
    """Whether the process of a mount lives. Of room the kernel always asks it, and of little else:
    it may have in mind what it knew."""
    try:
        os.statvfs(place)
    except OSError as error:
        return error.errno not in (errno.ENOTCONN, errno.ECONNABORTED)
    return True


def unmount(folder: Path) -> bool:
    """Take a mount away, whatever state it is in.

    :returns: whether it is gone altogether. Where somebody uses it the folder is free at once, and
        those who have files open there keep them until they close them.
    :raises InvalidRequest: where no grid is mounted there.
    """
    place = str(folder.absolute())
    if place not in mounted():
        place = os.path.realpath(folder)
    if place not in mounted():
        raise InvalidRequest("no grid is mounted there", str(folder))
    try:
        _unmount(Path(place), lazily=False)
        return True
    except GridError:
        _unmount(Path(place), lazily=True)
        return False


def mounted() -> list[str]:
    """The folders on which grids are mounted."""
    # As bytes: a path need not be UTF-8, and str.splitlines also splits at form feeds and the like.
    table = Path("/proc/self/mounts").read_bytes()
    lines = [os.fsdecode(line).split(" ") for line in table.split(b"\n") if line]
    return [_plain(line[1]) for line in lines if line[2] == KIND]


def _plain(place: str) -> str:
    """Without the escapes for spaces and the like."""
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), place)


def _unmount(place: Path, *, lazily: bool) -> None:
    command = [_TOOL, "-u", *(["-z"] if lazily else []), "--", str(place)]
    try:
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=UNMOUNT_SECONDS, check=False
        )
    except FileNotFoundError:
        raise NoSuchPath("there is no such program", _TOOL, advice=_TO_INSTALL) from None
    except subprocess.TimeoutExpired:
        raise GridError("the kernel does not let it go", str(place)) from None
    if done.returncode:
        raise GridError(" ".join(done.stderr.split()) or "it cannot be unmounted", str(place))
