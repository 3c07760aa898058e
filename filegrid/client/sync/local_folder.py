"""Local file system operations for transfers of whole trees. All functions here block."""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import NamedTuple

from filegrid.client.core.attributes import MAX_NS, PERMISSION_BITS
from filegrid.client.local.partial_file import is_partial
from filegrid.client.local.source import WITH_R
from filegrid.client.local.streams import local_errors
from filegrid.client.sync.decision import EntryInfo
from filegrid.client.sync.exclude import NOTHING, Excludes
from filegrid.client.sync.names import grid_name
from filegrid.errors import AlreadyExists, GridError, IsAFolder, NoSuchPath

OWNER_BITS = 0o700


class LocalEntry(NamedTuple):
    """A local file, link or folder, found in a listing or named by the user.

    :ivar name: the name, spelled as in the grid.
    :ivar link: the target of a symbolic link that is not followed.
    """

    path: Path
    name: str
    info: os.stat_result
    link: bytes = b""

    @property
    def location(self) -> str:
        return str(self.path)

    @property
    def is_file(self) -> bool:
        return stat.S_ISREG(self.info.st_mode)

    @property
    def is_folder(self) -> bool:
        return stat.S_ISDIR(self.info.st_mode)

    @property
    def inode(self) -> tuple[int, int]:
        """The device and inode numbers, which all hard links to a file share."""
        return self.info.st_dev, self.info.st_ino

    @property
    def entry_info(self) -> EntryInfo:
        """The entry's metadata, as the grid would store it."""
        info = self.info
        time_ns = info.st_mtime_ns if -MAX_NS <= info.st_mtime_ns < MAX_NS else None
        if self.link:
            return EntryInfo("link", 0, time_ns, None, os.fsdecode(self.link))
        mode = info.st_mode & PERMISSION_BITS
        if self.is_file:
            return EntryInfo("file", info.st_size, time_ns, mode)
        return EntryInfo("folder" if self.is_folder else "other", 0, time_ns, mode)


@dataclass(slots=True)
class LocalListing:
    """The entries of a local folder, sorted by name, and an error for each omitted entry.

    :ivar names_left_out: the grid names of the omitted entries.
    :ivar unfinished: the part files of running or interrupted downloads.
    """

    entries: list[LocalEntry] = field(default_factory=list)
    left_out: list[GridError] = field(default_factory=list)
    names_left_out: set[str] = field(default_factory=set)
    unfinished: list[Path] = field(default_factory=list)


def scan(
    folder: Path, inner: str = "", *, follow: bool = False, excludes: Excludes = NOTHING
) -> LocalListing:
    """List a local folder.

    :param inner: its path below the transferred folder, with a trailing slash.
    :param follow: list the targets of symbolic links instead of the links.
    :raises GridError: if the folder cannot be read.
    """
    found = LocalListing()
    with local_errors(folder), os.scandir(folder) as entries:
        for one in entries:
            name = grid_name(one.name)
            if is_partial(name):
                found.unfinished.append(Path(one.path))
                continue
            if excludes and excludes.match(
                inner + name, is_folder=one.is_dir(follow_symlinks=False)
            ):
                continue
            with suppress(FileNotFoundError):  # removed since it was listed
                info = one.stat(follow_symlinks=False)
                _add(found, name, Path(one.path), info, follow=follow)
    found.entries.sort(key=lambda entry: entry.name)
    return found


def gather(sources: Iterable[Path], *, recursive: bool) -> LocalListing:
    """List the given paths as if they were in one folder, following symbolic links.

    :param recursive: whether folders are allowed.
    """
    found = LocalListing()
    names: set[str] = set()
    for source in sources:
        name = source.name if source.name not in ("", "..") else source.resolve().name
        is_folder = os.path.isdir(source)  # noqa: PTH112 - Path.is_dir raises on EACCES
        if name in names:
            found.left_out.append(AlreadyExists("another source has this name", str(source)))
        elif is_folder and not recursive:
            folder = IsAFolder("local file: this is a folder", str(source), advice=WITH_R)
            found.left_out.append(folder)
        else:
            path = source.resolve() if is_folder else source
            try:
                with local_errors(path):
                    info = path.lstat()
                _add(found, grid_name(name), path, info, follow=True)
            except GridError as error:
                found.left_out.append(error)
        names.add(name)
    found.entries.sort(key=lambda entry: entry.name)
    return found


def _add(found: LocalListing, name: str, path: Path, info: os.stat_result, *, follow: bool) -> None:
    link = b""
    try:
        if stat.S_ISLNK(info.st_mode):
            with local_errors(path):
                if not follow:
                    link = os.fsencode(path.readlink())
                else:
                    info = path.stat()
            if follow and stat.S_ISDIR(info.st_mode):  # following it could loop
                raise GridError("skipped a symbolic link to a folder", str(path))
    except GridError as error:  # including a dangling link that should be followed
        found.left_out.append(error)
        found.names_left_out.add(name)
    else:
        found.entries.append(LocalEntry(path, name, info, link))


