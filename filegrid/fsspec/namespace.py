"""The metadata operations of :class:`.filesystem.GridFileSystem`, which transfer no file data."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime, timezone
from functools import partial
from typing import Any, TypeVar

from fsspec.spec import AbstractFileSystem

from filegrid.client import AnyPath, Grid, Stat, Work, path_text
from filegrid.errors import InvalidPath, NoSuchPath, NotAFolder, Unavailable
from filegrid.fsspec import options
from filegrid.fsspec.moves import move_all, rename, with_contents
from filegrid.fsspec.operations import (
    create_with_parents,
    list_below,
    remove_deepest_first,
    stat_following_links,
)
from filegrid.fsspec.plans import expand, goes_into, is_list, is_pattern, plan
from filegrid.fsspec.transfers import duplicate, transfer_all

T = TypeVar("T")


class NamespaceOperations(AbstractFileSystem):  # type: ignore[misc]  # fsspec has no types
    """The fsspec methods that stat, list, create, copy, move and remove entries."""

    protocol = "filegrid"
    root_marker = "/"

    @property
    def grid(self) -> Grid:
        raise NotImplementedError

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(one) for one in path]
        stripped = super()._strip_protocol(path_text(path))
        return stripped if stripped.startswith("/") else f"/{stripped}"

    def _run(self, work: Work[T]) -> T:
        return self.grid.runner.run(work)

    def info(self, path: AnyPath, **kwargs: Any) -> dict[str, Any]:
        """Return the fields of `filegrid stat --json`, under fsspec's names.

        `mtime` is the modification time of the file's source, if known. `created` is when this
        version was stored in the grid.
        """
        return _info(self._stat(path))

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
                found.append(self._stat(top))
        except (NoSuchPath, NotAFolder):
            found = []
        infos = {stat.path: _info(stat) for stat in found if withdirs or not stat.is_folder}
        return dict(sorted(infos.items())) if detail else sorted(infos)

    def glob(self, path: Any, maxdepth: int | None = None, **kwargs: Any) -> Any:
        return super().glob(path_text(path), maxdepth, **kwargs)

    def expand_path(
        self,
        path: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        assume_literal: bool = False,
        **kwargs: Any,
    ) -> list[str]:
        """Expand glob patterns and, if `recursive`, folders. A path that exists is taken literally,
        even if it contains wildcards.
        """
        return expand(self, path, recursive, maxdepth, literal=assume_literal)

    def walk(
        self,
        path: AnyPath,
        maxdepth: int | None = None,
        topdown: bool = True,
        on_error: Any = "omit",
        **kwargs: Any,
    ) -> Iterator[Any]:
        """Walk a folder tree, like :func:`os.walk`.

        :raises Unavailable: even with ``on_error="omit"``, which only skips unreadable folders. A
            partial listing must not look complete.
        """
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
        """Return whether a path exists.

        :raises GridError: if the grid cannot answer. fsspec's default would return False instead.
        """
        return self._kind(path) is not None

    def isdir(self, path: AnyPath) -> bool:
        return self._kind(path) == "folder"

    def isfile(self, path: AnyPath) -> bool:
        return self._kind(path) == "file"

    def _kind(self, path: AnyPath) -> str | None:
        try:
            return self._stat(path).kind
        except (NoSuchPath, NotAFolder, InvalidPath):
            return None

    def _stat(self, path: AnyPath) -> Stat:
        return self._run(
            partial(stat_following_links, self.grid.client, self._strip_protocol(path))
        )

    def checksum(self, path: AnyPath) -> int:
        """Return the digest of a file as an integer."""
        return int(self._stat(path).digest or "0", 16)

    def ukey(self, path: AnyPath) -> str:
        """Return a string that identifies the current version of a file's contents."""
        return self._stat(path).content_id.hex()

    def created(self, path: AnyPath) -> datetime:
        return datetime.fromtimestamp(self.info(path)["created"], timezone.utc)

    def modified(self, path: AnyPath) -> datetime:
        return datetime.fromtimestamp(self.info(path)["mtime"], timezone.utc)

    def mkdir(self, path: AnyPath, create_parents: bool = True, **kwargs: Any) -> None:
        folder, client = self._strip_protocol(path), self.grid.client
        if create_parents:
            self._run(partial(create_with_parents, client, folder, partial(client.mkdir, folder)))
        else:
            self.grid.mkdir(folder)

    def makedirs(self, path: AnyPath, exist_ok: bool = False) -> None:
        if exist_ok:
            self.grid.mkdir(self._strip_protocol(path), parents=True)
        else:
            self.mkdir(path)

    def cp_file(self, path1: AnyPath, path2: AnyPath, **kwargs: Any) -> None:
        """Copy one file within the grid, without transferring its data."""
        source, target = self._strip_protocol(path1), self._strip_protocol(path2)
        chosen = options.select(kwargs, options.COPY)
        self._run(partial(duplicate, self.grid.client, source, target, **chosen))

    def copy(
        self,
        path1: Any,
        path2: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        on_error: str | None = None,
        **kwargs: Any,
    ) -> None:
        """Copy files concurrently within the grid, without transferring their data."""
        verb = partial(duplicate, **options.select(kwargs, options.COPY))
        pairs = plan(self, path1, self, path2, recursive, maxdepth)
        skip = (on_error or ("ignore" if recursive else "raise")) == "ignore"
        self._run(partial(transfer_all, self.grid.client, verb, pairs, skip_missing=skip))

    def mv(
        self,
        path1: Any,
        path2: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        **kwargs: Any,
    ) -> None:
        """Move files and folders to the paths that :meth:`copy` would give them.

        A named folder moves with its contents even without `recursive`. One file, or one folder
        that is not merged into another, moves atomically. Otherwise each file moves atomically, and
        a source may be the target of another file.

        :raises InvalidRequest: if two files would get the same path. Nothing is moved.
        """
        chosen, client = options.select(kwargs, options.MOVE), self.grid.client
        is_named = not is_list(path1) and not is_pattern(self, self._strip_protocol(path1))
        if is_named and not is_list(path2) and maxdepth is None:
            source, target = self._strip_protocol(path1), self._strip_protocol(path2)
            is_folder = self.isdir(source)
            if source != target and goes_into(path1 if is_folder else source, self, path2):
                target = f"{target.rstrip('/')}/{source.rpartition('/')[2]}"
            if source == target:
                self._stat(source)  # it must exist
                return
            if not (is_folder and self.isdir(target)):
                self._run(partial(rename, client, source, target, **chosen))
                return
            recursive = True
        pairs = plan(self, path1, self, path2, recursive, maxdepth)
        if is_list(path1) and is_list(path2):
            pairs = self._run(partial(with_contents, client, pairs, maxdepth))
        self._run(partial(move_all, client, pairs, **chosen))

    def rmdir(self, path: AnyPath) -> None:
        stat = self.grid.stat(self._strip_protocol(path))
        if not stat.is_folder:
            raise NotAFolder("this is a file, not a folder", stat.path)
        self.grid.remove(stat.path, if_version=stat.version)

    def rm_file(self, path: AnyPath) -> None:
        self.grid.remove(self._strip_protocol(path))

    def rm(
        self, path: Any, recursive: bool = False, maxdepth: int | None = None, **kwargs: Any
    ) -> None:
        """Remove paths and the matches of glob patterns. A path that exists is taken literally,
        even if it contains wildcards.
        """
        chosen, client = options.select(kwargs, options.REMOVE), self.grid.client
        if is_list(path) and not path:
            return
        is_whole = recursive and maxdepth is None
        paths = expand(self, path, recursive and not is_whole, maxdepth)
        remove = partial(client.remove, recursive=is_whole, **chosen)
        self._run(partial(remove_deepest_first, paths, remove))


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
