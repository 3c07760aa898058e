"""The log commands that create, move, remove and restore files and folders."""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence

from filegrid.errors import (
    TO_REPLACE,
    AlreadyExists,
    FolderNotEmpty,
    InvalidRequest,
    IsAFolder,
    NotAFolder,
)
from filegrid.head.state import events, multipart
from filegrid.head.state.attributes import changed, checked, of_version
from filegrid.head.state.audit_log import (
    APPENDED,
    ATTRIBUTES,
    MADE,
    MOVED,
    REMOVED,
    REPLACED,
    RESTORED,
    AuditLog,
)
from filegrid.head.state.contents import Contents
from filegrid.head.state.extents import first_new
from filegrid.head.state.grants import Grants
from filegrid.head.state.nodes import NodeRow, check_free, check_version
from filegrid.head.state.policies import POLICY_NAMES, Policies, UsageDelta
from filegrid.head.state.schema import MAX_INTEGER, ROOT, RegisterFile
from filegrid.head.state.shares import Shares
from filegrid.head.state.trash import Trash
from filegrid.head.state.tree import FolderTree
from filegrid.levels import Level
from filegrid.model import MAX_REPLICATION, Chunk, SessionId, join_path, split_path
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.protocol.wire.health_pb2 import Event

_IS_CONFIGURED = """SELECT EXISTS (SELECT 1 FROM policies WHERE folder = ?1)
    OR EXISTS (SELECT 1 FROM grants WHERE folder = ?1)
    OR EXISTS (SELECT 1 FROM shares WHERE folder = ?1)"""

EARLY_PURGE_EVENT_INTERVAL_MS = 3_600_000
"""The minimum interval between events that report an early purge of the trash."""


