"""The metadata types that the client returns."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Literal, NamedTuple

from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire import values_pb2 as wire

MILLISECONDS = 1000
NANOSECONDS = 1_000_000_000

NO_METADATA: Mapping[str, str] = {}


class Stat(NamedTuple):
    """A snapshot of the metadata of a file, link or folder.

    It is a named tuple because that takes half as long to create, which matters in long listings.
    """

    path: str
    kind: Literal["file", "folder", "link"]
    size: int
    """The size in bytes; 0 for a folder."""
    mtime: float
    """The time at which this version was stored, in seconds since 1970, by the leader's clock."""
    replication: int
    """The target number of replicas of each chunk; 0 for a folder."""
    digest: str
    """The hexadecimal digest of the file's chunk digests; empty for a folder."""
    version: int
    """A number that increases with every change to the entry at this path."""
    chunk_bytes: int
    chunk_count: int
    content_id: bytes
    """The unique id of this version of the content."""
    mode: int | None = None
    """The nine permission bits, or None if they were never set."""
    modified_ns: int | None = None
    """The modification time set by the writer, in nanoseconds since 1970, or None."""
    target: str = ""
    """The target of a symbolic link; otherwise empty."""
    content_type: str = ""
    metadata: Mapping[str, str] = NO_METADATA
    md5: str = ""
    """The hexadecimal MD5 of the content if the writer supplied it; otherwise empty."""
    changed_ns: int | None = None
    """The status change time (ctime) that a mount recorded, in nanoseconds since 1970, or None."""

    @property
    def name(self) -> str:
        """The last component of the path; empty for the root."""
        return self.path.rpartition("/")[2]

    @property
    def modified(self) -> float | None:
        """The modification time set by the writer, in seconds since 1970, or None."""
        return None if self.modified_ns is None else self.modified_ns / NANOSECONDS

    @property
    def dated_ns(self) -> int:
        """The writer's modification time, or else the storage time, in nanoseconds since 1970."""
        return self.came_ns if self.modified_ns is None else self.modified_ns

    @property
    def came_ns(self) -> int:
        """The time at which this version was stored, in nanoseconds since 1970."""
        return round(self.mtime * MILLISECONDS) * (NANOSECONDS // MILLISECONDS)

    @property
    def is_folder(self) -> bool:
        return self.kind == "folder"

    @classmethod
    def from_wire(cls, node: wire.Node) -> Stat:
        """Convert a protobuf node, with positional arguments for speed in large listings."""
        kind: Literal["file", "folder", "link"]
        kind = "folder" if node.kind == wire.NODE_KIND_FOLDER else "file"
        found = (
            node.size,
            node.mtime_ms / MILLISECONDS,
            node.replication,
            node.digest.hex(),
            node.version,
            node.chunk_bytes,
            node.chunk_count,
            node.content_id,
        )
        if not node.HasField("attributes"):
            return cls(node.path, kind, *found)
        attrs = node.attributes
        link = attrs.link
        return cls(
            node.path,
            "link" if link else kind,
            *found,
            attrs.mode if attrs.HasField("mode") else None,
            attrs.modified_ns if attrs.HasField("modified_ns") else None,
            os.fsdecode(link) if link else "",
            attrs.content_type,
            dict(attrs.metadata) if attrs.metadata else NO_METADATA,
            attrs.md5.hex(),
            attrs.changed_ns if attrs.HasField("changed_ns") else None,
        )

    def document(self) -> dict[str, Any]:
        """Return the entry as `filegrid ls --json` prints it."""
        return {
            "path": self.path,
            "name": self.name,
            "kind": self.kind,
            "size": self.size,
            "mtime": self.mtime,
            "replication": self.replication,
            "digest": self.digest,
            "version": self.version,
            "mode": self.mode,
            "modified": self.modified,
            "target": self.target or None,
            "content_type": self.content_type or None,
            "metadata": dict(self.metadata),
            "md5": self.md5 or None,
        }

    def attributes(self) -> wire.Attributes:
        """Return the attributes as a message that can be modified and written back.

        `changed_ns` is omitted, because writing the attributes is itself a change.
        """
        return wire.Attributes(
            mode=self.mode,
            modified_ns=self.modified_ns,
            link=os.fsencode(self.target),
            content_type=self.content_type,
            metadata=self.metadata,
            md5=bytes.fromhex(self.md5),
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyPage:
    """One page of an S3-style listing. Keys and groups are each sorted in byte order."""

    keys: list[Stat]
    """The files, and any requested folders, whose keys end with a slash."""
    groups: list[str]
    """The common prefixes, each up to the delimiter."""
    after: str | None
    """The `after` value for the next page; None if this is the last page."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Trashed:
    """A file, or a folder with its contents, in the trash."""

    id: int
    path: str
    """The path from which the item was removed."""
    kind: Literal["file", "folder"]
    files: int
    bytes: int
    removed: float
    """The time of removal, in seconds since 1970."""
    left_seconds: float
    """The time until the item is deleted permanently."""

    @classmethod
    def from_wire(cls, entry: head_pb2.TrashEntry) -> Trashed:
        return cls(
            id=entry.trash_id,
            path=entry.path,
            kind="folder" if entry.kind == wire.NODE_KIND_FOLDER else "file",
            files=entry.files,
            bytes=entry.bytes,
            removed=entry.removed_ms / MILLISECONDS,
            left_seconds=entry.left_ms / MILLISECONDS,
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class FolderPolicy:
    """The policy and usage of a folder tree. A field is None if this folder does not set it."""

    path: str
    replication: int | None
    spread: Literal["rack", "host"] | None
    trash_seconds: int | None
    quota_bytes: int | None
    quota_files: int | None
    used_bytes: int
    used_files: int

    @classmethod
    def from_wire(cls, one: head_pb2.FolderPolicy) -> FolderPolicy:
        spread: Literal["rack", "host"] = "host" if one.spread == wire.SPREAD_HOST else "rack"
        return cls(
            path=one.path,
            replication=one.replication if one.HasField("replication") else None,
            spread=spread if one.HasField("spread") else None,
            trash_seconds=one.trash_seconds if one.HasField("trash_seconds") else None,
            quota_bytes=one.quota_bytes if one.HasField("quota_bytes") else None,
            quota_files=one.quota_files if one.HasField("quota_files") else None,
            used_bytes=one.used_bytes,
            used_files=one.used_files,
        )
