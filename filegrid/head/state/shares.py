"""Links for people without an account, as the log has them.

A link opens a folder with all below it, or what has a name in a folder: so it gives the latest
version of a file, however that is replaced, and it follows where something is renamed or moved. It
opens no more than who made it may do there himself, at any time.

Whoever has a link is known by a name that begins with `HOLDER`. The log has a hash of the token
alone: nobody who reads it, or a backup, can open anything.
"""

from __future__ import annotations

import sqlite3
from hashlib import sha256
from typing import NamedTuple

from filegrid.errors import AlreadyExists, InvalidRequest, NoSuchPath, NotAFolder, NotPermitted
from filegrid.head.state import grants, symlinks, tickets
from filegrid.head.state.nodes import Stored, names_to
from filegrid.head.state.schema import FOLDER, RegisterFile
from filegrid.head.state.tree import Tree
from filegrid.model import Right, join_path, split_path
from filegrid.protocol.wire import access_pb2 as wire
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as values

HOLDER = "@share-"
"""No certificate and no key has such a name."""

ID_BYTES = 5
"""Of the hash, by which people name a link."""

MAX_SHARES = 10_000

MAX_DAYS = 3650

_RIGHTS = (values.RIGHT_READ, values.RIGHT_ADD)

_COLUMNS = "SELECT id, token_hash, folder, name, level, made_by, by_operator, made_ms, ends_ms"
_FIND = f"{_COLUMNS} FROM shares WHERE id = ?"
_LIST = f"{_COLUMNS} FROM shares WHERE id > ? AND ends_ms > ? ORDER BY id LIMIT ?"
_COUNT = "SELECT count(*) FROM shares"
_ADD = "INSERT INTO shares VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)"
_REMOVE = "DELETE FROM shares WHERE id = ?"
_FORGET = "DELETE FROM shares WHERE ends_ms <= ?"
_REVOKE = "DELETE FROM shares WHERE made_by = ?"
_MOVE = "UPDATE shares SET folder = ?, name = ? WHERE folder = ? AND name = ?"

_IS_BELOW = f"{grants.UPWARDS} SELECT 1 FROM way WHERE at = ?"
_IS_CALLED = f"SELECT 1 FROM nodes WHERE id = ? AND parent = ? AND name = ? AND kind <> {FOLDER}"
_WAS_CALLED = "SELECT 1 FROM trash WHERE node = ? AND path = ?"


class Share(NamedTuple):
    """A link.

    :ivar folder: the node that is shared, or in which the file `name` is.
    :ivar ends_ms: in log time.
    """

    id: str
    token_hash: bytes
    folder: int
    name: bytes
    level: int
    made_by: str
    by_operator: int
    made_ms: int
    ends_ms: int

    @property
    def right(self) -> Right:
        return Right(self.level)

    @property
    def maker(self) -> journal.Asker:
        return journal.Asker(name=self.made_by, is_operator=bool(self.by_operator))

    @property
    def holder(self) -> str:
        """By which name whoever has the link is known."""
        return HOLDER + self.id


def find(database: sqlite3.Connection, share: str) -> Share | None:
    row = database.execute(_FIND, (share,)).fetchone()
    return None if row is None else Share(*row)


def opened_by(database: sqlite3.Connection, token: str, log_time_ms: int) -> Share:
    """The link that has this token.

    :raises NotPermitted: where there is none, or not any more.
    """
    token_hash = sha256(token.encode()).digest()
    share = find(database, _id_of(token_hash))
    if share is None or share.token_hash != token_hash or share.ends_ms <= log_time_ms:
        raise _ended()
    return share


def held_by(database: sqlite3.Connection, asker: journal.Asker) -> Share | None:
    """The link by which somebody asks; None where he has a name of his own.

    :raises NotPermitted: where the link is gone.
    """
    if not asker.name.startswith(HOLDER):
        return None
    share = find(database, asker.name.removeprefix(HOLDER))
    if share is None:
        raise _ended()
    return share


def right_at(database: sqlite3.Connection, share: Share, node: int) -> Right:
    """What a link lets its holders do with a node: all that it is for, or nothing, where its maker
    may do less. As :func:`filegrid.head.state.grants.right_at`, for those who only read."""
    if not _is_for(database, share, node):
        return Right.NONE
    may = grants.right_at(database, share.maker, node) >= share.right
    return share.right if may else Right.NONE