class FileCommands:
    """The handlers of the log commands that change files, folders and their policies."""

    def __init__(
        self,
        database: sqlite3.Connection,
        registers: RegisterFile,
        tree: FolderTree,
        contents: Contents,
        policies: Policies,
        trash: Trash,
        rights: Grants,
        audit_log: AuditLog,
        shares: Shares,
    ) -> None:
        self._database = database
        self._registers = registers
        self._tree = tree
        self._contents = contents
        self._policies = policies
        self._trash = trash
        self._rights = rights
        self._audit_log = audit_log
        self._shares = shares

    def make_folder(self, change: wire.MakeFolder, entry: journal.Entry) -> journal.Outcome:
        names = split_path(change.path)
        at = ROOT
        depth = 0
        existing = self._tree.child(0, b"")  # the root
        while depth < len(names):
            found = self._tree.child(at, names[depth].encode())
            if found is None:
                break
            if not found.is_folder:
                if depth == len(names) - 1:
                    raise AlreadyExists("a file with this name already exists", join_path(names))
                path = join_path(names[: depth + 1])
                raise NotAFolder("this is a file, not a folder", path)
            at, existing, depth = found.id, found, depth + 1
        if depth == len(names):
            if not change.parents:
                raise AlreadyExists("the folder already exists", join_path(names))
            assert existing is not None
            return existing.outcome(join_path(names))
        if not change.parents:
            self._tree.find_folder(names[:-1])
        attributes = change.attributes
        if self._registers.now.level >= Level.MULTIPART and multipart.is_upload(names):
            attributes = multipart.with_initiator(attributes, entry.command.asked_by)
        own = checked(attributes, join_path(names)) or None
        wall_ms, version = entry.command.wall_ms, entry.index
        for name in names[depth:-1]:
            at = self._tree.add_folder(at, name.encode(), mtime_ms=wall_ms, version=version)
        last, path = names[-1].encode(), join_path(names)
        new = self._tree.add_folder(at, last, mtime_ms=wall_ms, version=version, attributes=own)
        self._audit_log.record(
            entry, MADE, path, version=version, is_folder=True, node=new, folder=at
        )
        return self._tree.need(names).outcome(path)

    def publish(self, change: wire.Publish, entry: journal.Entry) -> journal.Outcome:
        session = SessionId(entry.command.once.session)
        names = split_path(change.path)
        if not names:
            raise IsAFolder("this is a folder", "/")
        path = join_path(names)
        parent = self._tree.find_folder(names[:-1])
        old = self._tree.child(parent, names[-1].encode())
        base = self._check_base(change, old, path)
        self._contents.check_id(change.content_id, session)
        chunks, changed = self._new_chunks(change, session)
        self._contents.check_staged(change.content_id, first_new(change), change.first_index)
        replication, asked = self._replication_of(change, parent, old, entry)
        count = self._contents.check_manifest(change, replication, base, chunks)
        attributes = of_version(change, old)
        gain = UsageDelta(parent, 0 if old else 1, change.size - (old.size or 0 if old else 0))
        self._policies.check_quotas([gain, *self.freed_by(change.completes, names)])

        if old is not None:
            self.move_to_trash(old, path, entry, now=change.continues or change.passing)
        node = self._tree.add_file(
            parent,
            names[-1].encode(),
            change,
            replication=replication,
            chunk_count=count,
            mtime_ms=entry.command.wall_ms,
            version=entry.index,
            attributes=attributes,
        )
        new = self._contents.publish(
            change,
            node,
            asked=asked,
            base=base,
            chunks=chunks,
            changed=changed,
        )
        self._audit_log.record_node(entry, _kind_of(change, old), path, node)
        self.end_upload(change.completes, entry)
        outcome = node.outcome(path)
        if new:
            outcome.published.extend(new)
        if base and old is not None and replication > (old.replication or 0):
            outcome.wants_more = True
        return outcome

    def freed_by(self, upload: str, target: Sequence[str]) -> list[UsageDelta]:
        """Return the quota that completing a multipart upload releases.

        :param upload: the upload's folder; empty if the change completes none.
        :param target: the file that the upload becomes.
        :raises InvalidRequest: if `upload` is not an upload's folder, or contains the target.
        """
        if not upload:
            return []
        names = split_path(upload)
        folder = self._tree.need(names)
        if not folder.is_folder or not multipart.is_upload(names) or target[: len(names)] == names:
            raise InvalidRequest("this is not a multipart upload of the target", upload)
        files, size = self._tree.subtree_totals(folder)
        return [UsageDelta(folder.parent, -files, -size)]

    def end_upload(self, upload: str, entry: journal.Entry) -> None:
        """Delete a completed multipart upload's folder, bypassing the trash.

        :meth:`freed_by` must have validated the folder.
        """
        if upload:
            self.remove(wire.Remove(path=upload, recursive=True, now=True), entry)

    def _new_chunks(
        self, change: wire.Publish, session: SessionId
    ) -> tuple[list[Chunk], list[Chunk]]:
        """Validate a write's uploaded chunks, and return two lists: those that it adds, and those
        that overwrite chunks of the previous file version.
        """
        if change.data_digest:  # inline data; testing `data` itself would copy it
            return [], []
        if not change.kept_bytes and not change.changed:
            return self._contents.new_chunks(change.chunks, session), []
        refs = [*change.chunks, change.added] if change.kept_bytes else [*change.chunks]
        refs += [one.chunk for one in change.changed]
        chunks = self._contents.new_chunks(refs, session)
        added = len(chunks) - len(change.changed)
        return chunks[:added], chunks[added:]

    def _replication_of(
        self, change: wire.Publish, parent: int, old: NodeRow | None, entry: journal.Entry
    ) -> tuple[int, bool]:
        """Return a new version's replica count, and whether a writer chose it rather than a
        policy.
        """
        if change.replication:
            return change.replication, True
        if (
            change.base_version
            and old is not None
            and self._contents.has_explicit_replication(old.content_id)
        ):
            return old.replication or 0, True
        policy = self._policies.effective(parent)
        return policy.replication or entry.command.replication, False

    def _check_base(self, change: wire.Publish, old: NodeRow | None, path: str) -> bytes:
        """Check that a write may replace the file `old` and expects its current version (R11).

        :returns: the content id of `old` if the write reuses its chunks, otherwise b"".
        """
        version = change.base_version or change.if_version
        check_free(old, path, replace=change.replace, version=version)
        check_version(old, change.if_version, path)
        self._contents.check_changed(change)
        if not change.inherited_chunks and not change.kept_bytes:
            return b""
        if not change.base_version or old is None:
            raise InvalidRequest("cannot inherit chunks without a base version", path)
        if change.inherited_chunks > (old.chunk_count or 0):
            raise InvalidRequest("cannot inherit more chunks than the base version has", path)
        base = old.content_id or b""
        if change.kept_bytes:
            self._contents.check_kept(change, base)
        return base

    def set_attributes(self, change: wire.SetAttributes, entry: journal.Entry) -> journal.Outcome:
        names = split_path(change.path)
        path = join_path(names)
        node = self._tree.need(names)
        check_version(node, change.base_version, path)
        attributes = changed(change, node)
        node = self._tree.set_attributes(node, attributes, version=entry.index)
        self._audit_log.record_node(entry, ATTRIBUTES, path, node)
        return node.outcome(path)

    def rename(self, change: wire.Rename, entry: journal.Entry) -> journal.Outcome:
        source_names, target_names = split_path(change.source), split_path(change.target)
        source = self._tree.need(source_names)
        check_version(source, change.if_version, join_path(source_names))
        path = join_path(target_names)
        if source_names == target_names:
            return source.outcome(path)
        if target_names[: len(source_names)] == source_names:
            raise InvalidRequest("a folder cannot be moved into itself", join_path(source_names))
        target = self._tree.find(target_names)
        check_version(target, change.if_target_version, path)
        parent = self._tree.find_folder(target_names[:-1])
        files, size = self._tree.subtree_totals(source)
        gains = [UsageDelta(parent, files, size), UsageDelta(source.parent, -files, -size)]
        if target is not None:
            may_replace = change.replace or bool(change.if_target_version)
            self._check_replaceable(source, target, path, replace=may_replace)
            if not target.is_folder:
                gains.append(UsageDelta(parent, -1, -(target.size or 0)))
        self._policies.check_quotas(gains)
        before = self._policies.effective(source.parent)
        if target is not None:
            if target.is_folder:
                self._tree.drop(target)
                if not self._rights.is_open:
                    self._rights.keep_closed()
            else:
                self.move_to_trash(target, path, entry)
        self._tree.move(source, parent, target_names[-1].encode())
        if not source.is_folder:
            self._shares.moved(source, parent, target_names[-1].encode())
        self._audit_log.record_node(
            entry,
            MOVED,
            path,
            source,
            parent,
            source=join_path(source_names),
            source_folder=source.parent,
        )
        resized = self._policies.moved(source, before, parent, entry.command.replication)
        if resized:
            source = self._tree.need(target_names)
        return source.outcome(path, resized=resized)

    def _check_replaceable(
        self, source: NodeRow, target: NodeRow, path: str, *, replace: bool
    ) -> None:
        if not replace:
            raise AlreadyExists("the target already exists", path, advice=TO_REPLACE)
        if target.is_folder and not source.is_folder:
            raise IsAFolder("a file cannot replace a folder", path)
        if source.is_folder and not target.is_folder:
            raise NotAFolder("a folder cannot replace a file", path)
        if target.is_folder and not self._tree.is_empty(target.id):
            raise FolderNotEmpty("the folder is not empty", path)

    def remove(self, change: wire.Remove, entry: journal.Entry) -> journal.Outcome:
        names = split_path(change.path)
        if not names:
            raise InvalidRequest("the root cannot be removed", "/")
        node = self._tree.need(names)
        path = join_path(names)
        check_version(node, change.if_version, path)
        if node.is_folder and not change.recursive and not self._tree.is_empty(node.id):
            raise FolderNotEmpty("the folder is not empty", path, advice="remove it recursively")
        if change.if_no_file and self._tree.subtree_totals(node)[0]:
            raise FolderNotEmpty("the folder contains files", path)
        if change.if_plain and self._database.execute(_IS_CONFIGURED, (node.id,)).fetchone()[0]:
            raise InvalidRequest("the folder has a policy, a grant or a share link", path)
        self.move_to_trash(node, path, entry, now=change.now)
        self._audit_log.record_node(entry, REMOVED, path, node)
        return journal.Outcome(count=1)

    def move_to_trash(
        self, node: NodeRow, path: str, entry: journal.Entry, *, now: bool = False
    ) -> None:
        """Move a node to the trash for the folder's retention time, or for no time if `now`."""
        command = entry.command
        policy = self._policies.effective(node.id if node.is_folder else node.parent)
        stay_ms = command.trash_ms
        if policy.trash_seconds is not None:
            stay_ms = min(policy.trash_seconds * 1000, MAX_INTEGER)
        if now:
            stay_ms = 0
        self._trash.put(node, path, stay_ms=stay_ms, wall_ms=command.wall_ms)

    def restore_trash(self, change: wire.RestoreTrash, entry: journal.Entry) -> journal.Outcome:
        node, path = self._trash.find(change.trash_id)
        names = split_path(change.target or path)
        if not names:
            raise InvalidRequest("the root cannot be restored", "/")
        if self._tree.find(names) is not None:
            raise AlreadyExists(
                "the restore target already exists",
                join_path(names),
                advice="restore to another path",
            )
        parent = self._tree.find_folder(names[:-1])
        self._policies.check_quotas([UsageDelta(parent, *self._tree.subtree_totals(node))])
        self._trash.take_out(node, parent, names[-1].encode())
        path = join_path(names)
        self._audit_log.record_node(entry, RESTORED, path, node, parent)
        # The policy that determined the node's replication is unknown: the trash has none.
        resized = self._policies.moved(node, None, parent, entry.command.replication)
        if resized:
            node = self._tree.need(names)
        return node.outcome(path, resized=resized)

    def empty_trash(self, change: wire.EmptyTrash, entry: journal.Entry) -> journal.Outcome:
        return journal.Outcome(count=self._trash.expire(change.trash_ids))

    def purge_trash(self, change: journal.PurgeTrash, entry: journal.Entry) -> journal.Outcome:
        if change.early and (path := self._trash.expire_oldest()):
            self._report_early_purge(path, entry)
        count, released, less_wanted = self._trash.purge(change.limit)
        return journal.Outcome(count=count, released=released, less_wanted=less_wanted)

    def _report_early_purge(self, path: str, entry: journal.Entry) -> None:
        """Record a rate-limited event to warn that restorable trash was purged early."""
        at_ms = entry.command.wall_ms
        last = events.last_event(self._database, "", [Event.KIND_TRASH_YIELDED])
        if last is None or not 0 <= at_ms - last.at_ms < EARLY_PURGE_EVENT_INTERVAL_MS:
            text = f"{path}, and perhaps more"
            event = Event(kind=Event.KIND_TRASH_YIELDED, text=text, at_ms=at_ms)
            events.note(self._database, [event])

    def set_policy(self, change: wire.SetPolicy, entry: journal.Entry) -> journal.Outcome:
        names = split_path(change.path)
        node = self._tree.need(names)
        if not node.is_folder:
            raise NotAFolder("policies can only be set on folders", join_path(names))
        if change.HasField("replication") and not 1 <= change.replication <= MAX_REPLICATION:
            raise InvalidRequest(f"replication must be 1 to {MAX_REPLICATION}", join_path(names))
        if change.HasField("spread") and change.spread not in wire.Spread.values():
            raise InvalidRequest("this release does not support that spread", str(change.spread))
        numbers = (change.trash_seconds, change.quota_bytes, change.quota_files)
        if max(numbers) > MAX_INTEGER:
            raise InvalidRequest(f"policy values must not exceed {MAX_INTEGER}", join_path(names))
        unknown = [name for name in change.unset if name not in POLICY_NAMES]
        if unknown:
            raise InvalidRequest("unknown policy setting", unknown[0])
        self._policies.change(node.id, change)
        return journal.Outcome(count=1)

    def apply_policies(
        self, change: journal.ApplyPolicies, entry: journal.Entry
    ) -> journal.Outcome:
        count, resized = self._policies.apply(change.limit, entry.command.replication)
        return journal.Outcome(count=count, resized=resized)


def _kind_of(change: wire.Publish, old: NodeRow | None) -> str:
    """Return the audit kind of a new version: created, appended or replaced."""
    if old is None:
        return MADE
    extends = change.continues or change.inherited_chunks or change.kept_bytes
    is_longer = change.size >= (old.size or 0) and not change.changed
    return APPENDED if extends and is_longer else REPLACED
