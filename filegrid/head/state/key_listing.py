"""List the folder tree as a flat, sorted list of keys, as an object store does.

A key is the path of a file, or the path of a folder plus a slash if the folder's metadata marks it
as a key. Other folders only contain keys. Keys sort bytewise: `/a-b`, `/a/b`, `/a0`. A folder's
rows sort by name, which puts folder `a` before `a-b`, so the walk defers `a` until no remaining
name sorts before `a/`.

Apart from folders without keys, nothing is read that is not listed. A page costs one descent of the
tree, the returned keys, and up to :data:`MAX_SKIPPED_FOLDERS` folders.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple, TypeAlias

from filegrid.errors import InvalidRequest
from filegrid.head.state.nodes import NodeRow
from filegrid.head.state.schema import ROOT
from filegrid.model import MAX_NAME_BYTES
from filegrid.protocol.wire.head_pb2 import Keys, ListKeys
from filegrid.protocol.wire.values_pb2 import Attributes

Children: TypeAlias = Callable[[int, bytes, int], Sequence[NodeRow]]
"""A function that returns up to a given number of a folder's nodes, starting at a name."""

MIN_BATCH_ROWS = 8
MAX_BATCH_ROWS = 256
"""The bounds on rows read from a folder at once. The batch doubles each time to limit waste."""

_SLASH = b"/"
_BEHIND = b"0"
"""The byte after the slash: the keys in folder `a` range from `a/` to just before `a0`."""


PAGE_BYTES = 3 * 1024 * 1024
"""The size limit of a page, including keys and attributes, so that it fits in a frame."""

_NODE_BYTES = 200
"""The estimated bytes that a listed file takes in a response, excluding its path and attributes."""

MAX_SKIPPED_FOLDERS = 2000
"""The most folders that one page of an S3 listing traverses without listing them. The caller then
requests the next page, which lets the head serve other requests in between.
"""


class ListedKey(NamedTuple):
    """An item of an S3 listing: a key with its file or folder.

    An item without a node is a common prefix, or a folder that was traversed but is not a key.
    """

    key: bytes
    node: NodeRow | None
    is_group: bool = False


class _Step(NamedTuple):
    """A file or subfolder that an S3 listing visits. In a subfolder, the listing begins at `start`,
    a key relative to that subfolder.
    """

    key: bytes
    node: NodeRow
    start: bytes = b""


def list_page(
    children: Children, has_files: Callable[[int], bool], request: ListKeys, max_keys: int
) -> Keys:
    """Return one page of keys and common prefixes.

    :param children: lists the visible nodes of a folder.
    :param has_files: returns whether a folder certainly has visible files, at any depth.
    :param max_keys: the most keys and common prefixes in the page.
    """
    for text in (request.prefix, request.after or "/"):
        if not text.startswith("/"):
            raise InvalidRequest("keys and prefixes must start with a slash", text)
    limit = min(request.limit or max_keys, max_keys)
    page, last, size, passed = Keys(), b"", 0, 0
    texts = (request.prefix, request.after, request.delimiter, request.folders_with)
    for key, node, is_group in list_keys(children, has_files, *(text.encode() for text in texts)):
        is_full = len(page.nodes) + len(page.groups) == limit
        if node is None and not is_group:
            passed += 1
            if (
                passed > MAX_SKIPPED_FOLDERS
            ):  # resume inside this folder, which may be a whole group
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
) -> Iterator[ListedKey]:
    """Yield the keys that start with `prefix` and are greater than `after`.

    :param delimiter: keys that contain it after the prefix are rolled up into a group, their common
        prefix. If `after` names a group, the listing resumes after all of its keys.
    :param mark: the metadata name that marks a folder as a key.
    """

    def group_of(key: bytes) -> bytes:
        """Return the common prefix that a key is rolled up into, or b"" if there is none."""
        at = key.find(delimiter, len(prefix)) if delimiter and key.startswith(prefix) else -1
        return key[: at + len(delimiter)] if at >= 0 else b""

    def is_group(key: bytes, folder: NodeRow) -> bool:
        """Return whether a folder is listed as a common prefix and is known to contain keys."""
        return bool(group_of(key)) and has_files(folder.id)

    following = _behind(after) if after and group_of(after) == after else after + b"\0"
    start: bytes | None = max(prefix, following)
    while start is not None:
        walk, start = _Walk(children, start, mark, is_group), None
        for key, node in walk:
            if not key.startswith(prefix):
                return
            group = group_of(key) if node is not None else b""
            yield ListedKey(group, None, True) if group else ListedKey(key, node)
            if group and not walk.leave(group):
                start = _behind(group)
                break


