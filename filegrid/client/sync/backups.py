"""The backup folder of a sync, which keeps the files that the sync replaces or deletes.

A file is copied there before it is touched, so an interrupted sync never leaves the target without
it. The copy is cheap: it shares its chunks in the grid, and is a hard link on a local disk.
"""

from __future__ import annotations

import os
import posixpath
import shutil
from pathlib import Path, PurePath, PurePosixPath

from filegrid.client import FileClient, normalize_path
from filegrid.client.core.attributes import PERMISSION_BITS
from filegrid.client.local.folders import make_folders
from filegrid.client.local.partial_file import partial_name
from filegrid.client.local.streams import local_errors
from filegrid.client.read.download import new_token
from filegrid.client.sync.grid_entry import GridEntry
from filegrid.client.sync.local_folder import LocalEntry, make_folder, make_hard_link
from filegrid.client.sync.names import grid_name
from filegrid.errors import InvalidRequest
from filegrid.runtime import Runtime
from filegrid.storage.disk import sync_folder


def _inner(folder: PurePath, target: PurePath) -> str:
    """Return the path of the backup folder below the target, or "" if it is outside.

    :raises InvalidRequest: if the folder is the target or contains it.
    """
    if target.is_relative_to(folder):
        raise InvalidRequest("the backup folder must not be the target or contain it", str(folder))
    return str(folder.relative_to(target)) if folder.is_relative_to(target) else ""


class GridBackups:
    """A backup folder in the grid. A relative `folder` starts at `target`."""

    def __init__(self, client: FileClient, folder: str, target: str) -> None:
        self._client = client
        self._folder = normalize_path(
            posixpath.normpath(posixpath.join(normalize_path(target), folder))
        )
        self._made: set[str] = set()
        self.inner = _inner(PurePosixPath(self._folder), PurePosixPath(normalize_path(target)))

    async def save(self, entry: GridEntry, inner: str) -> None:
        client, path = self._client, f"{self._folder}/{inner}"
        parent = posixpath.dirname(path)
        if parent not in self._made:
            await client.mkdir(parent, parents=True)
            self._made.add(parent)
        if entry.stat.kind == "link":  # a copy would follow the link
            writer = client.file_writer(path, overwrite=True, attributes=entry.stat.attributes())
            await writer.from_bytes(b"")
        else:
            await client.copy(entry.stat.path, path, overwrite=True)


class LocalBackups:
    """A local backup folder. A relative `folder` starts at `target`. The constructor blocks."""

    def __init__(self, runtime: Runtime, folder: str, target: Path) -> None:
        self._runtime = runtime
        self._target = target
        self._folder = Path(os.path.realpath(target / folder))
        inner = _inner(self._folder, Path(os.path.realpath(target)))
        self.inner = "/".join(map(grid_name, inner.split("/")))

    async def save(self, entry: LocalEntry, inner: str) -> None:
        await self._runtime.threads.run(self._save, entry.path, new_token(self._runtime))

    def _save(self, path: Path, token: str) -> None:
        backup = self._make_parents(path.parent) / path.name
        if not make_hard_link(backup, path, token=token, overwrite=True):
            _copy(path, backup, token)
        with local_errors(backup):
            sync_folder(backup.parent)

    def _make_parents(self, folder: Path) -> Path:
        """Return the folder under the backup folder that mirrors `folder` of the sync target,
        creating it if necessary.

        Each level gets the permissions of its original, so private files stay private. Links are
        not followed: an earlier backup may be a link that leads anywhere.
        """
        original, backup = self._target, self._folder
        with local_errors(backup):
            make_folders(backup, _mode(original) | 0o700)
        for name in folder.relative_to(self._target).parts:
            original, backup = original / name, backup / name
            make_folder(backup, _mode(original))
        return backup


def _mode(folder: Path) -> int:
    with local_errors(folder):
        return folder.stat().st_mode & PERMISSION_BITS


def _copy(path: Path, backup: Path, token: str) -> None:
    """Copy a file or link that cannot be hard-linked, for example to another file system."""
    temporary = backup.with_name(partial_name(backup.name, token))
    with local_errors(backup):
        try:
            if path.is_symlink():
                shutil.copy2(path, temporary, follow_symlinks=False)
            else:
                temporary.touch(0o600)
                with temporary.open("rb") as file:
                    shutil.copy2(path, temporary)
                    os.fsync(file.fileno())
            temporary.replace(backup)
        finally:
            temporary.unlink(missing_ok=True)
