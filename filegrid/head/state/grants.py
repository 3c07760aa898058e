"""Access control: a grant gives one client name a :class:`~filegrid.model.Right` on one folder.

A grant applies to its folder and everything below it. Grants are additive: a caller has the highest
permission granted to its name, or to everybody, on a folder or any ancestor. Grants are keyed by
folder id, so they move with the folder. Operators have full access everywhere.

A grid without grants is open: every client has full access, and no permissions are looked up. Only
an operator can reopen a grid. If the last grant disappears in any other way, a placeholder grant to
`NOBODY` replaces it.

To check a permission:

- For a log command, declare its requirement in :mod:`.required_permissions`. Until then only
  operators may run it.
- For a read request, use the caller's :class:`.AuthorizedView`, which filters its results, or that
  view's ``may``.
- To test only whether any grants exist, use the namespace's ``is_open``.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import NamedTuple

from filegrid.errors import InvalidRequest, NoSuchPath, NotAFolder, NotPermitted
from filegrid.head.state import tickets
from filegrid.head.state.nodes import names_to
from filegrid.head.state.schema import ROOT, TRASH
from filegrid.head.state.tree import MAX_FOLDERS, FolderTree
from filegrid.model import Right, join_path, split_path
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire

EVERYBODY = "*"

NOBODY = "@nobody"
"""A client name that no certificate or key can have. A grant to it keeps access control enabled."""

MAX_WHO_BYTES = 255

MAX_GRANTS = 1000
"""The most grants per name. Listing an ancestor folder scans all of them."""

_ANY = "SELECT EXISTS (SELECT 1 FROM grants)"
_LIST = """SELECT folder, who, level FROM grants WHERE (folder, who) > (?, ?)
    ORDER BY folder, who LIMIT ?"""
_OF_FOLDER = "SELECT who, level FROM grants WHERE folder = ?"
_COUNT = "SELECT count(*) FROM grants"
_COUNT_OTHERS = "SELECT count(*) FROM grants WHERE who = ? AND folder <> ?"
_SET = "INSERT OR REPLACE INTO grants VALUES (?, ?, ?)"
_UNSET = "DELETE FROM grants WHERE folder = ? AND who = ?"

# The path from a node up to the root. A trashed node counts as being in its original folder.
UPWARDS = f"""WITH RECURSIVE way(at) AS (VALUES (?) UNION SELECT
    CASE parent WHEN {TRASH} THEN (SELECT folder FROM thrown_from WHERE node = id) ELSE parent END
    FROM way JOIN nodes ON id = at)"""
_RIGHT = f"""{UPWARDS} SELECT ifnull(max(level), 0) FROM way JOIN grants ON folder = at
    WHERE who IN (?, '{EVERYBODY}')"""

_GRANTED = f"SELECT folder FROM grants WHERE who IN (?1, '{EVERYBODY}')"
_WAYS = f"""WITH RECURSIVE way(at) AS (
        {_GRANTED} UNION SELECT parent FROM way JOIN nodes ON id = at
    ) SELECT id, parent, id IN ({_GRANTED}) FROM way JOIN nodes ON id = at"""


class Grant(NamedTuple):
    """An entry in a listing of grants: one client name's permission on a folder, with the folder's
    path.
    """

    folder: int
    who: str
    right: Right
    names: Sequence[str]

    @property
    def path(self) -> str:
        return join_path(self.names)


def is_open(database: sqlite3.Connection) -> bool:
    """Return whether the grid has no grants, so that every client has full access."""
    return not database.execute(_ANY).fetchone()[0]


def count(database: sqlite3.Connection) -> int:
    found: int = database.execute(_COUNT).fetchone()[0]
    return found


def right_at(database: sqlite3.Connection, asker: journal.Asker, node: int) -> Right:
    """Return the caller's highest permission on a node, which may be in the trash.

    This reads the tables directly, so any buffered changes must have been written.
    """
    if asker.is_operator or is_open(database):
        return Right.MANAGE
    return Right(database.execute(_RIGHT, (node, asker.name)).fetchone()[0])


def list_grants(
    database: sqlite3.Connection, after: tuple[int, str], limit: int
) -> tuple[list[Grant], tuple[int, str] | None]:
    """Return a page of grants, omitting trashed folders, and the next cursor or None."""
    rows = database.execute(_LIST, (*after, limit)).fetchall()
    found = [
        Grant(folder, who, Right(level), names)
        for folder, who, level in rows
        if (names := names_to(database, folder)) is not None
    ]
    return found, (rows[-1][0], rows[-1][1]) if len(rows) == limit else None


def readable_routes(database: sqlite3.Connection, name: str) -> dict[int, dict[int, list[int]]]:
    """Return the routes from the root to the folders that a name may read.

    The result maps each ancestor to its subfolders on such a route, and each of those to the
    granted folders that it leads to.
    """
    rows = database.execute(_WAYS, (name,)).fetchall()
    parents = {node: parent for node, parent, _ in rows}
    granted = {node for node, _, is_granted in rows if is_granted}
    found: dict[int, dict[int, list[int]]] = {}
    for folder in granted:
        way = [folder]
        while (above := parents[way[-1]]) in parents:
            way.append(above)
        if way[-1] == ROOT and granted.isdisjoint(way[1:]):
            for below, at in pairwise(way):
                found.setdefault(at, {}).setdefault(below, []).append(folder)
    return found


def granted_ancestors(database: sqlite3.Connection, name: str) -> frozenset[int]:
    """Return the folders granted to a name and all their ancestors, including trashed ones."""
    return frozenset(node for node, _, _ in database.execute(_WAYS, (name,)))


def keep_closed(database: sqlite3.Connection) -> None:
    """Add a placeholder grant if none remain, since a grid without grants allows all access."""
    if is_open(database):
        database.execute(_SET, (ROOT, NOBODY, Right.READ))


def permission_denied(
    asker: journal.Asker, right: Right, path: str, managers: Iterable[str] = ()
) -> NotPermitted:
    """Return a permission error that does not reveal whether the path exists.

    :param managers: the non-operators who can grant the permission, if the caller may know them.
    """
    granting = ", ".join([*managers, "an operator"])
    return NotPermitted(
        f"permission denied: {asker.name} needs the '{right}' permission",
        path,
        advice=f"ask {granting} to grant it",
    )


class Grants:
    """The state machine's cache of grants, and the handler of the command that sets them."""

    def __init__(self, database: sqlite3.Connection, tree: FolderTree) -> None:
        self._database = database
        self._tree = tree
        # Cached across transactions, because every change reads it. While a change removes folders
        # it keeps its old value, which shows whether grants may have been removed too.
        self.is_open = is_open(database)
        self._granted: dict[int, dict[str, Right]] = {}

    def at(self, asker: journal.Asker, folder: int) -> Right:
        """Return the caller's highest permission in a folder."""
        if asker.is_operator or self.is_open:
            return Right.MANAGE
        names = (asker.name, EVERYBODY)
        way = (self._granted_at(one) for one in self._tree.upwards(folder))
        return max(
            (granted.get(name, Right.NONE) for granted in way for name in names),
            default=Right.NONE,
        )

    def need(self, asker: journal.Asker, right: Right, folder: int, path: str) -> None:
        """Raise NotPermitted unless the caller has a permission in a folder.

        :param path: the path to name in the error.
        """
        has = self.at(asker, folder)
        if has < right:
            raise permission_denied(asker, right, path, self._managers(folder) if has else ())

    def _managers(self, folder: int) -> list[str]:
        way = [self._granted_at(one) for one in self._tree.upwards(folder)]
        return sorted({name for one in way for name in one if one[name] is Right.MANAGE})

    def _granted_at(self, folder: int) -> dict[str, Right]:
        if folder not in self._granted:
            if len(self._granted) >= MAX_FOLDERS:
                self._granted.clear()
            rows = self._database.execute(_OF_FOLDER, (folder,))
            self._granted[folder] = {who: Right(level) for who, level in rows}
        return self._granted[folder]

    # Updates

    def set_grant(self, change: wire.SetGrant, entry: journal.Entry) -> journal.Outcome:
        names = split_path(change.path)
        node, path = self._tree.need(names), join_path(names)
        if not node.is_folder:
            raise NotAFolder("permissions can only be granted on folders", path)
        if change.right not in wire.Right.values():
            raise InvalidRequest("this release does not support that permission", str(change.right))
        asker = entry.command.asked_by
        if change.right == wire.RIGHT_NONE:
            self._unset(node.id, change.who, path)
            if not asker.is_operator:
                self.keep_closed()
            return journal.Outcome(count=1)
        _check_who(change.who)
        others = self._database.execute(_COUNT_OTHERS, (change.who, node.id)).fetchone()[0]
        if others >= MAX_GRANTS:
            raise InvalidRequest(
                f"a name can have at most {MAX_GRANTS} grants",
                change.who,
                advice="use one grant on a common parent folder instead",
            )
        self._database.execute(_SET, (node.id, change.who, change.right))
        self.forget()
        return journal.Outcome(count=1)

    def _unset(self, folder: int, who: str, path: str) -> None:
        if not self._database.execute(_UNSET, (folder, who)).rowcount:
            raise NoSuchPath(
                f"{who} has no grant on this folder",
                path,
                advice="see 'filegrid grant ls'",
            )
        tickets.invalidate_all(self._database)  # clients that still have access get new tickets
        self.forget()

    def keep_closed(self) -> None:
        """Add a placeholder grant if deleting a folder, or a non-operator's revocation, removed the
        last one. A grid without grants would allow all access.
        """
        keep_closed(self._database)
        self.forget()

    def forget(self) -> None:
        """Discard the cached grants."""
        self.is_open = is_open(self._database)
        self._granted.clear()


def _check_who(who: str) -> None:
    if not who or len(who.encode()) > MAX_WHO_BYTES or not who.isprintable():
        raise InvalidRequest(
            f"a grantee's name must be 1 to {MAX_WHO_BYTES} bytes of printable characters",
            repr(who),
        )
