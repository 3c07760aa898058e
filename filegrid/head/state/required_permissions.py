"""What each command of the log demands of those who ask for it, where anything is granted.

It is looked at when the command is applied, so that none slips through that comes after a
revocation. The state and ``Command.asked_by`` alone decide; heads ask for what has nobody there. A
command that is not named here is for operators alone.

An error must not tell what somebody may not see. So the first demand is always the same, whether a
path exists or not, and is made of the nearest folder that does.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Sequence
from typing import Any

from filegrid.errors import NotPermitted
from filegrid.head.state import multipart, shares, symlinks
from filegrid.head.state.grants import Rights, refusal, right_at
from filegrid.head.state.nodes import Stored
from filegrid.head.state.schema import RegisterFile
from filegrid.head.state.trash import Trash, no_such_trash, thrown_from
from filegrid.head.state.tree import Tree
from filegrid.levels import Level
from filegrid.model import Right, join_path, split_path
from filegrid.protocol.wire import access_pb2 as access
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire

FREE = frozenset({"open_session", "close_session", "keep_sessions", "stage_chunks", "join"})
"""Of sessions and what they are uploading, which the session itself guards; and of invitations,
which are their own right."""


class Demands:
    """Looks at commands before they are applied."""

    def __init__(
        self,
        database: sqlite3.Connection,
        registers: RegisterFile,
        tree: Tree,
        rights: Rights,
        trash: Trash,
    ) -> None:
        self._database = database
        self._registers = registers
        self._tree = tree
        self._rights = rights
        self._trash = trash
        self._of: dict[str, Callable[[Any, journal.Asker], None]] = {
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
        """:param kind: of the command.
        :raises NotPermitted: where who asked may not do it.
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
                    "the first grant is an operator's",
                    command.set_grant.path,
                    advice="until then everybody may do everything",
                )
            return
        if kind in self._of:
            self._of[kind](getattr(command, kind), asker)
        elif kind not in FREE:
            raise NotPermitted("this is for operators", asker.name)

    def _by_link(self, share: shares.Share, kind: str, command: journal.Command) -> None:
        """Whoever has a link makes new files at most, where it says so and its maker may."""
        if kind in FREE:
            return
        publish = command.publish
        names = split_path(publish.path) if kind == "publish" else []
        way = self._tree.upwards(self._tree.nearest_folder(names[:-1]))
        replaces = publish.replace or publish.base_version or publish.if_version
        may_add = share.right is Right.ADD and share.ends_ms > command.log_time_ms
        if not (names and may_add and share.folder in way) or replaces or publish.completes:
            raise NotPermitted("this link does not allow it", join_path(names))
        if not self._rights.is_open:
            self._publish(publish, share.maker)

    def _need(self, asker: journal.Asker, right: Right, folder: Sequence[str], path: str) -> None:
        self._rights.need(asker, right, self._tree.nearest_folder(folder), path)

    def _make_folder(self, change: wire.MakeFolder, asker: journal.Asker) -> None:
        names = split_path(change.path)
        if change.parents:  # it may exist, and whoever sees it is told so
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
        """:param replaces: whether what is there may give way."""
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
        """Where links on the way to a file lead, one has to have the right too."""

        def find(names: Sequence[str]) -> Stored:
            found = self._tree.find(names) if self._tree.has(names) else None
            if found is None or not found.is_folder:
                self._need(asker, Right.READ, names[:-1], path)
            return found or self._tree.need(names)  # which says what is missing

        names, _ = symlinks.follow(find, split_path(path))
        self._need(asker, Right.READ, names, path)

    def _rename(self, change: wire.Rename, asker: journal.Asker) -> None:
        """What is moved leaves one folder, and comes to be in another."""
        for path in (change.source, change.target):
            names = split_path(path)
            self._need(asker, Right.CHANGE, names[:-1], join_path(names))

    def _remove(self, change: wire.Remove, asker: journal.Asker) -> None:
        self._discard(change.path, asker)

    def _restore_trash(self, change: wire.RestoreTrash, asker: journal.Asker) -> None:
        """As a move from where it was. It is found by a number, which anybody may guess."""
        node, path = self._trash.find(change.trash_id)
        if right_at(self._database, asker, node.id) < Right.READ:
            raise no_such_trash(change.trash_id)
        folder = thrown_from(self._database, node.id)
        if right_at(self._database, asker, folder) < Right.CHANGE:
            raise refusal(asker, Right.CHANGE, path)
        names = split_path(change.target or path)
        self._need(asker, Right.CHANGE, names[:-1], join_path(names))

    def _set_grant(self, change: wire.SetGrant, asker: journal.Asker) -> None:
        names = split_path(change.path)
        self._need(asker, Right.MANAGE, names, join_path(names))

    def _add_share(self, change: access.AddShare, asker: journal.Asker) -> None:
        """It lets others in, as a grant does."""
        names = split_path(change.path)
        self._need(asker, Right.MANAGE, names, join_path(names))

    def _remove_share(self, change: access.RemoveShare, asker: journal.Asker) -> None:
        share = shares.find(self._database, change.share)
        if share is None or not shares.is_seen_by(self._database, share, asker):
            raise shares.no_such_share(change.share)
