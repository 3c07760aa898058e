"""The interface between a transfer and each of its two sides: a tree of folders, files and links.

A transfer reads one :class:`FileTree` and changes another. It sees only names and
:class:`EntryInfo`. The target moves the bytes, because the fastest way to do that depends on both
kinds of tree.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable, Hashable, Sequence, Set
from dataclasses import dataclass
from enum import Enum, auto
from typing import Generic, NamedTuple, Protocol, TypeVar

from filegrid.client import Window
from filegrid.client.sync.decision import EntryInfo
from filegrid.client.sync.file_system import FileSystem
from filegrid.client.transfer_report import Usage
from filegrid.errors import GridError


class Entry(Protocol):
    """A file, link or folder in a tree."""

    @property
    def name(self) -> str:
        """The entry's name, spelled as in the grid."""

    @property
    def location(self) -> str:
        """The entry's full path: a local path or a grid path, depending on its side of the
        transfer.
        """

    @property
    def entry_info(self) -> EntryInfo: ...


S = TypeVar("S", bound=Entry)
"""The entry type of the source tree."""
T = TypeVar("T", bound=Entry)
"""The entry type of the target tree, or of the tree that is being defined."""
T_contra = TypeVar("T_contra", bound=Entry, contravariant=True)


class FolderPair(NamedTuple):
    """A folder that is being transferred."""

    source: str
    """The folder's location in the source."""
    target: str
    """The folder's location in the target."""
    inner: str
    """The folder's path below the root, with a trailing slash; empty for the root."""
    is_new: bool
    """Whether the target folder is known to be empty."""


@dataclass(slots=True)
class Pair(Generic[S, T]):
    """The source and target entries that have the same name. Either may be missing.

    :ivar source_info: the source's metadata, as the target would store it.
    :ivar target_info: the target's metadata, or None if the entry is missing or has been removed.
    """

    folder: FolderPair
    name: str
    source: S | None
    target: T | None
    source_info: EntryInfo | None
    target_info: EntryInfo | None

    @property
    def inner(self) -> str:
        """The entry's path relative to the folder that is being transferred."""
        return self.folder.inner + self.name

    @property
    def size(self) -> int:
        """The number of bytes to transfer."""
        return self.source_info.size if self.source_info else 0


@dataclass(frozen=True, slots=True)
class ListingPage(Generic[T]):
    """One page of a folder's listing, without the excluded entries.

    :ivar entries: the entries, sorted by name unless this is the only page.
    :ivar last: the name up to which the listing is now complete; None on the last page.
    :ivar left_out: an error for each entry that was omitted because it cannot be transferred.
    :ivar unreadable: the names of omitted entries that exist, so the target must keep them.
    :ivar failures: errors that make the transfer incomplete.
    """

    entries: Sequence[T]
    last: str | None = None
    left_out: Sequence[GridError] = ()
    unreadable: Set[str] = frozenset()
    failures: Sequence[GridError] = ()


class LinkOutcome(Enum):
    """The outcome of making a hard link in the target: it already existed, was just created, or is
    impossible.
    """

    ALREADY = auto()
    NOW = auto()
    IMPOSSIBLE = auto()
    """The file must be transferred separately."""


class Backups(Protocol[T_contra]):
    """A folder that keeps the files which a transfer replaces or deletes."""

    inner: str
    """The backup folder's path below the target's root; empty if it is outside the target."""

    async def save(self, entry: T_contra, inner: str) -> None:
        """Copy a file or link to the relative path `inner` in the backup folder, replacing an
        earlier backup.
        """


