"""A namespace made of what chunk servers hold, on top of the newest backup where there is one.

What a version's session tells is used first: one that the backup saw end without publishing it was
given up. Everything else that is not in the backup is newer than it. Whole versions get their path,
the newest where several claim one; what has to give way, and what is not whole, goes to
``/lost+found``: nothing is thrown away.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from dataclasses import dataclass, field

from filegrid.errors import InvalidPath, InvalidRequest
from filegrid.head.recovery.salvage import Salvage, Version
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
"""Of the old name; the version's id follows, and names have 255 bytes at most."""

_IS_CONTENT = "SELECT 1 FROM contents WHERE content_id = ?"
_IS_NAMED = "SELECT 1 FROM chunks WHERE chunk_id = ? LIMIT 1"
_CONTENTS_OF_CHUNKS = """SELECT content_id, chunk_id FROM chunks JOIN contents USING (content_id)
    WHERE chunk_id <> x''"""


@dataclass(slots=True)
class Rebuilt:
    """What came of it."""

    found: int = 0
    """Versions that the backup did not have and that got their path."""
    lost: list[str] = field(default_factory=list)
    """What was put under /lost+found."""
    given_up: int = 0
    """Versions whose upload had ended, unpublished, when the backup was made."""
    lacking: int = 0
    """Files of the backup of which chunks are not there."""


def begin_anew(database: sqlite3.Connection, grid_id: str) -> None:
    """Make an empty state a grid's own, as if its log had had one entry; there is no backup."""
    registers = RegisterFile(database)
    registers.now.grid_id = grid_id
    registers.now.applied_epoch = registers.now.applied_index = 1
    registers.save()


def rebuild(database: sqlite3.Connection, salvage: Salvage, *, replication: int) -> Rebuilt:
    """Add what was salvaged to a state. Blocks.

    :param replication: for versions that do not say it.
    """
    work = _Rebuilding(database, replication)
    database.execute("BEGIN IMMEDIATE")
    work.end_uploads()
    work.make_whole(salvage)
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


class _Rebuilding:
    """One rebuild, in the transaction of its caller."""

    def __init__(self, database: sqlite3.Connection, replication: int) -> None:
        self.rebuilt = Rebuilt()
        self._database = database
        self._replication = replication
        self._registers = RegisterFile(database)
        self._tree = FolderTree(database, self._registers)
        self._contents = Contents(database, self._registers)
        self._lost: tuple[int, str] | None = None
        self._level = Level.FIRST

    def end_uploads(self) -> None:
        """What was staged when the backup was made is found again among the chunks."""
        for session in all_sessions(self._database):
            self._contents.end_uploads(session)

    def make_whole(self, salvage: Salvage) -> None:
        """Files of the backup may name parts that were put together, and collected, since."""
        for last_part, index, chunk in salvage.made_whole():
            self._contents.make_whole(last_part, index, chunk, [])

    def finish(self) -> None:
        self._tree.end()
        now = self._registers.now
        if self._level > now.level:  # heads that do not know what is in there must not take it
            now.level = self._level
            set_level(self._database, now.level)
        self._registers.save()

    def add(self, version: Version) -> None:
        if self._is(_IS_CONTENT, version.content_id):
            return
        session = session_of(version.content_id)
        if was_opened(self._registers.now, session) and not get_session(self._database, session):
            self.rebuilt.given_up += 1
            return
        chunks = [chunk for run in version.runs.values() for chunk in run]
        if all(self._is(_IS_NAMED, one.id) for chunk in chunks for one in chunk.stored):
            return  # an append that kept nothing of its own
        if not version.whole:
            self._keep_parts(version)
        elif (place := self._place(version)) is not None:
            self._add_file(*place, version.content_id, version, chunks)
            self.rebuilt.found += 1
        else:
            folder, path = self._lost_folder()
            name = _lost_name(version.path, version.content_id)
            self._add_file(folder, name, version.content_id, version, chunks)
            self.rebuilt.lost.append(f"{path}/{name.decode()}")

    def _place(self, version: Version) -> tuple[int, bytes] | None:
        """The folder and name of its path, made free; None where something else keeps it."""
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

    def _keep_parts(self, version: Version) -> None:
        """What there is of a version that is not whole: each run of its chunks as a file."""
        folder, path = self._lost_folder()
        name = _lost_name(version.path, version.content_id).decode()
        parts = self._add_folder(folder, name, version)
        for first, run in version.runs.items():
            # The id of one of its chunks, which is no content's; unless it is another part's, of a
            # version that kept the same chunks: then that one will do.
            ids = (one.id for chunk in run for one in chunk.stored)
            if content_id := next((one for one in ids if not self._is(_IS_CONTENT, one)), None):
                self._add_file(parts, f"from-chunk-{first:08}".encode(), content_id, version, run)
        self.rebuilt.lost.append(f"{path}/{name}/")

    def _add_folder(self, parent: int, name: str, version: Version) -> int:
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
        version: Version,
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
            self._contents.forget_released(one, may_be_named=False)  # it is named again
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
            asked=False,  # no chunk says so: it follows the policy of its folder from now on
            base=b"",
            chunks=chunks,
        )
        self._registers.now.chunks -= shared
        # Of the versions to come some share chunks with this one, or want its path.
        self._contents.write()
        self._tree.reread()

    def _lost_folder(self) -> tuple[int, str]:
        """Its number and path; made when it is needed first."""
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


def _attributes(version: Version) -> bytes | None:
    """As they are stored; None where there are none that can be."""
    if version.attributes is None:
        return None
    try:
        return checked(version.attributes, version.path) or None
    except InvalidRequest:
        return None


def _lost_name(path: str, content_id: bytes) -> bytes:
    """A name that tells where it was, and is nobody else's."""
    name = path.rpartition("/")[2].encode("utf-8", "replace").replace(b"\0", b"_")
    kept = name[:MAX_LOST_NAME_BYTES].decode("utf-8", "ignore") or "unnamed"
    return f"{kept}.{content_id.hex()}".encode()
