"""Decide how to transfer a file, link or folder from its metadata in the source and the target."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from typing import Literal, NamedTuple

from filegrid.client.sync.exclude import NOTHING, Excludes


class EntryInfo(NamedTuple):
    """The metadata of an entry, which is available without reading its contents."""

    kind: Literal["file", "folder", "link", "other"]
    size: int = 0
    modified_ns: int | None = None
    mode: int | None = None
    target: str = ""
    """The target of a symbolic link."""
    replication: int = 0
    """The replication of a file in the grid."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TransferOptions:
    """The options of one transfer.

    :ivar overwrite: whether to replace files that differ.
    :ivar updates_attributes: whether existing entries get the permissions and times of their
        source.
    :ivar exact: whether to replace an entry that has the same name but a different kind.
    :ivar delete: whether to remove entries that the source lacks, including folders that are in the
        way.
    :ivar dry_run: whether to report all changes without making them.
    :ivar checksum: whether to compare the contents of files that have the same size and time.
    :ivar replication: the replication that files must have, or None to accept any.
    :ivar follow: whether to transfer the targets of symbolic links instead of the links.
    :ivar update: whether to skip files that are newer in the target.
    :ivar max_delete: how many files, links and folders may be deleted, or None for no limit.
    """

    overwrite: bool
    updates_attributes: bool
    exact: bool = False
    delete: bool = False
    dry_run: bool = False
    checksum: bool = False
    replication: int | None = None
    follow: bool = False
    excludes: Excludes = NOTHING
    update: bool = False
    max_delete: int | None = None


class SyncAction(Enum):
    ENTER = auto()
    """Descend into the folder."""
    KEEP = auto()
    """Keep the target, which differs at most in permissions and times."""
    COMPARE = auto()
    """Compare the contents to decide."""
    SEND = auto()
    REFUSE = auto()
    """Fail, because the target differs and must not be overwritten."""
    CLEAR = auto()
    """Remove the folder that is in the way, with its contents, before sending."""


def is_newer(target: EntryInfo | None, source: EntryInfo | None) -> bool:
    """Return whether both are files and the target was modified after the source."""
    if source is None or target is None or not source.kind == target.kind == "file":
        return False
    if source.modified_ns is None or target.modified_ns is None:
        return False
    return target.modified_ns > source.modified_ns


def decide(source: EntryInfo, target: EntryInfo | None, rules: TransferOptions) -> SyncAction:
    if source.kind == "folder":
        return SyncAction.ENTER
    if target is None:
        return SyncAction.SEND
    if source.kind == target.kind == "link" and source.target == target.target:
        return SyncAction.KEEP
    if (
        source.kind == target.kind == "file"
        and source.size == target.size
        and rules.replication in (None, target.replication)
    ):
        is_like = source.modified_ns == target.modified_ns is not None
        return SyncAction.KEEP if is_like and not rules.checksum else SyncAction.COMPARE
    if target.kind == "folder" and rules.exact:
        return SyncAction.CLEAR
    return SyncAction.SEND if rules.overwrite else SyncAction.REFUSE
