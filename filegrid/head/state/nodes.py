"""Queries on the `nodes` table of files and folders: path lookup, folder listing, and paths by
id.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import Any, NamedTuple

from filegrid.errors import (
    TO_REPLACE,
    AlreadyExists,
    IsAFolder,
    NoSuchPath,
    NotAFolder,
    VersionConflict,
)
from filegrid.head.state.schema import FOLDER, ROOT
from filegrid.model import MAX_PATH_BYTES, join_path
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire

_STEP = "SELECT id, kind FROM nodes WHERE parent = ? AND name = ?"
COLUMNS = """SELECT parent, name, id, kind, mtime_ms, version, content_id,
    size, digest, replication, chunk_bytes, chunk_count, attributes
    FROM nodes LEFT JOIN contents USING (content_id)
    LEFT JOIN attributes ON attributes.node = id """
_CHILD = COLUMNS + "WHERE parent = ? AND name = ?"
WANTED = "WITH wanted(at, called) AS (VALUES (ROWS)) " + COLUMNS.replace(
    "FROM nodes", "FROM wanted CROSS JOIN nodes ON parent = at AND name = called"
)
_CHILDREN = COLUMNS + "WHERE parent = ? AND name > ? ORDER BY name LIMIT ?"
_FROM = COLUMNS + "WHERE parent = ? AND name >= ? ORDER BY name LIMIT ?"
_PARENT = "SELECT parent, name FROM nodes WHERE id = ?"
_TOTALS = "SELECT files, bytes FROM folders WHERE id = ?"

MAX_STEPS = 10
"""The most path components resolved by one nested query; SQLite's parser rejects more than 12.
Deeper paths are rare, and each depth needs its own prepared statement.
"""


LISTING_BYTES = 3 * 1024 * 1024
"""The size limit of the nodes in one listing, so that the response fits in a frame."""

_NODE_BYTES = 512
"""The size of a listed node with the longest name, excluding its folder's path."""


class NodeRow(NamedTuple):
    """A file's or folder's row joined with that of its contents, whose fields are None for a
    folder.

    :ivar attributes: the serialized wire.Attributes, if the node has any.
    """

    parent: int
    name: bytes
    id: int
    kind: int
    mtime_ms: int
    version: int
    content_id: bytes | None
    size: int | None
    digest: bytes | None
    replication: int | None
    chunk_bytes: int | None
    chunk_count: int | None
    attributes: bytes | None = None

    @property
    def is_folder(self) -> bool:
        return self.kind == FOLDER

    def to_wire(self, path: str, node: wire.Node | None = None) -> wire.Node:
        """Convert the row to a wire message.

        :param node: an empty message to fill in, such as a field of another message.
        """
        node = wire.Node() if node is None else node
        node.path, node.mtime_ms, node.version = path, self.mtime_ms, self.version
        if self.is_folder:
            node.kind = wire.NODE_KIND_FOLDER
        else:
            node.kind = wire.NODE_KIND_FILE
            node.content_id, node.digest = self.content_id or b"", self.digest or b""
            node.size, node.replication = self.size or 0, self.replication or 0
            node.chunk_bytes, node.chunk_count = self.chunk_bytes or 0, self.chunk_count or 0
        if self.attributes is not None:
            node.attributes.MergeFromString(self.attributes)
        return node

    def outcome(self, path: str, **more: Any) -> journal.Outcome:
        """Return the result of a log command that created or found this file or folder.

        :param more: other fields of the outcome.
        """
        found = journal.Outcome(**more)
        self.to_wire(path, found.node)
        return found


def child(database: sqlite3.Connection, parent: int, name: bytes) -> NodeRow | None:
    row = database.execute(_CHILD, (parent, name)).fetchone()
    return None if row is None else NodeRow._make(row)


def children(
    database: sqlite3.Connection, parent: int, *, after: bytes = b"", limit: int
) -> list[NodeRow]:
    """Return a folder's nodes with names greater than `after`, in byte order."""
    return [NodeRow._make(row) for row in database.execute(_CHILDREN, (parent, after, limit))]


def children_from(
    database: sqlite3.Connection, parent: int, name: bytes, limit: int
) -> list[NodeRow]:
    """Return a folder's nodes from `name` on, inclusive, in byte order."""
    return [NodeRow._make(row) for row in database.execute(_FROM, (parent, name, limit))]


