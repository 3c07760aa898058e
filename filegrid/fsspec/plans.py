"""Resolve the arguments of `copy`, `mv`, `get` and `put` into pairs of source and target.

The rules are fsspec's, with one exception: a path that exists is never read as a pattern.
"""

from __future__ import annotations

from typing import Any, TypeAlias

from fsspec.core import has_magic
from fsspec.implementations.local import trailing_sep
from fsspec.spec import AbstractFileSystem
from fsspec.utils import other_paths, stringify_path

from filegrid.errors import InvalidRequest, NoSuchPath

Pairs: TypeAlias = list[tuple[str, str]]


def is_list(paths: Any) -> bool:
    return isinstance(paths, (list, tuple, set))


def is_pattern(fs: AbstractFileSystem, path: str) -> bool:
    """Return whether `path` has wildcards and is not the name of an existing file or folder."""
    return has_magic(path) and not fs.exists(path)


def expand(
    fs: AbstractFileSystem,
    paths: Any,
    recursive: bool,
    maxdepth: int | None,
    *,
    literal: bool = False,
) -> list[str]:
    """Return the sorted paths that one or more paths or patterns stand for.

    :param recursive: include the contents of folders, and omit paths that do not exist.
    :param literal: treat no path as a pattern.
    :raises NoSuchPath: if the result would be empty.
    """
    if maxdepth is not None and maxdepth < 1:
        raise ValueError("maxdepth must be at least 1")
    names = [fs._strip_protocol(one) for one in (paths if is_list(paths) else [paths])]
    found: set[str] = set()
    for name in names:
        if not literal and is_pattern(fs, name):
            matches = fs.glob(name, maxdepth=maxdepth, detail=True)
            found.update(matches)
            folders = [path for path, info in matches.items() if info["type"] == "directory"]
            depth = None if maxdepth is None else maxdepth - 1  # the match was the first level
        else:
            if not recursive or fs.exists(name):
                found.add(name)
            folders, depth = [name], maxdepth
        if recursive and depth != 0:
            for folder in folders:
                found.update(fs.find(folder, maxdepth=depth, withdirs=True))
    if not found:
        raise NoSuchPath("no file or folder matches", ", ".join(names))
    return sorted(found)


def plan(
    source_fs: AbstractFileSystem,
    source: Any,
    target_fs: AbstractFileSystem,
    target: Any,
    recursive: bool,
    maxdepth: int | None,
) -> Pairs:
    """Return each file and folder to copy, with the path of its copy.

    :param source: a path, a pattern or a list of them.
    :param target: a path, or a list with one path for each source. Two lists are taken literally.
    :raises InvalidRequest: if a list of targets has the wrong length.
    """
    if is_list(source) and is_list(target):
        sources = [source_fs._strip_protocol(one) for one in source]
    else:
        sources = expand(source_fs, source, recursive, maxdepth)
        if not is_list(source) and (not recursive or maxdepth is not None):
            sources = [one for one in sources if not source_fs.isdir(one)]
            if not sources:
                return []
    if is_list(target):
        targets = [target_fs._strip_protocol(one) for one in target]
        if len(sources) != len(targets):
            raise InvalidRequest(f"{len(sources)} sources do not match {len(targets)} targets")
    else:
        if is_list(source):
            keeps_name = True
        elif is_pattern(source_fs, source_fs._strip_protocol(source)):
            keeps_name = len(sources) == 1
        else:
            keeps_name = goes_into(source, target_fs, target)
        top = target_fs._strip_protocol(target)
        paths = other_paths(sources, top, exists=keeps_name, flatten=is_list(source))
        targets = [target_fs._strip_protocol(one or "/") for one in paths]
    return [*zip(sources, targets, strict=True)]


def goes_into(source: Any, target_fs: AbstractFileSystem, target: Any) -> bool:
    """Return whether `source` is placed inside `target` under its own name.

    A trailing slash on the source means its contents, and on the target means a folder.
    """
    if trailing_sep(stringify_path(source)):
        return False
    return bool(trailing_sep(stringify_path(target)) or target_fs.isdir(target))
