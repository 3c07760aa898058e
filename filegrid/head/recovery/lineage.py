"""Create the first head's data folder of a restored grid from an earlier metadata database (R12).

A restore starts a new lineage: a history that continues from the end of that database under a
higher lineage number. Chunk servers accept the new lineage and fence off the heads of the old one.
Uploads in flight are aborted.
"""

from __future__ import annotations

import random
import sqlite3
from collections.abc import Callable, Iterable
from contextlib import closing
from dataclasses import dataclass

from filegrid.errors import AlreadyExists, InvalidRequest, WrongGrid
from filegrid.head.log.journal import Journal
from filegrid.head.state.contents import Contents
from filegrid.head.state.grants import keep_closed
from filegrid.head.state.revocations import merge_revocations
from filegrid.head.state.schema import RegisterFile, Registers, open_schema, set_level
from filegrid.head.state.sessions import MAX_LINEAGE, Sessions, all_sessions
from filegrid.levels import Level
from filegrid.model import Identity, Role
from filegrid.protocol.wire.access_pb2 import Revocation
from filegrid.runtime import Disk
from filegrid.storage.data_folder import DataFolder
from filegrid.storage.disk import grid_errors

STATE = "namespace.sqlite"
"""The file name of the metadata database in a head's data folder."""

LOG = "log"

_PIECE_BYTES = 1024 * 1024
_FOUNDING_BYTES = 16
_EXPECT_VOTERS = "INSERT OR IGNORE INTO heads SELECT name, '', 1 FROM voters WHERE name <> ?"
_DROP_REMOVED_HEADS = "DELETE FROM heads WHERE NOT wanted"
_FORGET_ADDRESSES = "UPDATE heads SET address = ''"
_DROP_VOTERS = "DELETE FROM voters"
_ADD_VOTER = "INSERT INTO voters VALUES (?, ?)"
_DROP_INVITATIONS = "DELETE FROM invitations"


@dataclass(frozen=True, slots=True, kw_only=True)
class NewLineage:
    """The identity of the first head of a restored grid, which starts a new lineage.

    :ivar had_grants: whether the old grid had access control. If the restored database has no
        grants they were lost, and only operators have access until they create new ones.
    """

    grid_id: str
    name: str
    lineage: int
    rng: random.Random
    had_grants: bool = False


def open_image(disk: Disk, path: str, read: Callable[[int, int], bytes]) -> sqlite3.Connection:
    """Write a backup's database to `path` and open it. This blocks.

    :param read: returns up to a number of bytes from an offset, and fewer only at the end.
    :raises UnsupportedVersion: if this release cannot read the database.
    """
    with grid_errors(path):
        offset = 0
        with closing(disk.create(path)) as file:
            while data := read(_PIECE_BYTES, offset):
                file.pwrite([data], offset)
                offset += len(data)
            file.datasync()
        disk.sync_folder(path.rpartition("/")[0])
        database = disk.database(path)
        open_schema(database)
    return database


def begin_lineage(
    disk: Disk,
    path: str,
    birth: NewLineage,
    fill: Callable[[str], sqlite3.Connection],
    revoked: Iterable[Revocation] = (),
    nodes: Iterable[str] = (),
) -> Registers:
    """Create the data folder `path` for the first head of a restored grid. This blocks.

    A crash leaves the folder unusable, so the caller renames it into place once it is complete.

    :param fill: creates the initial metadata database at the given path.
    :param revoked: revocations to add to those in the database.
    :param nodes: the nodes of the new grid, whose certificates must remain valid.
    :returns: the new database's registers.
    :raises AlreadyExists: if the folder already holds a metadata database.
    :raises WrongGrid: if the database belongs to another grid.
    :raises InvalidRequest: if the new lineage number is not higher than the database's.
    """
    head = Identity(grid_id=birth.grid_id, role=Role.HEAD, name=birth.name)
    folder = DataFolder.open(disk, path, identity=head, create=True, rng=birth.rng)
    try:
        state = folder.within(STATE)
        with grid_errors(state):
            if disk.exists(state):
                raise AlreadyExists(
                    "this head's data folder already contains a metadata database", path
                )
            with closing(fill(state)) as database:
                merge_revocations(database, revoked, nodes)
                registers = _adopt_state(database, birth, folder.incarnation)
        with closing(Journal.open(disk, folder.within(LOG))) as log:
            log.begin_at(registers.applied_index + 1)
    finally:
        folder.close()
    return registers


def _adopt_state(database: sqlite3.Connection, birth: NewLineage, incarnation: bytes) -> Registers:
    file = RegisterFile(database)
    now = file.now
    if now.grid_id != birth.grid_id:
        raise WrongGrid(f"the metadata belongs to grid {now.grid_id}, not to grid {birth.grid_id}")
    if not now.lineage < birth.lineage <= MAX_LINEAGE:
        raise InvalidRequest(
            f"the new lineage {birth.lineage} must be higher than the restored "
            f"metadata's lineage {now.lineage}"
        )
    database.execute("BEGIN IMMEDIATE")
    contents, sessions = Contents(database, file), Sessions(database, file)
    for session in all_sessions(database):
        contents.end_uploads(session)
        sessions.end(session)
    # The other heads are expected back by name, without votes (R2). Their addresses are dropped,
    # so that a trial restore never dials the live grid or sends its clients there.
    database.execute(_EXPECT_VOTERS, (birth.name,))
    database.execute(_DROP_REMOVED_HEADS)
    database.execute(_FORGET_ADDRESSES)
    database.execute(_DROP_VOTERS)
    database.execute(_ADD_VOTER, (birth.name, incarnation))
    database.execute(_DROP_INVITATIONS)  # they may since have been used or revoked
    if birth.had_grants:
        keep_closed(database)
        now.level = max(now.level, Level.RIGHTS)
        set_level(database, now.level)
    now.lineage, now.forgotten_lineage = birth.lineage, 0
    now.revocations += 1  # the list may have changed
    now.founding = birth.rng.randbytes(_FOUNDING_BYTES).hex()
    file.save()
    database.execute("COMMIT")
    database.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    return now