def _behind(group: bytes) -> bytes:
    """Return the lowest key that is greater than all keys starting with `group`."""
    return group[:-1] + bytes([group[-1] + 1])  # UTF-8 never contains 0xFF


class _Walk:
    """A preorder traversal of the folder tree for an S3 listing, from the key `start` on.

    It yields (key, node), or (key, None) for a folder that is not itself an S3 key.

    :param mark: the metadata name that marks a folder as a key.
    :param is_group: returns whether a folder is listed as a common prefix. Such a folder is also
        yielded with its node.
    """

    def __init__(
        self,
        children: Children,
        start: bytes,
        mark: bytes,
        is_group: Callable[[bytes, NodeRow], bool],
    ) -> None:
        self._children = children
        self._mark = mark
        self._is_group = is_group
        self._stack = [(_SLASH, _steps(children, ROOT, _SLASH, start.removeprefix(_SLASH)))]

    def __iter__(self) -> Iterator[tuple[bytes, NodeRow | None]]:
        while self._stack:
            step = next(self._stack[-1][1], None)
            if step is None:
                self._stack.pop()
                continue
            key, node, start = step
            if node.is_folder:
                self._stack.append((key, _steps(self._children, node.id, key, start)))
                if start:
                    continue
            is_listed = not node.is_folder or self._is_key(node) or self._is_group(key, node)
            yield key, node if is_listed else None

    def _is_key(self, folder: NodeRow) -> bool:
        attributes = folder.attributes
        if not self._mark or attributes is None or self._mark not in attributes:
            return False
        return self._mark.decode() in Attributes.FromString(attributes).metadata

    def leave(self, group: bytes) -> bool:
        """Skip all keys with this prefix. Return False if the prefix is not exactly a folder's
        path.
        """
        while self._stack and self._stack[-1][0].startswith(group):
            if self._stack.pop()[0] == group:
                return True
        return False


def _steps(children: Children, folder: int, above: bytes, start: bytes) -> Iterator[_Step]:
    """Yield the entries of a folder in key order, from `start` on.

    :param above: the key of the folder itself.
    """
    name, slash, rest = start.partition(_SLASH)
    if slash:
        for inside in _folder(children, folder, name):
            yield _Step(above + name + _SLASH, inside, rest)
        start = name + _BEHIND
    # A stack of folders whose keys sort later than their names.
    deferred = [
        found
        for length in range(1, min(len(start), MAX_NAME_BYTES + 1))
        if start[length : length + 1] < _SLASH
        for found in _folder(children, folder, start[:length])
    ]
    for node in _rows(children, folder, start):
        while deferred and deferred[-1].name + _SLASH < node.name:
            yield _step(above, deferred.pop())
        if node.is_folder:
            deferred.append(node)
        else:
            yield _Step(above + node.name, node)
    while deferred:
        yield _step(above, deferred.pop())


def _step(above: bytes, node: NodeRow) -> _Step:
    return _Step(above + node.name + _SLASH, node)


def _folder(children: Children, parent: int, name: bytes) -> list[NodeRow]:
    """Return a list that holds the subfolder with this name, or an empty list if there is none."""
    return [one for one in children(parent, name, 1) if one.name == name and one.is_folder]


def _rows(children: Children, folder: int, start: bytes) -> Iterator[NodeRow]:
    limit = MIN_BATCH_ROWS
    while True:
        rows = children(folder, start, limit)
        yield from rows
        if len(rows) < limit:
            return
        start = rows[-1].name + b"\0"
        limit = min(2 * limit, MAX_BATCH_ROWS)