def _is_for(database: sqlite3.Connection, share: Share, node: int) -> bool:
    if not share.name:
        return database.execute(_IS_BELOW, (node, share.folder)).fetchone() is not None
    if database.execute(_IS_CALLED, (node, share.folder, share.name)).fetchone() is not None:
        return True
    # Who has begun to read a file reads that version to its end, also where another has come.
    was_there = database.execute(_WAS_CALLED, (node, path_of(database, share)))
    return was_there.fetchone() is not None


def path_of(database: sqlite3.Connection, share: Share) -> str:
    """Where it leads now; empty while that is in the trash."""
    names = names_to(database, share.folder)
    if names is None:
        return ""
    return join_path([*names, share.name.decode()] if share.name else names)


def listing(database: sqlite3.Connection, after: str, limit: int, log_time_ms: int) -> list[Share]:
    """The next that have not ended, in the order of the ids."""
    return [Share(*row) for row in database.execute(_LIST, (after, log_time_ms, limit))]


def is_seen_by(database: sqlite3.Connection, share: Share, asker: journal.Asker) -> bool:
    """Whether somebody may know of a link, and end it: he made it, or may make such ones."""
    return share.made_by == asker.name or (
        grants.right_at(database, asker, share.folder) is Right.MANAGE
    )


def revoke(database: sqlite3.Connection, name: str) -> None:
    """Whose certificate or key opens nothing any more has no links, either."""
    database.execute(_REVOKE, (name,))


def no_such_share(share: str) -> NoSuchPath:
    return NoSuchPath("there is no such link", share, advice="see 'filegrid share ls'")


def _ended() -> NotPermitted:
    return NotPermitted("this link has ended", advice="ask whoever gave it to you for another")


def _id_of(token_hash: bytes) -> str:
    return token_hash[:ID_BYTES].hex()


class Shares:
    """The commands; :mod:`filegrid.head.state.commands` says what holds for them all."""

    def __init__(self, database: sqlite3.Connection, registers: RegisterFile, tree: Tree) -> None:
        self._database = database
        self._registers = registers
        self._tree = tree

    def add_share(self, change: wire.AddShare, entry: journal.Entry) -> journal.Outcome:
        names = split_path(change.path)
        node, path = self._tree.need(names), join_path(names)
        if change.right not in _RIGHTS or len(change.token_hash) != sha256().digest_size:
            raise InvalidRequest("a link of a kind that this release does not know", path)
        if change.right == values.RIGHT_ADD and not node.is_folder:
            raise NotAFolder("files are added to a folder, and this is a file", path)
        if target := symlinks.target(node):
            raise InvalidRequest("this is a symbolic link", path, advice=f"share {target} itself")
        if not 0 < change.lasts_ms <= MAX_DAYS * 24 * 3600 * 1000:
            raise InvalidRequest(f"a link lasts up to {MAX_DAYS} days", path)
        now_ms = self._registers.now.log_time_ms
        self._database.execute(_FORGET, (now_ms,))
        if self._database.execute(_COUNT).fetchone()[0] >= MAX_SHARES:
            raise InvalidRequest(f"a grid has at most {MAX_SHARES} links", path)
        share = _id_of(change.token_hash)
        if find(self._database, share) is not None:
            raise AlreadyExists("there is a link with this id", share, advice="try again")
        place = (node.id, b"") if node.is_folder else (node.parent, node.name)
        asker, wall_ms = entry.command.asked_by, entry.command.wall_ms
        who = (asker.name, asker.is_operator, wall_ms, now_ms + change.lasts_ms)
        self._database.execute(_ADD, (share, change.token_hash, *place, change.right, *who))
        return journal.Outcome(count=1)

    def remove_share(self, change: wire.RemoveShare, entry: journal.Entry) -> journal.Outcome:
        if not self._database.execute(_REMOVE, (change.share,)).rowcount:
            raise no_such_share(change.share)
        tickets.end_all(self._database)  # who reads by this link stops soon; others get new ones
        return journal.Outcome(count=1)

    def moved(self, file: Stored, parent: int, name: bytes) -> None:
        """A file has another name; links to it follow."""
        self._database.execute(_MOVE, (parent, name, file.parent, file.name))
