"""What happens to a file, link or folder, by how it looks on either side."""

from __future__ import annotations

from dataclasses import dataclass
from enum import Enum, auto
from typing import Literal, NamedTuple

from filegrid.client.sync.exclude import NOTHING, Excludes


class Looks(NamedTuple):
    """What is known without reading a byte."""

    kind: Literal["file", "folder", "link", "other"]
    size: int = 0
    modified_ns: int | None = None
    mode: int | None = None
    target: str = ""
    """Of a link."""
    replication: int = 0
    """In the grid."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rules:
    """Of one transfer.

    :ivar overwrite: whether files that are not the same are replaced.
    :ivar dresses: whether what is there already gets permissions and times of its source.
    :ivar exact: whether what has the name, but is of another kind, gives way.
    :ivar delete: whether what the source does not have is removed, folders in the way among it.
    :ivar dry_run: whether nothing is changed, and all is told.
    :ivar checksum: whether files of the same length and time are read, too.
    :ivar replication: what files are to have; None: whatever they have.
    :ivar follow: whether the files to which links lead are taken, instead of the links.
    :ivar update: whether files that are newer in the target are skipped.
    :ivar max_delete: how many files, links and folders may be deleted; None for any number.
    """

    overwrite: bool
    dresses: bool
    exact: bool = False
    delete: bool = False
    dry_run: bool = False
    checksum: bool = False
    replication: int | None = None
    follow: bool = False
    excludes: Excludes = NOTHING
    update: bool = False
    max_delete: int | None = None


class Step(Enum):
    ENTER = auto()
    """A folder, to be gone through."""
    KEEP = auto()
    """It is the same, but perhaps for permissions and times."""
    COMPARE = auto()
    """Its bytes decide."""
    SEND = auto()
    REFUSE = auto()
    """Another one is there, and stays."""
    CLEAR = auto()
    """A folder is there, with all that is in it, and has to go first."""


def is_newer(target: Looks | None, source: Looks | None) -> bool:
    """Return whether both are files and the target was modified after the source."""
    if source is None or target is None or not source.kind == target.kind == "file":
        return False
    if source.modified_ns is None or target.modified_ns is None:
        return False
    return target.modified_ns > source.modified_ns


def decide(source: Looks, target: Looks | None, rules: Rules) -> Step:
    if source.kind == "folder":
        return Step.ENTER
    if target is None:
        return Step.SEND
    if source.kind == target.kind == "link" and source.target == target.target:
        return Step.KEEP
    if (
        source.kind == target.kind == "file"
        and source.size == target.size
        and rules.replication in (None, target.replication)
    ):
        is_like = source.modified_ns == target.modified_ns is not None
        return Step.KEEP if is_like and not rules.checksum else Step.COMPARE
    if target.kind == "folder" and rules.exact:
        return Step.CLEAR
    return Step.SEND if rules.overwrite else Step.REFUSE
