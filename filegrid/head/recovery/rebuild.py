"""Rebuild a namespace from the chunks on the chunk servers and the newest backup, if any.

A version is skipped as abandoned if the backup shows that its session ended without publishing it.
Any other version missing from the backup is newer than the backup. Complete versions get their
recorded path, and the newest wins if several claim it. Displaced and incomplete versions go to
``/lost+found``, so no data is discarded.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from dataclasses import dataclass, field

from filegrid.errors import InvalidPath, InvalidRequest
from filegrid.head.recovery.salvage import Salvage, SalvagedVersion
from filegrid.head.state.attributes import checked
from filegrid.head.state.contents import Contents
from filegrid.head.state.schema import ROOT, RegisterFile, set_level
from filegrid.head.state.sessions import all_sessions, get_session, was_opened
from filegrid.head.state.tree import FolderTree
from filegrid.levels import Level
from filegrid.model import Chunk, ChunkLayout, digest_over, join_path, session_of, split_path
from filegrid.protocol.wire.values_pb2 import Publish

LOST = "lost+found"

MAX_LOST_NAME_BYTES = 200
"""The bytes kept of a name in /lost+found. The content id follows, within the 255-byte limit."""

_IS_CONTENT = "SELECT 1 FROM contents WHERE content_id = ?"
_IS_NAMED = "SELECT 1 FROM chunks WHERE chunk_id = ? LIMIT 1"
_CONTENTS_OF_CHUNKS = """SELECT content_id, chunk_id FROM chunks JOIN contents USING (content_id)
    WHERE chunk_id <> x''"""


@dataclass(slots=True)
class RebuildResult:
    """The counts of files recovered, abandoned and damaged, and the /lost+found paths, after the
    namespace was rebuilt from the chunk servers.
    """

    found: int = 0
    """The number of versions missing from the backup that were recovered at their paths."""
    lost: list[str] = field(default_factory=list)
    """The paths created under /lost+found."""
    given_up: int = 0
    """The number of versions whose upload had been abandoned when the backup was made."""
    lacking: int = 0
    """The number of files in the backup that have missing chunks."""


def initialize_empty_state(database: sqlite3.Connection, grid_id: str) -> None:
    """Initialize an empty metadata database for a rebuild without a backup.

    The database appears to have applied one log entry.
    """
    registers = RegisterFile(database)
    registers.now.grid_id = grid_id
    registers.now.applied_epoch = registers.now.applied_index = 1
    registers.save()


def rebuild(database: sqlite3.Connection, salvage: Salvage, *, replication: int) -> RebuildResult:
    """Add the file versions found on chunk servers to a metadata database. This blocks.

    :param replication: the default for versions that do not record their replication.
    """
    work = _Rebuilder(database, replication)
    database.execute("BEGIN IMMEDIATE")
    work.end_uploads()
    work.merge_extents(salvage)
    work.rebuilt.lacking = len(
        {
            content_id
            for content_id, chunk_id in database.execute(_CONTENTS_OF_CHUNKS)
            if chunk_id not in salvage.chunk_ids
        }
    )
    for version in sorted(salvage.versions(), key=lambda one: (one.written_ms, one.content_id)):
        work.add(version)
    work.finish()
    database.execute("COMMIT")
    return work.rebuilt


class _Rebuilder:
    """Adds the file versions found on chunk servers to a metadata database, in the caller's
    transaction.
    """

    def __init__(self, database: sqlite3.Connection, replication: int) -> None:
        self.rebuilt = RebuildResult()
        self._database = database
        self._replication = replication
        self._registers = RegisterFile(database)
        self._tree = FolderTree(database, self._registers)
        self._contents = Contents(database, self._registers)
        self._lost: tuple[int, str] | None = None
        self._level = Level.FIRST

    def end_uploads(self) -> None:
        """Drop the backup's unfinished uploads. The scan of the chunk servers finds their
        chunks.
        """
        for session in all_sessions(self._database):
            self._contents.end_uploads(session)

    def merge_extents(self, salvage: Salvage) -> None:
        """Point the backup's files at merged chunks, if the extents (separately stored appends)
        that they list were merged and deleted after the backup was made.
        """
        for last_part, index, chunk in salvage.merged_chunks():
            self._contents.merge_extents(last_part, index, chunk, [])

    def finish(self) -> None:
        self._tree.end()
        now = self._registers.now
        if self._level > now.level:  # heads of older releases must reject this state
            now.level = self._level
            set_level(self._database, now.level)
        self._registers.save()

    def add(self, version: SalvagedVersion) -> None:
        if self._is(_IS_CONTENT, version.content_id):
            return
        session = session_of(version.content_id)
        if was_opened(self._registers.now, session) and not get_session(self._database, session):
            self.rebuilt.given_up += 1
            return
        chunks = [chunk for run in version.runs.values() for chunk in run]
        if all(self._is(_IS_NAMED, one.id) for chunk in chunks for one in chunk.stored):
            return  # an append with no surviving chunks of its own
        if not version.whole:
            self._save_incomplete(version)
        elif (place := self._place(version)) is not None:
            self._add_file(*place, version.content_id, version, chunks)
            self.rebuilt.found += 1
        else:
            folder, path = self._lost_folder()
            name = _lost_name(version.path, version.content_id)
            self._add_file(folder, name, version.content_id, version, chunks)
            self.rebuilt.lost.append(f"{path}/{name.decode()}")

    def _place(self, version: SalvagedVersion) -> tuple[int, bytes] | None:
        """Prepare a recovered file version's path, moving any older file there to /lost+found.
        Return the parent folder's id and the name, or None if the path cannot be used.
        """
        try:
            names = split_path(version.path)
        except InvalidPath:
            return None
        if not names:
            return None
        folder = ROOT
        for name in names[:-1]:
            found = self._tree.child(folder, name.encode())
            if found is not None and not found.is_folder:
                return None
            folder = found.id if found is not None else self._add_folder(folder, name, version)
        last = names[-1].encode()
        there = self._tree.child(folder, last)
        if there is not None:
            if there.is_folder or there.mtime_ms > version.written_ms:
                return None
            lost, path = self._lost_folder()
            aside = _lost_name(join_path(names), there.content_id or b"")
            self._tree.move(there, lost, aside)
            self.rebuilt.lost.append(f"{path}/{aside.decode()}")
        return folder, last

    def _save_incomplete(self, version: SalvagedVersion) -> None:
        """Save a file version with missing chunks in /lost+found, as one file per run of
        consecutive chunks.
        """
        folder, path = self._lost_folder()
        name = _lost_name(version.path, version.content_id).decode()
        parts = self._add_folder(folder, name, version)
        for first, run in version.runs.items():
            # Use one of the run's chunk ids as the content id. If all are taken, another version
            # with the same chunks has already saved this run.
            ids = (one.id for chunk in run for one in chunk.stored)
            if content_id := next((one for one in ids if not self._is(_IS_CONTENT, one)), None):
                self._add_file(parts, f"from-chunk-{first:08}".encode(), content_id, version, run)
        self.rebuilt.lost.append(f"{path}/{name}/")

    def _add_folder(self, parent: int, name: str, version: SalvagedVersion) -> int:
        return self._tree.add_folder(
            parent,
            name.encode(),
            mtime_ms=version.written_ms,
            version=self._registers.now.applied_index,
        )

    def _add_file(
        self,
        folder: int,
        name: bytes,
        content_id: bytes,
        version: SalvagedVersion,
        chunks: Sequence[Chunk],
    ) -> None:
        publish = Publish(
            content_id=content_id,
            size=sum(chunk.length for chunk in chunks),
            digest=digest_over(chunk.digest for chunk in chunks),
            replication=version.replication or self._replication,
            chunk_bytes=version.chunk_bytes,
        )
        stored = [one.id for chunk in chunks for one in chunk.stored]
        shared = sum(self._is(_IS_NAMED, one) for one in stored)
        for one in stored:
            self._contents.forget_released(one, may_be_named=False)  # referenced again
        attributes = _attributes(version) if version.whole else None
        if attributes is not None:
            self._level = max(self._level, Level.ATTRIBUTES)
        elif any(chunk.layout is ChunkLayout.EXTENTS for chunk in chunks):
            self._level = max(self._level, Level.PARTS)
        node = self._tree.add_file(
            folder,
            name,
            publish,
            replication=publish.replication,
            chunk_count=len(chunks),
            mtime_ms=version.written_ms,
            version=self._registers.now.applied_index,
            attributes=attributes,
        )
        self._contents.publish(
            publish,
            node,
            asked=False,  # chunks do not record this, so the folder's policy applies
            base=b"",
            chunks=chunks,
        )
        self._registers.now.chunks -= shared
        # Later versions may share chunks with this one, or claim its path.
        self._contents.write()
        self._tree.reread()

    def _lost_folder(self) -> tuple[int, str]:
        """Return the id and path of /lost+found, creating the folder on first use."""
        if self._lost is None:
            name, number = LOST, 0
            while (there := self._tree.child(ROOT, name.encode())) and not there.is_folder:
                number += 1
                name = f"{LOST}.{number}"
            folder = there.id if there else self._tree.add_folder(
                ROOT, name.encode(), mtime_ms=0, version=self._registers.now.applied_index
            )  # fmt: skip
            self._lost = folder, f"/{name}"
        return self._lost

    def _is(self, question: str, unique_id: bytes) -> bool:
        return self._database.execute(question, (unique_id,)).fetchone() is not None


def _attributes(version: SalvagedVersion) -> bytes | None:
    """Return a version's serialized attributes, or None if they are missing or invalid."""
    if version.attributes is None:
        return None
    try:
        return checked(version.attributes, version.path) or None
    except InvalidRequest:
        return None


def _lost_name(path: str, content_id: bytes) -> bytes:
    """Return a unique name for /lost+found, based on the original file name."""
    name = path.rpartition("/")[2].encode("utf-8", "replace").replace(b"\0", b"_")
    kept = name[:MAX_LOST_NAME_BYTES].decode("utf-8", "ignore") or "unnamed"
    return f"{kept}.{content_id.hex()}".encode()
