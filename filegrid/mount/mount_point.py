"""Check mount points, list mounted grids, and unmount them."""

from __future__ import annotations

import errno
import os
import re
import subprocess
from pathlib import Path
from shlex import quote

from filegrid.errors import AlreadyExists, GridError, InvalidRequest, NoSuchPath, NotAFolder

KIND = "fuse.filegrid"
"""The file system type in /proc/mounts and mount(8)."""

UNMOUNT_SECONDS = 20.0
"""The timeout for unmounting, which involves only the kernel and not the grid."""

_TOOL = "fusermount3"
_TO_INSTALL = "install the package fuse3"


def prepare(folder: Path) -> Path:
    """Check that a folder can be a mount point. A stale mount whose process has died is removed.

    :returns: the absolute path, as the kernel will list it.
    :raises GridError: if the folder cannot be used.
    """
    place = folder.absolute()  # resolve() would fail on a stale mount
    if str(place) in mounted():
        if _is_served(place):
            advice = f"filegrid umount {quote(str(folder))}"
            raise AlreadyExists(
                "a grid is already mounted on this folder", str(folder), advice=advice
            )
        _unmount(place, lazily=True)
    place = place.resolve()
    if str(place) in mounted():  # reached through a symbolic link
        return prepare(place)
    if not place.exists():
        raise NoSuchPath(
            "the mount point does not exist", str(folder), advice="create it with mkdir"
        )
    if not place.is_dir():
        raise NotAFolder("the mount point must be a folder, not a file", str(folder))
    return place


def _is_served(place: Path) -> bool:
    """Return whether a mount's process is alive. This uses statvfs, which the kernel never
    caches.
    """
    try:
        os.statvfs(place)
    except OSError as error:
        return error.errno not in (errno.ENOTCONN, errno.ECONNABORTED)
    return True


def unmount(folder: Path) -> bool:
    """Unmount a grid, even if the mount is busy or stale.

    :returns: False if the mount was busy. The folder is then detached at once, but open files
        remain usable until they are closed.
    :raises InvalidRequest: if no grid is mounted on the folder.
    """
    place = str(folder.absolute())
    if place not in mounted():
        place = os.path.realpath(folder)
    if place not in mounted():
        raise InvalidRequest("no grid is mounted on this folder", str(folder))
    try:
        _unmount(Path(place), lazily=False)
        return True
    except GridError:
        _unmount(Path(place), lazily=True)
        return False


def mounted() -> list[str]:
    """Return the mount points of all mounted grids."""
    # As bytes: a path need not be UTF-8, and str.splitlines also splits at form feeds and the like.
    table = Path("/proc/self/mounts").read_bytes()
    lines = [os.fsdecode(line).split(" ") for line in table.split(b"\n") if line]
    return [_unescape(line[1]) for line in lines if line[2] == KIND]


def _unescape(place: str) -> str:
    """Decode the octal escapes in a path from /proc/mounts."""
    return re.sub(r"\\([0-7]{3})", lambda found: chr(int(found[1], 8)), place)


def _unmount(place: Path, *, lazily: bool) -> None:
    command = [_TOOL, "-u", *(["-z"] if lazily else []), "--", str(place)]
    try:
        done = subprocess.run(
            command, capture_output=True, text=True, timeout=UNMOUNT_SECONDS, check=False
        )
    except FileNotFoundError:
        raise NoSuchPath("the program is not installed", _TOOL, advice=_TO_INSTALL) from None
    except subprocess.TimeoutExpired:
        raise GridError("unmounting timed out", str(place)) from None
    if done.returncode:
        raise GridError(" ".join(done.stderr.split()) or "unmounting failed", str(place))
