"""S3 access keys. Their secrets are in a separate table, which backups omit."""

from __future__ import annotations

import re
import sqlite3
from typing import NamedTuple

from filegrid.errors import AlreadyExists, InvalidRequest, NoSuchPath
from filegrid.head.state import shares, tickets
from filegrid.head.state.revocations import NAME
from filegrid.protocol.wire import access_pb2 as wire
from filegrid.protocol.wire import journal_pb2 as journal

MAX_KEYS = 10_000
"""The limit on access keys, all of which are listed in a single response."""

HOUR_MS = 3_600_000

_ACCESS_KEY = re.compile(r"[A-Z0-9]{16,64}")
_SECRET_KEY = re.compile(r"[!-~]{32,128}")

_LIST = """SELECT name, access_keys.access_key, made_ms, used_ms, secret_key IS NOT NULL
    FROM access_keys LEFT JOIN secrets USING (access_key) ORDER BY name"""
_FIND = "SELECT name, used_ms FROM access_keys WHERE access_key = ?"
_SECRET = "SELECT secret_key FROM secrets WHERE access_key = ?"
_NAMED = "SELECT access_key FROM access_keys WHERE name = ?"
_COUNT = "SELECT count(*) FROM access_keys"
_ADD = "INSERT INTO access_keys VALUES (?, ?, ?, 0)"
_ADD_SECRET = "INSERT INTO secrets VALUES (?, ?)"
_DROP = "DELETE FROM access_keys WHERE name = ?"
_DROP_SECRET = "DELETE FROM secrets WHERE access_key = ?"
_USED = "UPDATE access_keys SET used_ms = ?1 WHERE access_key = ?2 AND used_ms < ?1"


class FoundKey(NamedTuple):
    """The owner of an access key, and the last hour in which the log recorded its use."""

    name: str
    used_ms: int


def find(database: sqlite3.Connection, access_key: str) -> FoundKey | None:
    row = database.execute(_FIND, (access_key,)).fetchone()
    return FoundKey(*row) if row else None


def secret_of(database: sqlite3.Connection, access_key: str) -> str | None:
    """Return an S3 access key's secret, or None if the key is unknown or was restored from a
    backup, which omits secrets.
    """
    row = database.execute(_SECRET, (access_key,)).fetchone()
    return row[0] if row else None


def listing(database: sqlite3.Connection) -> list[wire.AccessKey]:
    """Return all access keys sorted by name, without their secrets."""
    return [
        wire.AccessKey(
            name=name, access_key=access_key, made_ms=made_ms, used_ms=used_ms, has_secret=known
        )
        for name, access_key, made_ms, used_ms, known in database.execute(_LIST)
    ]


class AccessKeys:
    """The log commands that add and remove access keys and record their use."""

    def __init__(self, database: sqlite3.Connection) -> None:
        self._database = database

    def add_key(self, change: wire.AddKey, entry: journal.Entry) -> journal.Outcome:
        name, before = change.name, self._named(change.name)
        if not NAME.fullmatch(name):
            raise InvalidRequest(
                "a key name must be 1 to 64 letters, digits, '.', '_' or '-'", repr(name[:64])
            )
        if not (
            _ACCESS_KEY.fullmatch(change.access_key) and _SECRET_KEY.fullmatch(change.secret_key)
        ):
            raise InvalidRequest("the access key or its secret is malformed", name)
        if change.renew and before is None:
            raise _no_such_key(name)
        if before is not None and not change.renew:
            raise AlreadyExists(
                "this name already has an access key",
                name,
                advice=f"renew it with: filegrid key renew {name}",
            )
        if find(self._database, change.access_key) is not None:
            raise AlreadyExists(
                "this access key is already in use", name, advice="generate another key"
            )
        if before is None and self._database.execute(_COUNT).fetchone()[0] >= MAX_KEYS:
            raise InvalidRequest(f"a grid can have at most {MAX_KEYS} access keys", name)
        if before is not None:
            self._drop(name, before)
        self._database.execute(_ADD, (name, change.access_key, entry.command.wall_ms))
        self._database.execute(_ADD_SECRET, (change.access_key, change.secret_key))
        return journal.Outcome(count=1)

    def remove_key(self, change: wire.RemoveKey, entry: journal.Entry) -> journal.Outcome:
        access_key = self._named(change.name)
        if access_key is None:
            raise _no_such_key(change.name)
        self._drop(change.name, access_key)
        shares.revoke(self._database, change.name)
        return journal.Outcome(count=1)

    def note_keys(self, change: wire.NoteKeys, entry: journal.Entry) -> journal.Outcome:
        hour_ms = hour_of(entry.command.wall_ms)
        count = sum(
            self._database.execute(_USED, (hour_ms, access_key)).rowcount
            for access_key in change.access_keys
        )
        return journal.Outcome(count=count)

    def _named(self, name: str) -> str | None:
        row = self._database.execute(_NAMED, (name,)).fetchone()
        return row[0] if row else None

    def _drop(self, name: str, access_key: str) -> None:
        self._database.execute(_DROP, (name,))
        self._database.execute(_DROP_SECRET, (access_key,))
        tickets.invalidate_all(self._database)  # stop gateway reads in progress for this key


def hour_of(wall_ms: int) -> int:
    """Round a time in milliseconds down to the hour."""
    return wall_ms - wall_ms % HOUR_MS


def _no_such_key(name: str) -> NoSuchPath:
    return NoSuchPath("this name has no access key", name, advice="see 'filegrid key ls'")
