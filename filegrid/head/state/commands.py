"""Dispatch each log command to its handler, and apply it exactly once.

Every handler is deterministic: its outcome depends only on the log entry and the metadata database,
never on a clock, a random number or an order that the log does not define. A handler validates
first and may raise. Once it starts to modify the database it cannot fail, so a rejected command
changes nothing.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Sequence
from typing import Any

from filegrid.errors import GridError, InvalidRequest, to_fault
from filegrid.head.state.access_keys import AccessKeys
from filegrid.head.state.audit_descriptions import UNAUDITED, describe
from filegrid.head.state.audit_log import AuditLog
from filegrid.head.state.cluster import ClusterCommands
from filegrid.head.state.contents import Contents
from filegrid.head.state.copies import Copies
from filegrid.head.state.files import FileCommands
from filegrid.head.state.grants import Grants
from filegrid.head.state.invitations import InvitationCommands
from filegrid.head.state.policies import Policies
from filegrid.head.state.required_permissions import PermissionChecker
from filegrid.head.state.revocations import RevocationCommands
from filegrid.head.state.schema import RegisterFile
from filegrid.head.state.sessions import Sessions
from filegrid.head.state.shares import Shares
from filegrid.head.state.stored_backups import StoredBackups
from filegrid.head.state.tickets import TicketCommands
from filegrid.head.state.trash import Trash
from filegrid.head.state.tree import FolderTree
from filegrid.head.state.uploads import UploadCommands
from filegrid.levels import check_entry_supported, strip_to_level
from filegrid.model import split_path
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire

_BATCHABLE = frozenset(
    {"publish", "copy_file", "rename", "remove", "make_folder", "set_attributes", "keep_sessions"}
)
"""Commands that read tables only through the write buffers, and so can be batched. All other
commands are rare; the buffers are written before they run.
"""

_NOT_ADMINISTRATIVE = _BATCHABLE | UNAUDITED

MAX_CHEAP_ITEMS = 64
"""The most chunks or path components in a command that is considered fast to apply."""

MAX_FLUSHED_FILES = 256
"""The most inline files that one command can mark as flushed to the chunk servers."""


def is_cheap(command: journal.Command) -> bool:
    """Return whether a command normally takes under a millisecond to apply."""
    kind = command.WhichOneof("change")
    if kind == "publish":
        change = command.publish
        return change.first_index + change.inherited_chunks + len(change.chunks) <= MAX_CHEAP_ITEMS
    if kind == "make_folder":
        return command.make_folder.path.count("/") <= MAX_CHEAP_ITEMS
    if kind == "settle":  # takes a few milliseconds here, but far longer on a contended thread
        return len(command.settle.settled) <= MAX_FLUSHED_FILES
    # keep_sessions can end uploads, which deletes all of their staged chunks.
    return kind in _BATCHABLE and kind not in ("copy_file", "keep_sessions")


class CommandDispatcher:
    """The dispatcher that applies log commands within the caller's transaction."""

    def __init__(self, database: sqlite3.Connection, registers: RegisterFile) -> None:
        self._registers = registers
        self._tree = FolderTree(database, registers)
        self._sessions = Sessions(database, registers)
        self._contents = Contents(database, registers, self._sessions.first_open)
        self.inline = self._contents.inline
        self._policies = Policies(database, self._tree, self._contents)
        self._rights = Grants(database, self._tree)
        self._trash = Trash(database, registers, self._tree, self._contents, self._rights)
        self._permissions = PermissionChecker(
            database, registers, self._tree, self._rights, self._trash
        )
        self._audit_log = AuditLog(database, registers)
        shares = Shares(database, registers, self._tree)
        files = FileCommands(
            database,
            registers,
            self._tree,
            self._contents,
            self._policies,
            self._trash,
            self._rights,
            self._audit_log,
            shares,
        )
        copies = Copies(
            database, self._tree, self._contents, self._policies, files, self._audit_log
        )
        uploads = UploadCommands(self._sessions, self._contents)
        stored_backups = StoredBackups(database, self._tree, self._contents, self._trash)
        grid = ClusterCommands(database, registers)
        keys = AccessKeys(database)
        invitations = InvitationCommands(database, registers)
        tickets = TicketCommands(database)
        self._client_handlers: dict[str, Callable[[Any, journal.Entry], journal.Outcome]] = {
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
            "make_whole": uploads.merge_extents,
            "settle": uploads.flush_inline,
            "revoke": RevocationCommands(database, registers, uploads.end_session).revoke,
            "add_key": keys.add_key,
            "remove_key": keys.remove_key,
            "add_share": shares.add_share,
            "remove_share": shares.remove_share,
        }
        self._head_handlers: dict[str, Callable[[Any, journal.Entry], journal.Outcome]] = {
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
            "delegate": invitations.delegate,
            "invite": invitations.invite,
            "join": invitations.join,
            "begin_ticket_period": tickets.begin_period,
        }

    def fetch(self, entries: Sequence[journal.Entry]) -> None:
        """Prefetch the database rows that these log entries will read, to apply them faster."""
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
                continue  # applying the entry reports the error
        self._tree.fetch(paths)
        self._contents.fetch(publishes)

    def apply(self, entry: journal.Entry) -> journal.Outcome:
        """Apply one log entry to the metadata database, and return its result or error.

        :raises UnsupportedVersion: if the entry requires a later release.
        """
        now = self._registers.now
        entry = strip_to_level(entry, now.level)
        command = entry.command
        kind = command.WhichOneof("change") or ""
        change = getattr(command, kind, None)
        alone = kind not in _BATCHABLE
        if alone:
            check_entry_supported(entry)
            self._write()
        now.log_time_ms = max(now.log_time_ms, command.log_time_ms)
        try:
            if kind in self._client_handlers:
                outcome = self._apply_once(kind, change, entry)
            else:
                self._permissions.check(kind, command)
                outcome = self._head_handlers[kind](change, entry)
                self._audit_operation(kind, change, entry)
        except GridError as error:
            outcome = journal.Outcome(fault=to_fault(error))
        if alone:
            self._tree.reread()
        now.applied_epoch, now.applied_index = entry.epoch, entry.index
        return outcome

    @property
    def is_open(self) -> bool:
        """Whether the grid has no grants, so that every client has full access."""
        return self._rights.is_open

    def _audit_operation(self, kind: str, change: Any, entry: journal.Entry) -> None:
        """Audit an administrative command, unless it was already audited as a file change."""
        is_covered = kind in _NOT_ADMINISTRATIVE or self._audit_log.recorded_index == entry.index
        if not is_covered and (entry.command.asked_by.name or kind == "raise_level"):
            path, text = describe(change)
            self._audit_log.record(entry, kind, path, text=text)

    def finish(self) -> None:
        """Write all buffered changes to the metadata database before the transaction commits."""
        self._tree.end()
        self._contents.end()
        self._trash.write()
        self._audit_log.write()
        self._sessions.finish()
        self._registers.save()

    def forget(self) -> None:
        """Discard the state machine's buffered changes and cached rows after a transaction
        rollback.
        """
        self._tree.forget()
        self._contents.forget()
        self._trash.forget()
        self._audit_log.forget()
        self._policies.forget()
        self._rights.forget()
        self._sessions.forget()
        self._registers.load()

    def _write(self) -> None:
        self._tree.write()
        self._contents.write()
        self._trash.write()

    def _apply_once(self, kind: str, change: Any, entry: journal.Entry) -> journal.Outcome:
        """Apply a client command idempotently, recording its outcome in its session (R10)."""
        command = entry.command
        once = command.once
        if not once.session:
            raise InvalidRequest("the request changes the grid but has no session")
        before = self._sessions.admit(once, command.client)
        if before is not None:
            return before
        try:
            self._permissions.check(kind, command)
            outcome = self._client_handlers[kind](change, entry)
            self._audit_operation(kind, change, entry)
        except GridError as error:
            outcome = journal.Outcome(fault=to_fault(error))
        except OverflowError as error:  # otherwise every head would crash, and again on restart
            fault = to_fault(InvalidRequest(f"a number in the request is too large ({error})"))
            outcome = journal.Outcome(fault=fault)
        self._sessions.record(once, outcome)
        return outcome
