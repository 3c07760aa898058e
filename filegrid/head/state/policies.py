"""Folder policies: replica count, spread over racks or hosts, trash retention and quotas.

A folder inherits each unset value from its nearest ancestor that sets it, or else from the grid's
settings. A quota counts everything below its folder except the trash. Nested quotas all apply.

A replication change reaches existing files in the background. The table ``policy_work`` queues the
folders to scan, each with the last name scanned. A file whose writer set its replication explicitly
keeps that value.
"""

from __future__ import annotations

import sqlite3
from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, replace
from shlex import quote
from typing import NamedTuple

from filegrid.errors import NoSpace
from filegrid.head.state.contents import Contents
from filegrid.head.state.nodes import NodeRow, children, names_to, totals
from filegrid.head.state.schema import FOLDER, ROOT, TRASH
from filegrid.head.state.tree import MAX_FOLDERS, FolderTree
from filegrid.model import join_path
from filegrid.protocol.wire import values_pb2 as wire

POLICY_NAMES = ("replication", "spread", "trash_seconds", "quota_bytes", "quota_files")
"""The policy settings, which are columns of the table and fields of wire.SetPolicy."""

_ANY = "SELECT EXISTS (SELECT 1 FROM policies) OR EXISTS (SELECT 1 FROM policy_work)"
_VALUES = "replication, spread, trash_seconds, quota_bytes, quota_files"
_STEP = f"""SELECT parent, {_VALUES} FROM nodes LEFT JOIN policies ON folder = id
    WHERE id = ?"""
_OF = f"SELECT {_VALUES} FROM policies WHERE folder = ?"
_SET = f"INSERT OR REPLACE INTO policies (folder, {_VALUES}) VALUES (?, ?, ?, ?, ?, ?)"
_UNSET = "DELETE FROM policies WHERE folder = ?"
_LIST = f"SELECT folder, {_VALUES} FROM policies WHERE folder > ? ORDER BY folder LIMIT ?"
_BELOW = "SELECT id, kind FROM nodes WHERE parent = ? AND name = ?"

_ADD_WORK = "INSERT OR REPLACE INTO policy_work VALUES (?, x'')"
_FIRST_WORK = "SELECT folder, after FROM policy_work ORDER BY folder LIMIT 1"
_MOVE_WORK = "UPDATE policy_work SET after = ? WHERE folder = ?"
_DROP_WORK = "DELETE FROM policy_work WHERE folder = ?"
_COUNT_WORK = "SELECT count(*) FROM policy_work"


@dataclass(frozen=True, slots=True, kw_only=True)
class Policy:
    """A folder's own or effective policy. None means that a value is not set."""

    replication: int | None = None
    spread: int | None = None  # wire.Spread
    trash_seconds: int | None = None
    quota_bytes: int | None = None
    quota_files: int | None = None

    @property
    def is_empty(self) -> bool:
        return self == _NOTHING


_NOTHING = Policy()


class UsageDelta(NamedTuple):
    """A change in the usage below a folder; negative numbers release quota."""

    folder: int
    files: int
    bytes: int


class ListedPolicy(NamedTuple):
    """A folder that has a policy, with its usage."""

    folder: int
    path: str
    policy: Policy
    files: int
    bytes: int


def effective(database: sqlite3.Connection, folder: int) -> Policy:
    """Return a folder's effective policy, with the quotas of the nearest folder that has any."""
    return _merge(_upwards(database, folder))


def _merge(way: Iterable[tuple[int, Policy | None]]) -> Policy:
    found = _NOTHING
    for _, policy in way:
        if policy is not None:
            found = Policy(
                replication=_first(found.replication, policy.replication),
                spread=_first(found.spread, policy.spread),
                trash_seconds=_first(found.trash_seconds, policy.trash_seconds),
                quota_bytes=_first(found.quota_bytes, policy.quota_bytes),
                quota_files=_first(found.quota_files, policy.quota_files),
            )
    return found


def nearest_folder(database: sqlite3.Connection, names: Iterable[str]) -> int:
    """Return the deepest existing folder along a path."""
    at = ROOT
    for name in names:
        row = database.execute(_BELOW, (at, name.encode())).fetchone()
        if row is None or row[1] != FOLDER:
            break
        at = row[0]
    return at


def list_policies(database: sqlite3.Connection, after: int, limit: int) -> list[ListedPolicy]:
    """Return a page of the folders with policies, by id. Trashed folders have an empty path."""
    found = []
    for folder, *values in database.execute(_LIST, (after, limit)).fetchall():
        names = names_to(database, folder)
        path = join_path(names) if names is not None else ""
        files, size = totals(database, folder)
        found.append(ListedPolicy(folder, path, _policy(values), files, size))
    return found


def work_left(database: sqlite3.Connection) -> int:
    """Return the number of folders whose files may not have their policy's replica count yet."""
    count: int = database.execute(_COUNT_WORK).fetchone()[0]
    return count


