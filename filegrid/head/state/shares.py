"""Share links, which give access to people without an account.

A link refers to a folder and everything below it, or to a name in a folder. It therefore serves the
latest version of a file, and it follows renames and moves. A link never allows more than its
creator is currently permitted to do.

The holder of a link is identified by a name that starts with `HOLDER`. Only the token's hash is
stored, so reading the log or a backup gives no access.
"""

from __future__ import annotations

import sqlite3
from hashlib import sha256
from typing import NamedTuple

from filegrid.errors import AlreadyExists, InvalidRequest, NoSuchPath, NotAFolder, NotPermitted
from filegrid.head.state import grants, symlinks, tickets
from filegrid.head.state.nodes import NodeRow, names_to
from filegrid.head.state.schema import FOLDER, RegisterFile
from filegrid.head.state.tree import FolderTree
from filegrid.model import Right, join_path, split_path
from filegrid.protocol.wire import access_pb2 as wire
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as values

HOLDER = "@share-"
"""The prefix of the names of link holders, which no certificate or access key can have."""

ID_BYTES = 5
"""The number of bytes of the token's hash that form a link's public id."""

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
    """A share link.

    :ivar folder: the shared folder, or the folder that contains the shared file `name`.
    :ivar ends_ms: the expiry, in log time.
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
        """The client name under which the users of this share link are authorized and audited."""
        return HOLDER + self.id


def find(database: sqlite3.Connection, share: str) -> Share | None:
    row = database.execute(_FIND, (share,)).fetchone()
    return None if row is None else Share(*row)


def opened_by(database: sqlite3.Connection, token: str, log_time_ms: int) -> Share:
    """Return the share link with this token.

    :raises NotPermitted: if the link is unknown, revoked or expired.
    """
    token_hash = sha256(token.encode()).digest()
    share = find(database, _id_of(token_hash))
    if share is None or share.token_hash != token_hash or share.ends_ms <= log_time_ms:
        raise _ended()
    return share


def held_by(database: sqlite3.Connection, asker: journal.Asker) -> Share | None:
    """Return the share link that a caller is using, or None for an ordinary client.

    :raises NotPermitted: if the link no longer exists.
    """
    if not asker.name.startswith(HOLDER):
        return None
    share = find(database, asker.name.removeprefix(HOLDER))
    if share is None:
        raise _ended()
    return share


def right_at(database: sqlite3.Connection, share: Share, node: int) -> Right:
    """Return a link's permission on a node, or NONE if the link's creator lacks that permission.

    This reads the tables directly, so any buffered changes must have been written.
    """
    if not _is_for(database, share, node):
        return Right.NONE
    may = grants.right_at(database, share.maker, node) >= share.right
    return share.right if may else Right.NONE


def _is_for(database: sqlite3.Connection, share: Share, node: int) -> bool:
    if not share.name:
        return database.execute(_IS_BELOW, (node, share.folder)).fetchone() is not None
    if database.execute(_IS_CALLED, (node, share.folder, share.name)).fetchone() is not None:
        return True
    # A download in progress can finish its version even if the file has been replaced.
    was_there = database.execute(_WAS_CALLED, (node, path_of(database, share)))
    return was_there.fetchone() is not None


def path_of(database: sqlite3.Connection, share: Share) -> str:
    """Return a link's current path, or "" while its folder is in the trash."""
    names = names_to(database, share.folder)
    if names is None:
        return ""
    return join_path([*names, share.name.decode()] if share.name else names)


def listing(database: sqlite3.Connection, after: str, limit: int, log_time_ms: int) -> list[Share]:
    """Return a page of unexpired share links, sorted by id."""
    return [Share(*row) for row in database.execute(_LIST, (after, log_time_ms, limit))]


def is_seen_by(database: sqlite3.Connection, share: Share, asker: journal.Asker) -> bool:
    """Return whether a caller may see and revoke a link, as its creator or a folder manager."""
    return share.made_by == asker.name or (
        grants.right_at(database, asker, share.folder) is Right.MANAGE
    )


def revoke(database: sqlite3.Connection, name: str) -> None:
    """Delete the share links created by a client whose certificate or access key was revoked."""
    database.execute(_REVOKE, (name,))


def no_such_share(share: str) -> NoSuchPath:
    return NoSuchPath("no such share link", share, advice="see 'filegrid share ls'")


def _ended() -> NotPermitted:
    return NotPermitted(
        "this share link has expired or was revoked", advice="ask the sender for a new link"
    )


def _id_of(token_hash: bytes) -> str:
    return token_hash[:ID_BYTES].hex()


class Shares:
    """The handlers of the log commands that create and revoke share links."""

    def __init__(
        self, database: sqlite3.Connection, registers: RegisterFile, tree: FolderTree
    ) -> None:
        self._database = database
        self._registers = registers
        self._tree = tree

    def add_share(self, change: wire.AddShare, entry: journal.Entry) -> journal.Outcome:
        names = split_path(change.path)
        node, path = self._tree.need(names), join_path(names)
        if change.right not in _RIGHTS or len(change.token_hash) != sha256().digest_size:
            raise InvalidRequest("this release does not support that kind of share link", path)
        if change.right == values.RIGHT_ADD and not node.is_folder:
            raise NotAFolder("an upload link requires a folder, but this is a file", path)
        if target := symlinks.target(node):
            raise InvalidRequest(
                "cannot share a symbolic link", path, advice=f"share its target {target} instead"
            )
        if not 0 < change.lasts_ms <= MAX_DAYS * 24 * 3600 * 1000:
            raise InvalidRequest(
                f"a share link's lifetime must be positive and at most {MAX_DAYS} days", path
            )
        now_ms = self._registers.now.log_time_ms
        self._database.execute(_FORGET, (now_ms,))
        if self._database.execute(_COUNT).fetchone()[0] >= MAX_SHARES:
            raise InvalidRequest(f"a grid can have at most {MAX_SHARES} share links", path)
        share = _id_of(change.token_hash)
        if find(self._database, share) is not None:
            raise AlreadyExists(
                "a share link with this id already exists", share, advice="try again"
            )
        place = (node.id, b"") if node.is_folder else (node.parent, node.name)
        asker, wall_ms = entry.command.asked_by, entry.command.wall_ms
        who = (asker.name, asker.is_operator, wall_ms, now_ms + change.lasts_ms)
        self._database.execute(_ADD, (share, change.token_hash, *place, change.right, *who))
        return journal.Outcome(count=1)

    def remove_share(self, change: wire.RemoveShare, entry: journal.Entry) -> journal.Outcome:
        if not self._database.execute(_REMOVE, (change.share,)).rowcount:
            raise no_such_share(change.share)
        tickets.invalidate_all(self._database)  # stop reads through this link; others renew
        return journal.Outcome(count=1)

    def moved(self, file: NodeRow, parent: int, name: bytes) -> None:
        """Update the share links of a file that was renamed or moved."""
        self._database.execute(_MOVE, (parent, name, file.parent, file.name))
