"""Folders of this machine, as transfers of whole trees see them. Everything here blocks."""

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
from filegrid.client.sync.decision import Looks
from filegrid.client.sync.exclude import NOTHING, Excludes
from filegrid.client.sync.names import grid_name
from filegrid.errors import AlreadyExists, GridError, IsAFolder, NoSuchPath

OWNER_BITS = 0o700


class LocalEntry(NamedTuple):
    """Something in a folder, or named by itself.

    :ivar name: as the grid has it.
    :ivar link: where it leads, of a link that is not followed.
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
        """With its device: the same for all names of one file."""
        return self.info.st_dev, self.info.st_ino

    @property
    def looks(self) -> Looks:
        """As the grid would keep them."""
        info = self.info
        time_ns = info.st_mtime_ns if -MAX_NS <= info.st_mtime_ns < MAX_NS else None
        if self.link:
            return Looks("link", 0, time_ns, None, os.fsdecode(self.link))
        mode = info.st_mode & PERMISSION_BITS
        if self.is_file:
            return Looks("file", info.st_size, time_ns, mode)
        return Looks("folder" if self.is_folder else "other", 0, time_ns, mode)


@dataclass(slots=True)
class Found:
    """What there is, in the order of the names, and why the rest is left out.

    :ivar names_left_out: of these, as the grid has them.
    :ivar unfinished: what downloads are writing to, or left behind.
    """

    entries: list[LocalEntry] = field(default_factory=list)
    left_out: list[GridError] = field(default_factory=list)
    names_left_out: set[str] = field(default_factory=set)
    unfinished: list[Path] = field(default_factory=list)


def scan(
    folder: Path, inner: str = "", *, follow: bool = False, excludes: Excludes = NOTHING
) -> Found:
    """What is in a folder.

    :param inner: its path below the folder that is transferred, with a slash behind it.
    :param follow: take the files to which links lead, instead of the links.
    :raises GridError: where it cannot be read.
    """
    found = Found()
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
            with suppress(FileNotFoundError):  # removed since
                info = one.stat(follow_symlinks=False)
                _add(found, name, Path(one.path), info, follow=follow)
    found.entries.sort(key=lambda entry: entry.name)
    return found


def gather(sources: Iterable[Path], *, recursive: bool) -> Found:
    """These files and folders, as if they were in one folder; links to them are followed.

    :param recursive: whether folders are wanted.
    """
    found = Found()
    names: set[str] = set()
    for source in sources:
        name = source.name if source.name not in ("", "..") else source.resolve().name
        is_folder = os.path.isdir(source)  # noqa: PTH112 - Path's raises where it may not look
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


def _add(found: Found, name: str, path: Path, info: os.stat_result, *, follow: bool) -> None:
    link = b""
    try:
        if stat.S_ISLNK(info.st_mode):
            with local_errors(path):
                if not follow:
                    link = os.fsencode(path.readlink())
                else:
                    info = path.stat()
            if follow and stat.S_ISDIR(info.st_mode):  # which may have the link in it
                raise GridError("it is a link to a folder, and was left out", str(path))
    except GridError as error:  # also of a link that is to be followed, and leads nowhere
        found.left_out.append(error)
        found.names_left_out.add(name)
    else:
        found.entries.append(LocalEntry(path, name, info, link))


def look(path: Path) -> LocalEntry:
    """What has this path, not what a link there leads to."""
    with local_errors(path):
        info = path.lstat()
        link = os.fsencode(path.readlink()) if stat.S_ISLNK(info.st_mode) else b""
    return LocalEntry(path, grid_name(path.name), info, link)


def make_folder(path: Path, mode: int | None) -> bool:
    """Make a folder below one that is being downloaded; false where it is there already.

    :param mode: that it will have: until then nobody else may do more, and we may write to it.
    :raises GridError: where something else has the name: a link as well, since what is written
        below it would go wherever it leads.
    """
    with local_errors(path):
        try:
            path.mkdir(0o777 if mode is None else mode | OWNER_BITS)
        except FileExistsError:
            found = path.lstat()
            if not stat.S_ISDIR(found.st_mode):
                raise
            _open(path, found)
            return False
    return True


def make_link(
    path: Path, target: str, *, modified_ns: int | None, token: str, overwrite: bool
) -> None:
    """Make a symbolic link.

    :param overwrite: whether a file or link that has the path may be replaced.
    """
    with local_errors(path):
        if not overwrite:
            path.symlink_to(target)
            _dress(path, None, modified_ns)
            return
        temporary = path.with_name(f".link.filegrid-part-{token}")
        temporary.symlink_to(target)
        try:
            _dress(temporary, None, modified_ns)
            temporary.replace(path)
        except BaseException:
            temporary.unlink()
            raise


def make_twin(path: Path, of: Path, *, token: str, overwrite: bool) -> bool:
    """Make `path` a hard link to the file `of`; false where the file system has none, or no more.

    :param overwrite: whether a file or link that has the path may be replaced.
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
                temporary.unlink(missing_ok=True)  # where both were one file already, it stays
    return True


class Dress(NamedTuple):
    """What a file or folder is to look like; None: as it does."""

    path: Path
    mode: int | None
    modified_ns: int | None


def dress(wanted: Sequence[Dress]) -> list[GridError]:
    """Give files, folders and links their permission bits and times; returns what went wrong."""
    errors = []
    for one in wanted:
        try:
            with local_errors(one.path):
                _dress(*one)
        except GridError as error:
            errors.append(error)
    return errors


def _dress(path: Path, mode: int | None, modified_ns: int | None) -> None:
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
            _open(path, info)
            with os.scandir(path) as found:
                return [(one.name, one.is_dir(follow_symlinks=False)) for one in found]
        path.unlink()
    return None


def _open(path: Path, info: os.stat_result) -> None:
    """Let us change what is in a folder of ours; it gets its permissions back in the end."""
    if info.st_mode & OWNER_BITS != OWNER_BITS and info.st_uid == os.geteuid():
        path.chmod(stat.S_IMODE(info.st_mode) | OWNER_BITS)


def exists(path: Path) -> bool:
    with suppress(NoSuchPath):
        look(path)
        return True
    return False