def follow(step: Callable[[int, bytes], tuple[int, bool] | None], names: Sequence[str]) -> int:
    """Resolve a path to the id of a folder.

    :param step: looks up a name in a folder, and returns its id and whether it is a folder.
    :raises NoSuchPath: for the first missing component.
    :raises NotAFolder: for the first component that is a file.
    """
    at = ROOT
    for depth, name in enumerate(names):
        found = step(at, name.encode())
        if found is None:
            raise NoSuchPath("no such folder", join_path(names[: depth + 1]))
        at, is_folder = found
        if not is_folder:
            raise NotAFolder("this is a file, not a folder", join_path(names[: depth + 1]))
    return at


def find_folder(database: sqlite3.Connection, names: Sequence[str]) -> int:
    """Resolve a path to the id of a folder, or raise NoSuchPath or NotAFolder."""

    def step(parent: int, name: bytes) -> tuple[int, bool] | None:
        found = database.execute(_STEP, (parent, name)).fetchone()
        return None if found is None else (found[0], found[1] == FOLDER)

    return follow(step, names)


def need(database: sqlite3.Connection, names: Sequence[str]) -> NodeRow:
    """Return the node at a path, or raise NoSuchPath or NotAFolder."""
    if not names:
        return existing(child(database, 0, b""), names)
    at = find_folder(database, names[:-1])
    return existing(child(database, at, names[-1].encode()), names)


def find_at_once(database: sqlite3.Connection, names: Sequence[str]) -> NodeRow | None:
    """Look up a path with a single query.

    Return None if the path is missing, too deep or the root; the caller then resolves it step by
    step.
    """
    if not 0 < len(names) <= MAX_STEPS:
        return None
    row = database.execute(_path_query(len(names)), [name.encode() for name in names]).fetchone()
    return None if row is None else NodeRow._make(row)


@lru_cache(maxsize=MAX_STEPS)
def _path_query(steps: int) -> str:
    at = str(ROOT)
    for _ in range(steps - 1):
        at = f"(SELECT id FROM nodes WHERE parent = {at} AND name = ?)"
    return f"{COLUMNS}WHERE parent = {at} AND name = ?"


def existing(found: NodeRow | None, names: Sequence[str]) -> NodeRow:
    """Return `found`, the result of looking up the path `names`, or raise NoSuchPath if it is
    None.
    """
    if found is None:
        raise NoSuchPath("no such file or folder", join_path(names))
    return found


def check_version(found: NodeRow | None, version: int, path: str) -> None:
    """Check that a node still has the version that the client expects (R11).

    :param version: the expected version; 0 skips the check.
    :raises VersionConflict: if the node has another version or no longer exists.
    """
    if version and (found is None or found.version != version):
        raise VersionConflict(
            "the path was changed or removed after it was read",
            path,
            advice="read it again, then retry",
        )


def check_free(old: NodeRow | None, path: str, *, replace: bool, version: int) -> None:
    """Check that a file may be created in place of `old`.

    :param replace: whether an existing file may be replaced.
    :param version: if nonzero, the version that `old` must have; it implies `replace`.
    :raises IsAFolder, AlreadyExists, VersionConflict: if the file may not be created.
    """
    if old is not None and old.is_folder:
        raise IsAFolder("this is a folder", path)
    check_version(old, version, path)
    if old is not None and not version and not replace:
        raise AlreadyExists("the file already exists", path, advice=TO_REPLACE)


def names_to(database: sqlite3.Connection, node: int) -> list[str] | None:
    """Return the path components of a node, or None if it is not below the root."""
    names: list[str] = []
    while node != ROOT:
        row = database.execute(_PARENT, (node,)).fetchone()
        if row is None or row[0] == 0:
            return None
        node, name = row
        names.append(name.decode("utf-8", "replace"))  # names in the trash are not text
    return names[::-1]


def origin_path(path: str) -> str:
    """Return the file path to record in a chunk's header, or "" if the path is too long.

    A path can exceed the length limit when a folder above it is moved.
    """
    return path if len(path.encode()) <= MAX_PATH_BYTES else ""


def totals(database: sqlite3.Connection, folder: int) -> tuple[int, int]:
    """Return the number of files and bytes below a folder."""
    row: tuple[int, int] = database.execute(_TOTALS, (folder,)).fetchone()
    return row


def listing_limit(names: Sequence[str], limit: int) -> int:
    """Reduce `limit` to the number of a folder's nodes that fit in one response."""
    return min(limit, LISTING_BYTES // (len(join_path(names).encode()) + _NODE_BYTES))
