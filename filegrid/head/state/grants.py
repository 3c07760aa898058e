"""Who may do what: grants, each of one :class:`~filegrid.model.Right` to one name at one folder.

A grant holds for its folder and all below it, and grants only add up: what somebody may do is the
most that was granted to his name, or to everybody, at a folder or above it. Grants hang on the
folder's id, and move with it. Operators may do everything everywhere.

A grid without grants is open: everybody may do everything, and nothing is looked up. Nobody but an
operator opens a grid: where the last grant goes in another way, one to `NOBODY` takes its place.

To ask whether somebody may do something:

- where commands of the log are applied, say in :mod:`filegrid.head.state.required_permissions` what
  yours needs; it is refused to all but operators until then;
- where a head answers a request, use the caller's
  :class:`filegrid.head.state.authorized_view.Sight`, which shows no more than he may see, or its
  ``may``;
- to know only whether there are any grants, ask :attr:`filegrid.head.state.view.View.is_open`.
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
from filegrid.head.state.tree import MAX_FOLDERS, Tree
from filegrid.model import Right, join_path, split_path
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire

EVERYBODY = "*"

NOBODY = "@nobody"
"""No certificate and no key has this name: a grant to it only keeps the grid from being open."""

MAX_WHO_BYTES = 255

MAX_GRANTS = 1000
"""To one name: all are looked at when it lists a folder that leads to them."""

_ANY = "SELECT EXISTS (SELECT 1 FROM grants)"
_LIST = """SELECT folder, who, level FROM grants WHERE (folder, who) > (?, ?)
    ORDER BY folder, who LIMIT ?"""
_OF_FOLDER = "SELECT who, level FROM grants WHERE folder = ?"
_COUNT = "SELECT count(*) FROM grants"
_COUNT_OTHERS = "SELECT count(*) FROM grants WHERE who = ? AND folder <> ?"
_SET = "INSERT OR REPLACE INTO grants VALUES (?, ?, ?)"
_UNSET = "DELETE FROM grants WHERE folder = ? AND who = ?"

# From a node up to the root. What is in the trash is where it was thrown from.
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
    """As it is listed."""

    folder: int
    who: str
    right: Right
    names: Sequence[str]

    @property
    def path(self) -> str:
        return join_path(self.names)


def is_open(database: sqlite3.Connection) -> bool:
    """Whether nothing is granted, and so everybody may do everything."""
    return not database.execute(_ANY).fetchone()[0]


def count(database: sqlite3.Connection) -> int:
    found: int = database.execute(_COUNT).fetchone()[0]
    return found


def right_at(database: sqlite3.Connection, asker: journal.Asker, node: int) -> Right:
    """The most that somebody may do with a node, in the trash or not; for those who only read, or
    have written everything."""
    if asker.is_operator or is_open(database):
        return Right.MANAGE
    return Right(database.execute(_RIGHT, (node, asker.name)).fetchone()[0])


def list_grants(
    database: sqlite3.Connection, after: tuple[int, str], limit: int
) -> tuple[list[Grant], tuple[int, str] | None]:
    """The next, but for those of folders in the trash; and after which one others may follow, or
    None."""
    rows = database.execute(_LIST, (*after, limit)).fetchall()
    found = [
        Grant(folder, who, Right(level), names)
        for folder, who, level in rows
        if (names := names_to(database, folder)) is not None
    ]
    return found, (rows[-1][0], rows[-1][1]) if len(rows) == limit else None


def ways(database: sqlite3.Connection, name: str) -> dict[int, dict[int, list[int]]]:
    """The folders above those that a name may read, each with the folders in it that lead there;
    and where they lead."""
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


def leading(database: sqlite3.Connection, name: str) -> frozenset[int]:
    """All folders in which, or below which, something is granted to a name; in the trash, too."""
    return frozenset(node for node, _, _ in database.execute(_WAYS, (name,)))


def keep_closed(database: sqlite3.Connection) -> None:
    """Grants have gone, and no operator has said so: the grid does not open by that."""
    if is_open(database):
        database.execute(_SET, (ROOT, NOBODY, Right.READ))


def refusal(
    asker: journal.Asker, right: Right, path: str, managers: Iterable[str] = ()
) -> NotPermitted:
    """It is the same whether the path exists or not.

    :param managers: who else than operators can grant it, as far as the asker may know.
    """
    granting = ", ".join([*managers, "an operator"])
    return NotPermitted(
        f"{asker.name} needs the right '{right}' here", path, advice=f"ask {granting} to grant it"
    )


class Rights:
    """Grants for those who change the tree; :meth:`set_grant` is a command of the log."""

    def __init__(self, database: sqlite3.Connection, tree: Tree) -> None:
        self._database = database
        self._tree = tree
        # Asked with every change, and so kept over transactions. While a change takes folders away
        # this is as it was before: with that goes the question whether grants have gone, too.
        self.is_open = is_open(database)
        self._granted: dict[int, dict[str, Right]] = {}

    def at(self, asker: journal.Asker, folder: int) -> Right:
        """The most that somebody may do in a folder."""
        if asker.is_operator or self.is_open:
            return Right.MANAGE
        names = (asker.name, EVERYBODY)
        way = (self._granted_at(one) for one in self._tree.upwards(folder))
        return max(
            (granted.get(name, Right.NONE) for granted in way for name in names),
            default=Right.NONE,
        )

    def need(self, asker: journal.Asker, right: Right, folder: int, path: str) -> None:
        """:raises NotPermitted: where somebody may not do this in a folder.

        :param path: what the error is about.
        """
        has = self.at(asker, folder)
        if has < right:
            raise refusal(asker, right, path, self._managers(folder) if has else ())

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

    # Changing

    def set_grant(self, change: wire.SetGrant, entry: journal.Entry) -> journal.Outcome:
        names = split_path(change.path)
        node, path = self._tree.need(names), join_path(names)
        if not node.is_folder:
            raise NotAFolder("rights are granted for folders", path)
        if change.right not in wire.Right.values():
            raise InvalidRequest("a right that this release does not know", str(change.right))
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
                f"one name has at most {MAX_GRANTS} grants",
                change.who,
                advice="grant it something at a folder above",
            )
        self._database.execute(_SET, (node.id, change.who, change.right))
        self.forget()
        return journal.Outcome(count=1)

    def _unset(self, folder: int, who: str, path: str) -> None:
        if not self._database.execute(_UNSET, (folder, who)).rowcount:
            raise NoSuchPath(
                f"nothing is granted to {who} at this folder",
                path,
                advice="see 'filegrid grant ls'",
            )
        tickets.end_all(self._database)  # others get new ones
        self.forget()

    def keep_closed(self) -> None:
        """Some may have gone with their folders, or by somebody who is no operator."""
        keep_closed(self._database)
        self.forget()

    def forget(self) -> None:
        """Look anew at what may not be so any more."""
        self.is_open = is_open(self._database)
        self._granted.clear()


def _check_who(who: str) -> None:
    if not who or len(who.encode()) > MAX_WHO_BYTES or not who.isprintable():
        raise InvalidRequest(
            f"a name has 1 to {MAX_WHO_BYTES} bytes, all of them printable", repr(who)
        )