class Policies:
    """The state machine's cache of policies, which also enforces quotas and applies changes."""

    def __init__(self, database: sqlite3.Connection, tree: FolderTree, contents: Contents) -> None:
        self._database = database
        self._tree = tree
        self._contents = contents
        # Cached across transactions, because every change reads them and few folders have policies.
        self._any: bool | None = None
        self._cache: dict[int, Policy | None] = {}

    # Queries

    def effective(self, folder: int) -> Policy:
        return _NOTHING if self._no_policies else _merge(self._upwards(folder))

    @property
    def _no_policies(self) -> bool:
        """Whether no folder has a policy and no policy change is still being applied."""
        if self._any is None:
            self._any = bool(self._database.execute(_ANY).fetchone()[0])
        return not self._any

    def _upwards(self, folder: int) -> Iterable[tuple[int, Policy | None]]:
        """Return a folder and its ancestors with their own policies, from the cache."""
        return (
            ()
            if self._no_policies
            else ((at, self._own_policy(at)) for at in self._tree.upwards(folder))
        )

    def _own_policy(self, folder: int) -> Policy | None:
        if folder not in self._cache:
            if len(self._cache) >= MAX_FOLDERS:
                self._cache.clear()
            row = self._database.execute(_OF, (folder,)).fetchone()
            self._cache[folder] = _policy(row) if row else None
        return self._cache[folder]

    def check_quotas(self, gains: Iterable[UsageDelta]) -> None:
        """Check that these usage changes, taken together, stay within every quota.

        :raises NoSpace: for the folder whose quota would be exceeded.
        """
        if self._no_policies:
            return
        files: Counter[int] = Counter()
        size: Counter[int] = Counter()
        limits: dict[int, Policy] = {}
        for gain in gains:
            for folder, policy in self._upwards(gain.folder):
                if policy is not None and (policy.quota_bytes, policy.quota_files) != (None, None):
                    limits[folder] = policy
                    files[folder] += gain.files
                    size[folder] += gain.bytes
        if not limits:
            return
        self._tree.write_totals()
        for folder, policy in limits.items():
            used_files, used_bytes = totals(self._database, folder)
            self._check(folder, "bytes", policy.quota_bytes, used_bytes, size[folder])
            self._check(folder, "files", policy.quota_files, used_files, files[folder])

    def _check(self, folder: int, unit: str, limit: int | None, used: int, more: int) -> None:
        if limit is None or more <= 0 or used + more <= limit:
            return
        path = join_path(names_to(self._database, folder) or [])
        raise NoSpace(
            f"the quota of {limit} {unit} would be exceeded ({used + more} needed)",
            path,
            advice=f"remove files, or raise the quota with: filegrid quota set {quote(path)}",
        )

    # Updates

    def change(self, folder: int, change: wire.SetPolicy) -> Policy:
        """Set and unset a folder's policy values, and return its new policy."""
        self._any = None
        before = after = self._own_policy(folder) or _NOTHING
        given = {field.name: value for field, value in change.ListFields()}
        after = replace(after, **{name: given[name] for name in POLICY_NAMES if name in given})
        after = replace(after, **dict.fromkeys(change.unset))
        if after.is_empty:
            self._database.execute(_UNSET, (folder,))
        else:
            values = [getattr(after, name) for name in POLICY_NAMES]
            self._database.execute(_SET, (folder, *values))
        self._cache[folder] = None if after.is_empty else after
        if after.replication != before.replication:
            self._queue_scan(folder)
        return after

    def moved(
        self, node: NodeRow, before: Policy | None, parent: int, default_replication: int
    ) -> list[bytes]:
        """Apply the replication policy of the folder `parent` to a file or folder moved into it.

        :param before: the effective policy at the old location; None if unknown.
        :returns: the contents whose replication changed. Files below a folder are updated later.
        """
        if before is not None and self._no_policies:
            return []
        wanted = self.effective(parent).replication
        if before is not None and before.replication == wanted and not work_left(self._database):
            return []  # the node already has this replication
        if node.is_folder:
            self._queue_scan(node.id)
            return []
        return self._resize(node, wanted or default_replication)

    def apply(self, limit: int, default_replication: int) -> tuple[int, list[bytes]]:
        """Apply pending replication policy changes to up to `limit` existing files and folders.

        :returns: the number scanned, which is `limit` if more may remain, and the ids of the file
            versions whose replica count changed.
        """
        changed: list[bytes] = []
        left = limit
        while left > 0:
            row = self._database.execute(_FIRST_WORK).fetchone()
            if row is None:
                break
            folder, after = row
            if names_to(self._database, folder) is None:
                # The folder is now in the trash. It is queued again if it is restored.
                self._database.execute(_DROP_WORK, (folder,))
                left -= 1
                continue
            wanted = self.effective(folder).replication or default_replication
            page = children(self._database, folder, after=after, limit=left)
            for node in page:
                if node.is_folder:
                    self._queue_scan(node.id)
                else:
                    changed += self._resize(node, wanted)
            if len(page) < left:
                self._database.execute(_DROP_WORK, (folder,))
            else:
                self._database.execute(_MOVE_WORK, (page[-1].name, folder))
            left -= max(1, len(page))
        self._any = None
        return limit - left, changed

    def forget(self) -> None:
        """Discard the cached policies after a rollback."""
        self._any = None
        self._cache.clear()

    def _queue_scan(self, folder: int) -> None:
        self._any = None
        self._database.execute(_ADD_WORK, (folder,))

    def _resize(self, node: NodeRow, wanted: int) -> list[bytes]:
        assert node.content_id is not None
        if not wanted or not self._contents.resize(node.content_id, wanted):
            return []
        self._tree.reread()  # cached nodes include their replication
        return [node.content_id]


def _upwards(database: sqlite3.Connection, folder: int) -> Iterator[tuple[int, Policy | None]]:
    """Yield a folder and its ancestors with their own policies, unless no policies exist."""
    if not database.execute(_ANY).fetchone()[0]:
        return
    at = folder
    while at and at != TRASH:
        row = database.execute(_STEP, (at,)).fetchone()
        if row is None:
            return
        parent, *values = row
        yield at, _policy(values) if any(value is not None for value in values) else None
        at = parent


def _policy(values: Iterable[int | None]) -> Policy:
    return Policy(**dict(zip(POLICY_NAMES, values, strict=True)))


def _first(*values: int | None) -> int | None:
    return next((value for value in values if value is not None), None)
