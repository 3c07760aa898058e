"""The permissions that each log command requires once the grid has grants.

Permissions are checked when a command is applied, so no command ordered after a revocation can
succeed. The decision depends only on the state and ``Command.asked_by``, which is unset in the
heads' own commands. Commands not listed here are restricted to operators.

An error must not reveal what the caller may not see. The first check is therefore the same whether
or not the path exists, and is made on the nearest existing folder.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Sequence
from typing import Any

from filegrid.errors import NotPermitted
from filegrid.head.state import multipart, shares, symlinks
from filegrid.head.state.grants import Grants, permission_denied, right_at
from filegrid.head.state.nodes import NodeRow
from filegrid.head.state.schema import RegisterFile
from filegrid.head.state.trash import Trash, no_such_trash, original_folder
from filegrid.head.state.tree import FolderTree
from filegrid.levels import Level
from filegrid.model import Right, join_path, split_path
from filegrid.protocol.wire import access_pb2 as access
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire

UNRESTRICTED = frozenset({"open_session", "close_session", "keep_sessions", "stage_chunks", "join"})
"""The commands that need no permission, because a session or an invitation authorizes them."""


class PermissionChecker:
    """The permission check that runs before each command is applied."""

    def __init__(
        self,
        database: sqlite3.Connection,
        registers: RegisterFile,
        tree: FolderTree,
        rights: Grants,
        trash: Trash,
    ) -> None:
        self._database = database
        self._registers = registers
        self._tree = tree
        self._rights = rights
        self._trash = trash
        self._checks: dict[str, Callable[[Any, journal.Asker], None]] = {
            "make_folder": self._make_folder,
            "set_attributes": self._set_attributes,
            "publish": self._publish,
            "copy_file": self._copy_file,
            "rename": self._rename,
            "remove": self._remove,
            "restore_trash": self._restore_trash,
            "set_grant": self._set_grant,
            "add_share": self._add_share,
            "remove_share": self._remove_share,
        }

    def check(self, kind: str, command: journal.Command) -> None:
        """Raise NotPermitted unless the caller may run the command.

        :param kind: the name of the command's `change` field.
        """
        asker = command.asked_by
        if asker.is_operator or not command.HasField("asked_by"):
            return
        if (share := shares.held_by(self._database, asker)) is not None:
            self._by_link(share, kind, command)
            return
        if self._rights.is_open:
            if kind == "set_grant":
                raise NotPermitted(
                    "permission denied: only an operator can create the first grant",
                    command.set_grant.path,
                    advice="until then every client has full access",
                )
            return
        if kind in self._checks:
            self._checks[kind](getattr(command, kind), asker)
        elif kind not in UNRESTRICTED:
            raise NotPermitted(
                "permission denied: this command requires an operator certificate", asker.name
            )

    def _by_link(self, share: shares.Share, kind: str, command: journal.Command) -> None:
        """Check a command sent through a share link, which may only create files.

        Both the link and the client that created it must have the permission to do so.
        """
        if kind in UNRESTRICTED:
            return
        publish = command.publish
        names = split_path(publish.path) if kind == "publish" else []
        way = self._tree.upwards(self._tree.nearest_folder(names[:-1]))
        replaces = publish.replace or publish.base_version or publish.if_version
        may_add = share.right is Right.ADD and share.ends_ms > command.log_time_ms
        if not (names and may_add and share.folder in way) or replaces or publish.completes:
            raise NotPermitted("the share link does not allow this operation", join_path(names))
        if not self._rights.is_open:
            self._publish(publish, share.maker)

    def _need(self, asker: journal.Asker, right: Right, folder: Sequence[str], path: str) -> None:
        self._rights.need(asker, right, self._tree.nearest_folder(folder), path)

    def _make_folder(self, change: wire.MakeFolder, asker: journal.Asker) -> None:
        names = split_path(change.path)
        if change.parents:  # succeeds for any reader if the folder already exists
            self._need(asker, Right.READ, names, join_path(names))
            if self._tree.has(names):
                return
        self._need(asker, Right.ADD, names, join_path(names))

    def _set_attributes(self, change: wire.SetAttributes, asker: journal.Asker) -> None:
        names = split_path(change.path)
        self._need(asker, Right.CHANGE, names, join_path(names))

    def _publish(self, change: wire.Publish, asker: journal.Asker) -> None:
        replaces = change.replace or change.base_version or change.if_version
        self._put(change.path, asker, replaces=bool(replaces))
        if change.completes:
            self._discard(change.completes, asker)

    def _put(self, path: str, asker: journal.Asker, *, replaces: bool) -> None:
        """Check the permission to create a file.

        :param replaces: whether the command may replace an existing file.
        """
        names = split_path(path)
        self._need(asker, Right.ADD, names[:-1], join_path(names))
        if replaces and self._tree.has(names):
            self._discard(path, asker)

    def _discard(self, path: str, asker: journal.Asker) -> None:
        """Check the permission to remove or replace a path."""
        names = split_path(path)
        may_add = self._rights.at(asker, self._tree.nearest_folder(names[:-1])) >= Right.ADD
        has_initiators = self._registers.now.level >= Level.MULTIPART
        if not (may_add and has_initiators and multipart.is_own(self._tree, names, asker)):
            self._need(asker, Right.CHANGE, names[:-1], join_path(names))

    def _copy_file(self, change: wire.CopyFile, asker: journal.Asker) -> None:
        for source in change.sources:
            self._read(source.path, asker)
        replaces = change.replace or change.if_target_version
        self._put(change.target, asker, replaces=bool(replaces))
        if change.completes:
            self._discard(change.completes, asker)

    def _read(self, path: str, asker: journal.Asker) -> None:
        """Check the read permission on a file and on every symbolic link that leads to it."""

        def find(names: Sequence[str]) -> NodeRow:
            found = self._tree.find(names) if self._tree.has(names) else None
            if found is None or not found.is_folder:
                self._need(asker, Right.READ, names[:-1], path)
            return found or self._tree.need(names)  # raises for the missing component

        names, _ = symlinks.follow(find, split_path(path))
        self._need(asker, Right.READ, names, path)

    def _rename(self, change: wire.Rename, asker: journal.Asker) -> None:
        """Require the change permission in both the source and the target folder."""
        for path in (change.source, change.target):
            names = split_path(path)
            self._need(asker, Right.CHANGE, names[:-1], join_path(names))

    def _remove(self, change: wire.Remove, asker: journal.Asker) -> None:
        self._discard(change.path, asker)

    def _restore_trash(self, change: wire.RestoreTrash, asker: journal.Asker) -> None:
        """Check that the caller may restore a trash entry. Entry ids are guessable, so this
        requires the same permissions as a move from the original folder to the target.
        """
        node, path = self._trash.find(change.trash_id)
        if right_at(self._database, asker, node.id) < Right.READ:
            raise no_such_trash(change.trash_id)
        folder = original_folder(self._database, node.id)
        if right_at(self._database, asker, folder) < Right.CHANGE:
            raise permission_denied(asker, Right.CHANGE, path)
        names = split_path(change.target or path)
        self._need(asker, Right.CHANGE, names[:-1], join_path(names))

    def _set_grant(self, change: wire.SetGrant, asker: journal.Asker) -> None:
        names = split_path(change.path)
        self._need(asker, Right.MANAGE, names, join_path(names))

    def _add_share(self, change: access.AddShare, asker: journal.Asker) -> None:
        """Require the manage permission: like a grant, a share link gives others access."""
        names = split_path(change.path)
        self._need(asker, Right.MANAGE, names, join_path(names))

    def _remove_share(self, change: access.RemoveShare, asker: journal.Asker) -> None:
        share = shares.find(self._database, change.share)
        if share is None or not shares.is_seen_by(self._database, share, asker):
            raise shares.no_such_share(change.share)
