"""Resolve symbolic links, which can only point to paths inside the grid."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from filegrid.errors import GridError, NoSuchPath, NotAFolder
from filegrid.head.state.nodes import NodeRow
from filegrid.model import join_path
from filegrid.protocol.wire.values_pb2 import Attributes

MAX_LINKS = 40
"""The most symbolic links followed for one path, as on Linux. More are treated as a loop."""


def target(node: NodeRow) -> str:
    """Return the target of a symbolic link, or "" for any other node."""
    if node.attributes is None:
        return ""
    return Attributes.FromString(node.attributes).link.decode("utf-8", "replace")


def follow(
    need: Callable[[Sequence[str]], NodeRow], names: Sequence[str]
) -> tuple[list[str], NodeRow]:
    """Resolve a path, following all symbolic links, and return its real path and node.

    :param need: returns the node at a path, or raises.
    :raises GridError: if there are too many links, or one points outside the grid.
    """
    resolved: list[str] = []
    remaining = list(reversed(names))
    left = MAX_LINKS
    while True:
        while remaining and remaining[-1] != "..":
            name = remaining.pop()
            if name not in ("", "."):
                resolved.append(name)
        # Look up the whole path at once. Each lookup starts at the root, and there may be thousands
        # of components.
        try:
            depth, found = len(resolved), need(resolved)
        except NotAFolder as error:
            depth = error.subject.count("/")
            found = need(resolved[:depth])
            if not target(found):
                raise
        if link := target(found):
            if not left:
                raise GridError("too many levels of symbolic links", join_path(names))
            if link.startswith("/"):
                raise _outside_grid(names)
            left -= 1
            remaining += reversed(resolved[depth:])
            remaining += reversed(link.split("/"))
            del resolved[depth - 1 :]
        elif not remaining:
            return resolved, found
        elif not resolved:
            raise _outside_grid(names)
        else:  # ".." can only come from a link target
            remaining.pop()
            resolved.pop()


def _outside_grid(names: Sequence[str]) -> NoSuchPath:
    return NoSuchPath("a symbolic link in this path points outside the grid", join_path(names))
