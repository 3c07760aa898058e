"""The expected state of a folder, its policy (replication, quotas, trash retention) and its trash,
against which :class:`PolicyClient` checks the grid.
"""

from __future__ import annotations

from dataclasses import dataclass, field

from filegrid.client.stat import Trashed
from filegrid.simulation.violation import POLICY_INVARIANT, InvariantViolation


@dataclass(slots=True, kw_only=True)
class TrashEntryModel:
    """The model of a removed or replaced entry in the trash.

    :ivar files: file contents, keyed by path relative to `path`.
    :ivar kept_until: the simulated time until which the entry must stay in the trash.
    """

    path: str
    files: dict[str, bytes]
    kept_until: float

    def matches_listed(self, listed: Trashed) -> bool:
        size = sum(map(len, self.files.values()))
        return (listed.path, listed.files, listed.bytes) == (self.path, len(self.files), size)


@dataclass(slots=True, kw_only=True)
class FolderModel:
    """The expected state of a folder that has a policy.

    :ivar files: file contents, keyed by absolute path.
    :ivar keep_seconds: the retention period of the trash.
    :ivar replication: the folder's replication, or None for the grid's default.
    :ivar steady: whether the replication has never changed.
    """

    path: str
    keep_seconds: int
    quota_files: int
    quota_bytes: int
    replication: int | None
    steady: bool = True
    files: dict[str, bytes] = field(default_factory=dict)
    folders: set[str] = field(default_factory=set)
    trash: list[TrashEntryModel] = field(default_factory=list)

    def find_trash_entry(self, listed: Trashed) -> TrashEntryModel:
        """Return the expected trash entry with the same path, file count and size as the one that
        the grid listed. The match is always unique.

        :raises InvariantViolation: if the client never trashed such an entry.
        """
        for one in self.trash:
            if one.matches_listed(listed):
                return one
        raise InvariantViolation(
            POLICY_INVARIANT, f"the trash lists {listed}, which was never removed"
        )

    @property
    def size(self) -> int:
        return sum(map(len, self.files.values()))

    def is_over(self, *, files: int, size: int) -> bool:
        """Return whether adding this many files and bytes would exceed the quota."""
        too_many = files > 0 and len(self.files) + files > self.quota_files
        return too_many or (size > 0 and self.size + size > self.quota_bytes)
