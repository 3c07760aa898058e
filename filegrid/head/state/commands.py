"""The commands of the log, each applied once, by the part of the namespace that it is about.

What becomes of a command is a function of its entry and of the state alone: no clock, no random
number, no order that the log did not give. It first looks, and may raise; once it has begun to
change something it cannot fail, so that a fault has changed nothing.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Sequence
from typing import Any

from filegrid.errors import GridError, InvalidRequest, to_fault
from filegrid.head.state.access_keys import AccessKeys
from filegrid.head.state.audit_descriptions import UNTOLD, describe
from filegrid.head.state.audit_log import History
from filegrid.head.state.cluster import Grid
from filegrid.head.state.contents import Contents
from filegrid.head.state.copies import Copies
from filegrid.head.state.files import Files
from filegrid.head.state.grants import Rights
from filegrid.head.state.invitations import Joining
from filegrid.head.state.policies import Policies
from filegrid.head.state.required_permissions import Demands
from filegrid.head.state.revocations import Revoking
from filegrid.head.state.schema import RegisterFile
from filegrid.head.state.sessions import Sessions
from filegrid.head.state.shares import Shares
from filegrid.head.state.stored_backups import StoredBackups
from filegrid.head.state.tickets import Tickets
from filegrid.head.state.trash import Trash
from filegrid.head.state.tree import Tree
from filegrid.head.state.uploads import Uploads
from filegrid.levels import check_entry_supported, strip_to_level
from filegrid.model import split_path
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire

_TOGETHER = frozenset(
    {"publish", "copy_file", "rename", "remove", "make_folder", "set_attributes", "keep_sessions"}
)
"""What looks at the tables only through those who know what is not written yet. All other commands
are rare, and find everything written."""

_TOLD = _TOGETHER | UNTOLD

MAX_FEW = 64
"""Chunks that one command names or takes over, or folders on the way to the one that it makes."""

MAX_SETTLED = 256
"""Files that a leader settles by one command: a few parcels, which are on their way at the same
time."""


def touches_few(command: journal.Command) -> bool:
    """Whether it is applied within a fraction of a millisecond, as a rule."""
    kind = command.WhichOneof("change")
    if kind == "publish":
        change = command.publish
        return change.first_index + change.inherited_chunks + len(change.chunks) <= MAX_FEW
    if kind == "make_folder":
        return command.make_folder.path.count("/") <= MAX_FEW
    if kind == "settle":  # some milliseconds, and many times that beside a thread that is busy
        return len(command.settle.settled) <= MAX_SETTLED
    # With the end of an upload goes all that was staged for it.
    return kind in _TOGETHER and kind not in ("copy_file", "keep_sessions")


class Changes:
    """The commands, each applied in the transaction of the caller."""

    def __init__(self, database: sqlite3.Connection, registers: RegisterFile) -> None:
        self._registers = registers
        self._tree = Tree(database, registers)
        self._sessions = Sessions(database, registers)
        self._contents = Contents(database, registers, self._sessions.first_open)
        self.inline = self._contents.inline
        self._policies = Policies(database, self._tree, self._contents)
        self._rights = Rights(database, self._tree)
        self._trash = Trash(database, registers, self._tree, self._contents, self._rights)
        self._demands = Demands(database, registers, self._tree, self._rights, self._trash)
        self._history = History(database, registers)
        shares = Shares(database, registers, self._tree)
        files = Files(
            database,
            registers,
            self._tree,
            self._contents,
            self._policies,
            self._trash,
            self._rights,
            self._history,
            shares,
        )
        copies = Copies(database, self._tree, self._contents, self._policies, files, self._history)
        uploads = Uploads(self._sessions, self._contents)
        stored_backups = StoredBackups(database, self._tree, self._contents, self._trash)
        grid = Grid(database, registers)
        keys = AccessKeys(database)
        joining = Joining(database, registers)
        tickets = Tickets(database)
        self._of_clients: dict[str, Callable[[Any, journal.Entry], journal.Outcome]] = {
            "close_session": uploads.close_session,
            "make_folder": files.make_folder,
            "set_attributes": files.set_attributes,
            "stage_chunks": uploads.stage_chunks,
            "publish": files.publish,
            "copy_file": copies.copy_file,
            "rename": files.rename,
            "remove": files.remove,
            "restore_trash": files.restore_trash,
            "empty_trash": files.empty_trash,
            "set_policy": files.set_policy,
            "set_grant": self._rights.set_grant,
            "keep_backup": stored_backups.keep,
            "make_whole": uploads.make_whole,
            "settle": uploads.settle,
            "revoke": Revoking(database, registers, uploads.end_session).revoke,
            "add_key": keys.add_key,
            "remove_key": keys.remove_key,
            "add_share": shares.add_share,
            "remove_share": shares.remove_share,
        }
        self._of_heads: dict[str, Callable[[Any, journal.Entry], journal.Outcome]] = {
            "create_grid": grid.create_grid,
            "barrier": grid.barrier,
            "open_session": uploads.open_session,
            "keep_sessions": uploads.keep_sessions,
            "expire_sessions": uploads.expire_sessions,
            "purge_trash": files.purge_trash,
            "register_server": grid.register_server,
            "set_standing": grid.set_standing,
            "forget_released": uploads.forget_released,
            "configure": grid.configure,
            "discard_unknown": grid.discard_unknown,
            "apply_policies": files.apply_policies,
            "note": grid.note,
            "add_head": grid.add_head,
            "remove_head": grid.remove_head,
            "raise_level": grid.raise_level,
            "note_keys": keys.note_keys,
            "delegate": joining.delegate,
            "invite": joining.invite,
            "join": joining.join,
            "begin_ticket_period": tickets.begin_period,
        }

    def fetch(self, entries: Sequence[journal.Entry]) -> None:
        """Read at once what these entries will look at. Nothing is wrong where that is missing."""
        paths: list[list[str]] = []
        publishes: list[wire.Publish] = []
        for entry in entries:
            command = entry.command
            kind = command.WhichOneof("change")
            try:
                if kind == "publish":
                    publishes.append(publish := command.publish)
                    paths.append(split_path(publish.path))
                elif kind == "copy_file":
                    paths += [split_path(source.path) for source in command.copy_file.sources]
                    paths.append(split_path(command.copy_file.target))
                elif kind == "rename":
                    paths.append(split_path(command.rename.source))
                    paths.append(split_path(command.rename.target))
                elif kind == "remove":
                    paths.append(split_path(command.remove.path))
                elif kind == "set_attributes":
                    paths.append(split_path(command.set_attributes.path))
            except GridError:
                continue  # applying the entry will say it
        self._tree.fetch(paths)
        self._contents.fetch(publishes)

    def apply(self, entry: journal.Entry) -> journal.Outcome:
        """Apply one entry; a fault of it is an outcome like others.

        :raises UnsupportedVersion: where only a later release can apply it.
        """
        now = self._registers.now
        entry = strip_to_level(entry, now.level)
        command = entry.command
        kind = command.WhichOneof("change") or ""
        change = getattr(command, kind, None)
        alone = kind not in _TOGETHER
        if alone:
            check_entry_supported(entry)
            self._write()
        now.log_time_ms = max(now.log_time_ms, command.log_time_ms)
        try:
            if kind in self._of_clients:
                outcome = self._apply_once(kind, change, entry)
            else:
                self._demands.check(kind, command)
                outcome = self._of_heads[kind](change, entry)
                self._note_operation(kind, change, entry)
        except GridError as error:
            outcome = journal.Outcome(fault=to_fault(error))
        if alone:
            self._tree.reread()
        now.applied_epoch, now.applied_index = entry.epoch, entry.index
        return outcome

    @property
    def is_open(self) -> bool:
        """Whether nothing is granted, and so everybody may do everything."""
        return self._rights.is_open

    def _note_operation(self, kind: str, change: Any, entry: journal.Entry) -> None:
        """What somebody did that is not told yet, as of a file, was done to the grid itself."""
        is_told = kind in _TOLD or self._history.noted_index == entry.index
        if not is_told and (entry.command.asked_by.name or kind == "raise_level"):
            path, text = describe(change)
            self._history.note(entry, kind, path, text=text)

    def finish(self) -> None:
        """Write what was gathered over the entries of one transaction."""
        self._tree.end()
        self._contents.end()
        self._trash.write()
        self._history.write()
        self._sessions.finish()
        self._registers.save()

    def forget(self) -> None:
        """After a rollback."""
        self._tree.forget()
        self._contents.forget()
        self._trash.forget()
        self._history.forget()
        self._policies.forget()
        self._rights.forget()
        self._sessions.forget()
        self._registers.load()

    def _write(self) -> None:
        self._tree.write()
        self._contents.write()
        self._trash.write()

    def _apply_once(self, kind: str, change: Any, entry: journal.Entry) -> journal.Outcome:
        """Every change of a client goes by its session, and its answer is kept with it (R10)."""
        command = entry.command
        once = command.once
        if not once.session:
            raise InvalidRequest("a change without a session")
        before = self._sessions.admit(once, command.client)
        if before is not None:
            return before
        try:
            self._demands.check(kind, command)
            outcome = self._of_clients[kind](change, entry)
            self._note_operation(kind, change, entry)
        except GridError as error:
            outcome = journal.Outcome(fault=to_fault(error))
        except OverflowError as error:  # every head would end, and again whenever it starts
            fault = to_fault(InvalidRequest(f"a number in it is too large ({error})"))
            outcome = journal.Outcome(fault=fault)
        self._sessions.record(once, outcome)
        return outcome
