"""The part of :class:`.filesystem.GridFileSystem` that moves no bytes."""

from __future__ import annotations

import os
from collections.abc import Callable, Coroutine, Iterator
from datetime import datetime, timezone
from functools import partial
from itertools import groupby
from typing import Any, TypeAlias, TypeVar

from fsspec.core import has_magic
from fsspec.spec import AbstractFileSystem
from fsspec.utils import stringify_path

from filegrid.client import AnyPath, Grid, Stat, Work, text_of
from filegrid.errors import InvalidPath, NoSuchPath, NotAFolder, Unavailable
from filegrid.fsspec.transfers import Pairs, duplicate
from filegrid.fsspec.verbs import do_all, list_below, look, make, remove_empty

T = TypeVar("T")

Coro: TypeAlias = Coroutine[Any, Any, None]


class Names(AbstractFileSystem):  # type: ignore[misc]  # fsspec has no types
    """Looks, finds, makes folders, copies, moves and removes."""

    protocol = "filegrid"
    root_marker = "/"

    @property
    def grid(self) -> Grid:
        raise NotImplementedError

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(one) for one in path]
        stripped = super()._strip_protocol(text_of(path))
        return stripped if stripped.startswith("/") else f"/{stripped}"

    def _run(self, work: Work[T]) -> T:
        return self.grid.runner.run(work)

    def info(self, path: AnyPath, **kwargs: Any) -> dict[str, Any]:
        """What `filegrid stat --json` prints, under the names that fsspec has for it.

        `mtime` is when the file was changed where it came from, if that is known, and `created`
        when this version of it came into the grid.
        """
        return _info(self._look(path))

    def ls(self, path: AnyPath, detail: bool = True, **kwargs: Any) -> list[Any]:
        found = self._run(partial(list_below, self.grid.client, self._strip_protocol(path), 1))
        return [_info(stat) if detail else stat.path for stat in found]

    def find(
        self,
        path: AnyPath,
        maxdepth: int | None = None,
        withdirs: bool = False,
        detail: bool = False,
        **kwargs: Any,
    ) -> Any:
        if maxdepth is not None and maxdepth < 1:
            raise ValueError("maxdepth must be at least 1")
        top = self._strip_protocol(path)
        try:
            found = self._run(partial(list_below, self.grid.client, top, maxdepth))
            if withdirs:
                found.append(self._look(top))
        except (NoSuchPath, NotAFolder):
            found = []
        infos = {stat.path: _info(stat) for stat in found if withdirs or not stat.is_folder}
        return dict(sorted(infos.items())) if detail else sorted(infos)

    def glob(self, path: Any, maxdepth: int | None = None, **kwargs: Any) -> Any:
        return super().glob(text_of(path), maxdepth, **kwargs)

    def walk(
        self,
        path: AnyPath,
        maxdepth: int | None = None,
        topdown: bool = True,
        on_error: Any = "omit",
        **kwargs: Any,
    ) -> Iterator[Any]:
        """:raises Unavailable: also with "omit", which is for folders that cannot be looked into:
        half a listing must not look like a whole one."""
        on_error = _omit if on_error == "omit" else on_error
        yield from super().walk(path, maxdepth, topdown, on_error, **kwargs)

    def du(
        self,
        path: AnyPath,
        total: bool = True,
        maxdepth: int | None = None,
        withdirs: bool = False,
        **kwargs: Any,
    ) -> Any:
        found = self.find(path, maxdepth=maxdepth, withdirs=withdirs, detail=True)
        sizes = {name: info["size"] for name, info in found.items()}
        return sum(sizes.values()) if total else sizes

    def exists(self, path: AnyPath, **kwargs: Any) -> bool:
        """:raises GridError: where that cannot be known now; fsspec's own answer would be no."""
        return self._kind(path) is not None

    def isdir(self, path: AnyPath) -> bool:
        return self._kind(path) == "folder"

    def isfile(self, path: AnyPath) -> bool:
        return self._kind(path) == "file"

    def _kind(self, path: AnyPath) -> str | None:
        try:
            return self._look(path).kind
        except (NoSuchPath, NotAFolder, InvalidPath):
            return None

    def _look(self, path: AnyPath) -> Stat:
        return self._run(partial(look, self.grid.client, self._strip_protocol(path)))

    def checksum(self, path: AnyPath) -> int:
        """The digest of a file, as a number."""
        return int(self._look(path).digest or "0", 16)

    def ukey(self, path: AnyPath) -> str:
        """Names this version of the contents."""
        return self._look(path).content_id.hex()

    def created(self, path: AnyPath) -> datetime:
        return datetime.fromtimestamp(self.info(path)["created"], timezone.utc)

    def modified(self, path: AnyPath) -> datetime:
        return datetime.fromtimestamp(self.info(path)["mtime"], timezone.utc)

    def mkdir(self, path: AnyPath, create_parents: bool = True, **kwargs: Any) -> None:
        folder, client = self._strip_protocol(path), self.grid.client
        if create_parents:
            self._run(partial(make, client, folder, partial(client.mkdir, folder)))
        else:
            self.grid.mkdir(folder)

    def makedirs(self, path: AnyPath, exist_ok: bool = False) -> None:
        if exist_ok:
            self.grid.mkdir(self._strip_protocol(path), parents=True)
        else:
            self.mkdir(path)

    def cp_file(self, path1: AnyPath, path2: AnyPath, **kwargs: Any) -> None:
        """No byte is moved."""
        source, target = self._strip_protocol(path1), self._strip_protocol(path2)
        self._run(partial(duplicate, self.grid.client, source, target))

    def copy(
        self,
        path1: Any,
        path2: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        on_error: str | None = None,
        **kwargs: Any,
    ) -> None:
        """Many files at the same time; no byte is moved."""
        pairs, path1, path2 = Pairs(self), stringify_path(path1), stringify_path(path2)
        AbstractFileSystem.copy(pairs, path1, path2, recursive=recursive, maxdepth=maxdepth)
        pairs.move(duplicate, skip=(on_error or ("ignore" if recursive else "raise")) == "ignore")

    def mv(
        self,
        path1: Any,
        path2: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        **kwargs: Any,
    ) -> None:
        """One file or folder is given its new path in one step, into `path2` if that is a folder;
        several are copied, and then removed: those that were there before, and folders only where
        nothing else is in them."""
        if isinstance(path1, list) or has_magic(os.fspath(path1)) or maxdepth is not None:
            if isinstance(path1, list) and isinstance(path2, list):
                paths = self._strip_protocol(path1)  # as they are
            else:
                paths = self.expand_path(path1, recursive=recursive, maxdepth=maxdepth)
            self.copy(path1, path2, recursive=recursive, maxdepth=maxdepth, on_error="raise")
            self._remove_each(paths, partial(remove_empty, self.grid.client))
            return
        source, target = self._strip_protocol(path1), self._strip_protocol(path2)
        if source == target:
            return
        if os.fspath(path2).endswith("/") or self.isdir(target):
            target = f"{target.rstrip('/')}/{source.rpartition('/')[2]}"
        client = self.grid.client
        work = partial(client.rename, source, target, overwrite=True)
        self._run(partial(make, client, target, work, source))

    def rmdir(self, path: AnyPath) -> None:
        stat = self.grid.stat(self._strip_protocol(path))
        if not stat.is_folder:
            raise NotAFolder("this is a file, not a folder", stat.path)
        self.grid.remove(stat.path, if_version=stat.version)

    def rm_file(self, path: AnyPath) -> None:
        self.grid.remove(self._strip_protocol(path))

    def rm(self, path: Any, recursive: bool = False, maxdepth: int | None = None) -> None:
        if maxdepth is not None:
            super().rm(path, recursive=recursive, maxdepth=maxdepth)
            return
        remove = partial(self.grid.client.remove, recursive=recursive)
        self._remove_each(self.expand_path(path), remove)

    def _remove_each(self, paths: list[str], remove: Callable[[str], Coro]) -> None:
        deepest_first = sorted(paths, key=_depth, reverse=True)
        for _, level in groupby(deepest_first, _depth):
            self._run(partial(do_all, [partial(remove, one) for one in level]))


def _depth(path: str) -> int:
    return path.count("/")


def _omit(error: OSError) -> None:
    if isinstance(error, Unavailable):
        raise error


_TYPES = {"folder": "directory", "file": "file", "link": "link"}


def _info(stat: Stat) -> dict[str, Any]:
    info = stat.document()
    del info["path"], info["modified"], info["target"]
    info["name"] = stat.path
    info["type"] = _TYPES[info.pop("kind")]
    info["mtime"] = stat.mtime if stat.modified is None else stat.modified
    info["created"] = stat.mtime
    info["islink"] = bool(stat.target)
    if stat.target:
        info["destination"] = stat.target
    return info
