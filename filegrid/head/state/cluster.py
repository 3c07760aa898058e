"""The log commands that create the grid and change its heads, chunk servers and feature level."""

from __future__ import annotations

import sqlite3

from filegrid.errors import AlreadyExists, InvalidRequest
from filegrid.head.state import events
from filegrid.head.state.membership import MAX_HEADS
from filegrid.head.state.schema import RegisterFile, set_level
from filegrid.head.state.sessions import MAX_LINEAGE
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.protocol.wire.backup_pb2 import DiscardUnknown
from filegrid.protocol.wire.health_pb2 import Event

_SERVER = "SELECT incarnation, rack, address FROM servers WHERE name = ?"
_STANDING = "SELECT standing FROM servers WHERE name = ?"
_DROP_VOTERS = "DELETE FROM voters"
_ADD_VOTER = "INSERT INTO voters VALUES (?, ?)"
_SET_HEAD = """INSERT INTO heads VALUES (?, ?, ?)
    ON CONFLICT (name) DO UPDATE SET address = excluded.address, wanted = excluded.wanted"""
_DROP_HEAD = """INSERT INTO heads VALUES (?, '', 0) ON CONFLICT (name) DO UPDATE SET wanted = 0"""
_IS_HEAD = """SELECT 1 FROM voters WHERE name = ?1
    UNION SELECT 1 FROM heads WHERE name = ?1"""
_COUNT_HEADS = """SELECT count(*) FROM (
        SELECT name FROM voters UNION SELECT name FROM heads WHERE wanted
    ) WHERE name <> ?"""
_ANOTHER_HEAD = """SELECT 1 FROM voters
    WHERE name <> ? AND name NOT IN (SELECT name FROM heads WHERE NOT wanted)"""
_SEE_STATUS = "see 'filegrid status'"
_SET_SERVER = """INSERT INTO servers (name, incarnation, rack, address) VALUES (?, ?, ?, ?)
    ON CONFLICT (name) DO UPDATE SET incarnation = excluded.incarnation, rack = excluded.rack,
    address = excluded.address"""
_SET_STANDING = "UPDATE servers SET standing = ?1 WHERE name = ?2 AND standing <> ?1"


class ClusterCommands:
    """The handlers of the log commands that concern the cluster rather than its files."""

    def __init__(self, database: sqlite3.Connection, registers: RegisterFile) -> None:
        self._database = database
        self._registers = registers

    def create_grid(self, change: journal.CreateGrid, entry: journal.Entry) -> journal.Outcome:
        now = self._registers.now
        if now.grid_id:
            raise AlreadyExists("the grid has already been created", now.grid_id)  # R1
        if not change.grid_id or not 0 < change.lineage <= MAX_LINEAGE:
            raise InvalidRequest(
                "cannot create a grid without an id and a valid lineage", change.grid_id
            )
        now.grid_id, now.lineage = change.grid_id, change.lineage
        now.founding = change.founding.hex()
        return journal.Outcome(count=1)

    def discard_unknown(self, change: DiscardUnknown, entry: journal.Entry) -> journal.Outcome:
        now = self._registers.now
        now.forgotten_lineage = now.lineage - 1
        return journal.Outcome(count=1)

    def barrier(self, change: journal.Barrier, entry: journal.Entry) -> journal.Outcome:
        elected = Event(
            kind=Event.KIND_ELECTION,
            epoch=entry.epoch,
            node=change.leader,
            at_ms=entry.command.wall_ms,
        )
        events.note(self._database, [elected])
        return journal.Outcome()

    def note(self, change: journal.Note, entry: journal.Entry) -> journal.Outcome:
        return journal.Outcome(count=events.note(self._database, change.events))

    def register_server(
        self, change: journal.RegisterServer, entry: journal.Entry
    ) -> journal.Outcome:
        row = (change.incarnation, change.rack, change.address)
        if self._database.execute(_SERVER, (change.name,)).fetchone() == row:
            return journal.Outcome(count=0)
        self._database.execute(_SET_SERVER, (change.name, *row))
        return journal.Outcome(count=1)

    def set_standing(self, change: journal.SetStanding, entry: journal.Entry) -> journal.Outcome:
        """Set whether chunk servers are serving, draining or drained.

        A change to "drained" is ignored if the drain has been cancelled.
        """
        if change.standing not in journal.Standing.values():
            raise InvalidRequest(
                "this release does not support that drain state", str(change.standing)
            )
        count = 0
        for name in change.servers:
            before = self._database.execute(_STANDING, (name,)).fetchone()
            if before is None or (
                change.standing == journal.STANDING_DRAINED
                and before[0] == journal.STANDING_SERVING
            ):
                continue
            count += self._database.execute(_SET_STANDING, (change.standing, name)).rowcount
        return journal.Outcome(count=count)

    def add_head(self, change: wire.AddHead, entry: journal.Entry) -> journal.Outcome:
        count = self._database.execute(_COUNT_HEADS, (change.name,)).fetchone()[0]
        if count >= MAX_HEADS:
            raise InvalidRequest(f"a grid can have at most {MAX_HEADS} heads", change.name)
        self._database.execute(_SET_HEAD, (change.name, change.address, 1))
        return journal.Outcome(count=1)

    def remove_head(self, change: wire.RemoveHead, entry: journal.Entry) -> journal.Outcome:
        if not self._database.execute(_IS_HEAD, (change.name,)).fetchone():
            raise InvalidRequest("no such head", change.name, advice=_SEE_STATUS)
        if not self._database.execute(_ANOTHER_HEAD, (change.name,)).fetchone():
            raise InvalidRequest(
                "cannot remove the last voting head", change.name, advice="add another head first"
            )
        self._database.execute(_DROP_HEAD, (change.name,))
        return journal.Outcome(count=1)

    def raise_level(self, change: journal.RaiseLevel, entry: journal.Entry) -> journal.Outcome:
        now = self._registers.now
        if change.level <= now.level:
            return journal.Outcome(count=0)
        now.level = change.level
        set_level(self._database, now.level)
        return journal.Outcome(count=1)

    def configure(self, change: journal.Configure, entry: journal.Entry) -> journal.Outcome:
        rows = [(voter.name, voter.incarnation) for voter in change.voters]
        self._database.execute(_DROP_VOTERS)
        self._database.executemany(_ADD_VOTER, rows)
        return journal.Outcome(count=len(rows))
