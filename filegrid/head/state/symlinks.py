"""Symbolic links in the grid: they lead only to what is in it."""

from __future__ import annotations

from collections.abc import Callable, Sequence

from filegrid.errors import GridError, NoSuchPath, NotAFolder
from filegrid.head.state.nodes import Stored
from filegrid.model import join_path
from filegrid.protocol.wire.values_pb2 import Attributes

MAX_LINKS = 40
"""On the way to one file, as on Linux: more lead in a circle."""


def target(node: Stored) -> str:
    """Where a link leads; empty of everything else."""
    if node.attributes is None:
        return ""
    return Attributes.FromString(node.attributes).link.decode("utf-8", "replace")


def follow(
    need: Callable[[Sequence[str]], Stored], names: Sequence[str]
) -> tuple[list[str], Stored]:
    """What is at the end of `names`, and its own path, with every link on the way followed.

    :param need: finds a node, or raises.
    :raises GridError: where there are too many, or one leads out of the grid.
    """
    way: list[str] = []
    ahead = list(reversed(names))
    left = MAX_LINKS
    while True:
        while ahead and ahead[-1] != "..":
            name = ahead.pop()
            if name not in ("", "."):
                way.append(name)
        # Looked for at once: step by step each would begin at the root, and there may be thousands.
        try:
            depth, found = len(way), need(way)
        except NotAFolder as error:
            depth = error.subject.count("/")
            found = need(way[:depth])
            if not target(found):
                raise
        if link := target(found):
            if not left:
                raise GridError("too many links, which may lead in a circle", join_path(names))
            if link.startswith("/"):
                raise _leads_out(names)
            left -= 1
            ahead += reversed(way[depth:])
            ahead += reversed(link.split("/"))
            del way[depth - 1 :]
        elif not ahead:
            return way, found
        elif not way:
            raise _leads_out(names)
        else:  # ".." of a link: paths have none
            ahead.pop()
            way.pop()


def _leads_out(names: Sequence[str]) -> NoSuchPath:
    return NoSuchPath("a link here leads out of what was stored with it", join_path(names))
