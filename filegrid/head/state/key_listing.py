"""The tree as one flat list of keys, as object stores have it.

A key is the path of a file, or that of a folder with a slash behind it where its metadata say that
it is one; other folders are only where keys lie. Keys are in the byte order of the whole: `/a-b`,
`/a/b`, `/a0`. The rows of a folder are in the order of names, in which a folder `a` comes before
`a-b`: its turn is once no name is left that sorts before `a/`.

Whatever is not listed is not looked at, but for folders without keys: a page costs one way down the
tree, what it returns, and up to :data:`MAX_PASSED` folders.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple, TypeAlias

from filegrid.errors import InvalidRequest
from filegrid.head.state.nodes import Stored
from filegrid.head.state.schema import ROOT
from filegrid.model import MAX_NAME_BYTES
from filegrid.protocol.wire.head_pb2 import Keys, ListKeys
from filegrid.protocol.wire.values_pb2 import Attributes

Children: TypeAlias = Callable[[int, bytes, int], Sequence[Stored]]
"""The first nodes of a folder from a name on, so many at most."""

FIRST_ROWS = 8
MOST_ROWS = 256
"""Read at once in one folder: each time twice as many, so that few are read in vain."""

_SLASH = b"/"
_BEHIND = b"0"
"""The byte after the slash: a folder `a` has the keys from `a/` to before `a0`."""


PAGE_BYTES = 3 * 1024 * 1024
"""Of keys and attributes, and what else a node has: with all of it a page has to fit in a frame."""

_NODE_BYTES = 200
"""Of a node, but for its path and attributes."""

MAX_PASSED = 2000
"""Folders that are no keys, for one page: whoever asks for more of them asks again, and the head
does something else meanwhile."""


class Found(NamedTuple):
    """A key; or without a node a group of them, by what they begin with, or a folder that is none
    and was passed."""

    key: bytes
    node: Stored | None
    is_group: bool = False


class _Step(NamedTuple):
    """Something in a folder. Of a folder only the keys that go on with `start` or more count."""

    key: bytes
    node: Stored
    start: bytes = b""


def list_page(
    children: Children, has_files: Callable[[int], bool], request: ListKeys, most: int
) -> Keys:
    """:param children: of what may be seen.
    :param has_files: whether a folder surely has some that may be seen, at any depth.
    :param most: keys and groups in one page.
    """
    for text in (request.prefix, request.after or "/"):
        if not text.startswith("/"):
            raise InvalidRequest("keys begin with a slash, and so do their prefixes", text)
    limit = min(request.limit or most, most)
    page, last, size, passed = Keys(), b"", 0, 0
    texts = (request.prefix, request.after, request.delimiter, request.folders_with)
    for key, node, is_group in list_keys(children, has_files, *(text.encode() for text in texts)):
        is_full = len(page.nodes) + len(page.groups) == limit
        if node is None and not is_group:
            passed += 1
            if passed > MAX_PASSED:  # go on inside that folder, which may be all of a group
                page.after = (last if is_full else key + b"\0").decode()
                break
            continue
        size += len(key) + _NODE_BYTES + len((node and node.attributes) or b"")
        if is_full or size > PAGE_BYTES:
            page.after = last.decode()
            break
        if node is None:
            page.groups.append(key.decode())
        else:
            node.to_wire(key.decode().rstrip("/"), page.nodes.add())
        last = key
    return page


def list_keys(
    children: Children,
    has_files: Callable[[int], bool],
    prefix: bytes,
    after: bytes,
    delimiter: bytes,
    mark: bytes,
) -> Iterator[Found]:
    """Keys that begin with `prefix` and are greater than `after`.

    :param delimiter: keys that have it behind the prefix are one group for all that begin alike up
        to there. Behind a group that `after` names comes what is not in it.
    :param mark: in the metadata of folders that are keys.
    """

    def group_of(key: bytes) -> bytes:
        """What the group of a key begins with; empty where it is in none."""
        at = key.find(delimiter, len(prefix)) if delimiter and key.startswith(prefix) else -1
        return key[: at + len(delimiter)] if at >= 0 else b""

    def is_group(key: bytes, folder: Stored) -> bool:
        """Whether it is enough to know that there are keys in it, and there are."""
        return bool(group_of(key)) and has_files(folder.id)

    following = _behind(after) if after and group_of(after) == after else after + b"\0"
    start: bytes | None = max(prefix, following)
    while start is not None:
        walk, start = _Walk(children, start, mark, is_group), None
        for key, node in walk:
            if not key.startswith(prefix):
                return
            group = group_of(key) if node is not None else b""
            yield Found(group, None, True) if group else Found(key, node)
            if group and not walk.leave(group):
                start = _behind(group)
                break


def _behind(group: bytes) -> bytes:
    """The first that is greater than all that begin with `group`."""
    return group[:-1] + bytes([group[-1] + 1])  # no byte of UTF-8 is the last one


class _Walk:
    """Keys from `start` on, with their nodes; and without one the other folders in which they are,
    or may be: each before what is in it.

    :param is_group: of a folder, by its key, which is told with its node as well.
    """

    def __init__(
        self,
        children: Children,
        start: bytes,
        mark: bytes,
        is_group: Callable[[bytes, Stored], bool],
    ) -> None:
        self._children = children
        self._mark = mark
        self._is_group = is_group
        self._way = [(_SLASH, _steps(children, ROOT, _SLASH, start.removeprefix(_SLASH)))]

    def __iter__(self) -> Iterator[tuple[bytes, Stored | None]]:
        while self._way:
            step = next(self._way[-1][1], None)
            if step is None:
                self._way.pop()
                continue
            key, node, start = step
            if node.is_folder:
                self._way.append((key, _steps(self._children, node.id, key, start)))
                if start:
                    continue
            is_told = not node.is_folder or self._is_key(node) or self._is_group(key, node)
            yield key, node if is_told else None

    def _is_key(self, folder: Stored) -> bool:
        said = folder.attributes
        if not self._mark or said is None or self._mark not in said:
            return False
        return self._mark.decode() in Attributes.FromString(said).metadata

    def leave(self, group: bytes) -> bool:
        """Pass all that begins like this; False where that is not just what is in one folder."""
        while self._way and self._way[-1][0].startswith(group):
            if self._way.pop()[0] == group:
                return True
        return False


def _steps(children: Children, folder: int, above: bytes, start: bytes) -> Iterator[_Step]:
    """What is in a folder, in the order of keys, from `start` on.

    :param above: the key of the folder itself.
    """
    name, slash, rest = start.partition(_SLASH)
    if slash:
        for inside in _folder(children, folder, name):
            yield _Step(above + name + _SLASH, inside, rest)
        start = name + _BEHIND
    # Folders whose turn comes later than that of their names, the next one last.
    waiting = [
        found
        for length in range(1, min(len(start), MAX_NAME_BYTES + 1))
        if start[length : length + 1] < _SLASH
        for found in _folder(children, folder, start[:length])
    ]
    for node in _rows(children, folder, start):
        while waiting and waiting[-1].name + _SLASH < node.name:
            yield _step(above, waiting.pop())
        if node.is_folder:
            waiting.append(node)
        else:
            yield _Step(above + node.name, node)
    while waiting:
        yield _step(above, waiting.pop())


def _step(above: bytes, node: Stored) -> _Step:
    return _Step(above + node.name + _SLASH, node)


def _folder(children: Children, parent: int, name: bytes) -> list[Stored]:
    """The folder of this name, or none."""
    return [one for one in children(parent, name, 1) if one.name == name and one.is_folder]


def _rows(children: Children, folder: int, start: bytes) -> Iterator[Stored]:
    limit = FIRST_ROWS
    while True:
        rows = children(folder, start, limit)
        yield from rows
        if len(rows) < limit:
            return
        start = rows[-1].name + b"\0"
        limit = min(2 * limit, MOST_ROWS)