def lstat_entry(path: Path) -> LocalEntry:
    """Return the entry at `path`, without following a symbolic link."""
    with local_errors(path):
        info = path.lstat()
        link = os.fsencode(path.readlink()) if stat.S_ISLNK(info.st_mode) else b""
    return LocalEntry(path, grid_name(path.name), info, link)


def make_folder(path: Path, mode: int | None) -> bool:
    """Create a subfolder of a download. Return False if it already exists.

    :param mode: its final permissions. Until they are applied, the owner has full access and others
        have no more than `mode` allows.
    :raises GridError: if the name exists and is not a folder. A symbolic link is rejected too,
        because writes below it could go anywhere.
    """
    with local_errors(path):
        try:
            path.mkdir(0o777 if mode is None else mode | OWNER_BITS)
        except FileExistsError:
            found = path.lstat()
            if not stat.S_ISDIR(found.st_mode):
                raise
            _make_writable(path, found)
            return False
    return True


def make_link(
    path: Path, target: str, *, modified_ns: int | None, token: str, overwrite: bool
) -> None:
    """Create a symbolic link.

    :param overwrite: whether an existing file or link at `path` may be replaced.
    """
    with local_errors(path):
        if not overwrite:
            path.symlink_to(target)
            _set_attributes(path, None, modified_ns)
            return
        temporary = path.with_name(f".link.filegrid-part-{token}")
        temporary.symlink_to(target)
        try:
            _set_attributes(temporary, None, modified_ns)
            temporary.replace(path)
        except BaseException:
            temporary.unlink()
            raise


def make_hard_link(path: Path, of: Path, *, token: str, overwrite: bool) -> bool:
    """Make `path` a hard link to `of`. Return False if the file system cannot create the link.

    :param overwrite: whether an existing file or link at `path` may be replaced.
    """
    temporary = path.with_name(f".twin.filegrid-part-{token}")
    try:
        os.link(of, temporary if overwrite else path, follow_symlinks=False)
    except FileExistsError:
        with local_errors(path):
            raise
    except OSError:
        return False
    if overwrite:
        with local_errors(path):
            try:
                temporary.replace(path)
            finally:
                temporary.unlink(missing_ok=True)  # rename keeps it if both are the same file
    return True


class AttributeUpdate(NamedTuple):
    """The permissions and time to set on a path. None leaves an attribute unchanged."""

    path: Path
    mode: int | None
    modified_ns: int | None


def apply_attributes(wanted: Sequence[AttributeUpdate]) -> list[GridError]:
    """Set the permission bits and times of files, folders and links, and return the errors."""
    errors = []
    for one in wanted:
        try:
            with local_errors(one.path):
                _set_attributes(*one)
        except GridError as error:
            errors.append(error)
    return errors


def _set_attributes(path: Path, mode: int | None, modified_ns: int | None) -> None:
    if mode is not None:
        _set_permissions(path, mode)
    if modified_ns is not None:
        os.utime(path, ns=(time.time_ns(), modified_ns), follow_symlinks=False)


def _set_permissions(path: Path, mode: int) -> None:
    """Set the `rwx` bits, preserving the setuid, setgid and sticky bits that the grid lacks.

    A file whose permissions change loses those bits: it must not stay setuid for new users.
    """
    old = path.stat().st_mode
    if old & PERMISSION_BITS != mode:
        special = stat.S_IMODE(old) & ~PERMISSION_BITS if stat.S_ISDIR(old) else 0
        path.chmod(mode | special)


def remove(path: Path, inner: str, excludes: Excludes) -> bool:
    """Remove a file, link or folder, except for excluded entries and the folders above them.

    :param inner: its path below the folder that is transferred.
    :returns: whether `path` is gone.
    """
    pending = [(path, inner)]
    folders: list[Path] = []  # parents before their children
    kept: set[Path] = set()
    while pending:
        current, inner = pending.pop()
        children = _unlink_or_list(current)
        if children is None:
            continue
        folders.append(current)
        for name, is_folder in children:
            deeper = f"{inner}/{grid_name(name)}"
            if excludes.match(deeper, is_folder=is_folder):
                kept.add(current)
            else:
                pending.append((current / name, deeper))
    for folder in reversed(folders):
        if folder in kept:
            kept.add(folder.parent)
        else:
            with local_errors(folder), suppress(FileNotFoundError):
                folder.rmdir()
    return path not in kept


def _unlink_or_list(path: Path) -> list[tuple[str, bool]] | None:
    """Remove a file or link, or return a folder's names, each with whether it is a folder."""
    with local_errors(path), suppress(FileNotFoundError):
        info = path.lstat()
        if stat.S_ISDIR(info.st_mode):
            _make_writable(path, info)
            with os.scandir(path) as found:
                return [(one.name, one.is_dir(follow_symlinks=False)) for one in found]
        path.unlink()
    return None


def _make_writable(path: Path, info: os.stat_result) -> None:
    """Give the owner full access to a folder that we own. The transfer restores its mode later."""
    if info.st_mode & OWNER_BITS != OWNER_BITS and info.st_uid == os.geteuid():
        path.chmod(stat.S_IMODE(info.st_mode) | OWNER_BITS)


def exists(path: Path) -> bool:
    with suppress(NoSuchPath):
        lstat_entry(path)
        return True
    return False
