"""A minimal reference model of a file tree, against which the grid's namespace is checked.

The model shares no logic with the grid, but raises the same errors that clients receive.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Generic, TypeAlias, TypeVar

from filegrid.errors import (
    AlreadyExists,
    FolderNotEmpty,
    InvalidRequest,
    IsAFolder,
    NoSuchPath,
    NotAFolder,
)

PathComponents: TypeAlias = tuple[str, ...]
"""A path as a tuple of components. The root is the empty tuple."""

V = TypeVar("V")


class TreeModel(Generic[V]):
    """An in-memory tree of files and folders.

    :ivar nodes: the contents of each file, or None for a folder, keyed by path.
    """

    def __init__(self, nodes: Iterable[tuple[PathComponents, V | None]] = (((), None),)) -> None:
        self.nodes = dict(nodes)

    def remove_subtree(self, path: PathComponents) -> None:
        """Remove a path and all its descendants."""
        for one in self.below(path):
            del self.nodes[one]

    # Client operations.

    def make(self, path: PathComponents, parents: bool) -> None:
        for depth in range(1, len(path)):
            if self.nodes.get(path[:depth]) is not None:
                raise NotAFolder("")
            if path[:depth] not in self.nodes and not parents:
                raise NoSuchPath("")
        if path in self.nodes and (self.nodes[path] is not None or not parents):
            raise AlreadyExists("")
        for depth in range(1, len(path) + 1):
            self.nodes.setdefault(path[:depth], None)

    def write(self, path: PathComponents, content: V, replace: bool) -> None:
        self.need_folder(path[:-1])
        if path in self.nodes:
            if self.nodes[path] is None:
                raise IsAFolder("")
            if not replace:
                raise AlreadyExists("")
            self.remove_subtree(path)
        self.nodes[path] = content

    def copy(self, source: PathComponents, target: PathComponents, replace: bool) -> None:
        self.write(target, self.read(source), replace)

    def remove(self, path: PathComponents, recursive: bool) -> None:
        self.need(path)
        if len(self.below(path)) > 1 and not recursive:
            raise FolderNotEmpty("")
        self.remove_subtree(path)

    def rename(self, source: PathComponents, target: PathComponents, replace: bool) -> None:
        self.need(source)
        if source == target:
            return
        if target[: len(source)] == source:
            raise InvalidRequest("")
        self.need_folder(target[:-1])
        if target in self.nodes:
            if not replace:
                raise AlreadyExists("")
            kinds = self.nodes[source] is None, self.nodes[target] is None
            if kinds == (False, True):
                raise IsAFolder("")
            if kinds == (True, False):
                raise NotAFolder("")
            if len(self.below(target)) > 1:
                raise FolderNotEmpty("")
            self.remove_subtree(target)
        for one in self.below(source):
            self.nodes[target + one[len(source) :]] = self.nodes.pop(one)

    def read(self, path: PathComponents) -> V:
        self.need(path)
        content = self.nodes[path]
        if content is None:
            raise IsAFolder("")
        return content

    def names_in(self, path: PathComponents) -> tuple[str, ...]:
        self.need_folder(path)
        return tuple(sorted(one[-1] for one in self.nodes if one and one[:-1] == path))

    # Helpers.

    def need_folder(self, path: PathComponents) -> None:
        for depth in range(len(path) + 1):
            if path[:depth] not in self.nodes:
                raise NoSuchPath("")
            if self.nodes[path[:depth]] is not None:
                raise NotAFolder("")

    def need(self, path: PathComponents) -> None:
        self.need_folder(path[:-1])
        if path not in self.nodes:
            raise NoSuchPath("")

    def below(self, path: PathComponents) -> list[PathComponents]:
        """Return the path and all its descendants."""
        return [one for one in self.nodes if one[: len(path)] == path]