class FileTree(ABC, Generic[T, S]):
    """One side of a transfer. It has entries of type `T`, and can store sources of type `S`.

    A tree serves one transfer. In a dry run, no method that changes it is called.

    :ivar root: the location of the folder that is transferred.
    :ivar backups: keeps the files that are replaced or deleted.
    :ivar file_system: how the tree stores names and times; known after :meth:`make_root`.
    :ivar keeps_hard_links: whether the tree can store several names of one file.
    """

    root: str
    backups: Backups[T] | None = None
    file_system = FileSystem()
    keeps_hard_links = True

    # As the source

    @abstractmethod
    async def read_root(self) -> T:
        """Return the root folder.

        :raises GridError: if it cannot be the source of this transfer.
        """

    @abstractmethod
    def list_source(self, folder: FolderPair) -> AsyncIterator[ListingPage[T]]:
        """Yield the entries of a folder on the source side of the transfer, in one or more
        pages.
        """

    async def prefetch(self, folder: FolderPair, entries: Sequence[T]) -> Sequence[T]:
        """Return the same entries with data preloaded, such as manifests, that is cheaper to fetch
        in bulk.
        """
        return entries

    @abstractmethod
    def hard_link_key(self, entry: T) -> Hashable | None:
        """Return a value that all names of one file share; None if the entry has no other name."""

    @abstractmethod
    async def usage(self) -> Usage:
        """Count the files and bytes in the source tree that the transfer would list."""

    # As the target

    @abstractmethod
    async def make_root(self, source: EntryInfo) -> bool:
        """Create the root folder if it is missing, and return whether it was missing.

        This is also called in a dry run, and then changes nothing.
        """

    @abstractmethod
    def list_target(
        self, folder: FolderPair, only: Sequence[S] | None
    ) -> AsyncIterator[ListingPage[T]]:
        """Yield the entries of a folder on the target side of the transfer, in one or more pages.

        :param only: if given, entries with other names may be omitted.
        """

    @abstractmethod
    def location_of(self, pair: Pair[S, T]) -> str:
        """Return the path that the entry `pair` has, or will have, on the target side of the
        transfer.
        """

    @abstractmethod
    async def make_folder(self, pair: Pair[S, T]) -> bool:
        """Create a folder or update its attributes, and return whether it is new."""

    @abstractmethod
    async def compare(self, pairs: Sequence[Pair[S, T]]) -> Sequence[bool | GridError]:
        """Return for each pair of files whether their contents are the same."""

    @abstractmethod
    async def write(
        self, pairs: Sequence[Pair[S, T]], window: Window, sent: Callable[[Pair[S, T]], None]
    ) -> None:
        """Write the source's files and links to this tree, directly or as tasks in `window`.

        Each one is counted as ended in the transfer's report, whether it succeeds or fails.

        :param sent: called for each pair that was stored.
        """

    def has_extra_attributes(self, pair: Pair[S, T]) -> bool:
        """Return whether the target's attributes other than those in :class:`EntryInfo` already
        match the source's.
        """
        return True

    @abstractmethod
    async def set_attributes(self, pair: Pair[S, T]) -> None:
        """Give an unchanged file or link the permissions and time of its source."""

    @abstractmethod
    async def remove(self, pair: Pair[S, T]) -> None:
        """Remove the target's entry, except for excluded entries below it."""

    async def back_up(self, pair: Pair[S, T]) -> None:
        """Copy the target's file or link to the backup folder, if there is one."""
        target, entry_info = pair.target, pair.target_info
        if (
            self.backups is not None
            and target
            and entry_info
            and entry_info.kind in ("file", "link")
        ):
            await self.backups.save(target, pair.inner)

    @abstractmethod
    def plan_hard_links(self, groups: Sequence[Sequence[Pair[S, T]]]) -> None:
        """Register the groups of hard links. Each group lists the names of one file."""

    @abstractmethod
    def note_unchanged(self, pair: Pair[S, T]) -> None:
        """Record that a target file already matches its source, so that its other names can be
        hard-linked to it.
        """

    @abstractmethod
    async def link(self, pair: Pair[S, T], first: Pair[S, T]) -> LinkOutcome:
        """Make `pair` a hard link to `first`, backing up the file that it replaces."""

    @abstractmethod
    async def finish(self, *, has_failures: bool) -> None:
        """Clean up the target side after the transfer has processed its last entry."""
