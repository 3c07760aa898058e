"""Recover the metadata from a surviving head's data folder after a majority of heads is lost."""

from __future__ import annotations

from contextlib import closing

from filegrid.formats import LOG as LOG_FORMAT
from filegrid.head.inline.replay import replay_inline
from filegrid.head.log.corruption import check_integrity
from filegrid.head.log.journal import Journal, segment_path
from filegrid.head.log.segment import DamagedLog, encode_header, intact_groups, next_intact_group
from filegrid.head.log.state_executor import MAX_APPLIED
from filegrid.head.recovery.backups import describe
from filegrid.head.recovery.lineage import LOG, STATE
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.schema import Registers
from filegrid.protocol.wire.backup_pb2 import BackupHeader
from filegrid.runtime import Disk
from filegrid.storage.disk import grid_errors, read_file, replace_file


def catch_up(disk: Disk, path: str) -> tuple[BackupHeader, int]:
    """Apply a surviving head's whole log to its metadata database. This blocks.

    Without a quorum it is unknown which of the last entries were committed, so all are applied. If
    this head was up to date, they include every acknowledged change; clients were promised nothing
    about the others.

    :param path: a copy of the head's data folder that no head is using.
    :returns: a backup header that describes the database, and the number of inline files lost with
        a corrupt part of the log.
    :raises sqlite3.DatabaseError: if the database is corrupt.
    :raises GridError: if the database or the log cannot be read.
    """
    with grid_errors(path), closing(disk.database(f"{path}/{STATE}")) as database:
        check_integrity(database)
        state = Namespace(database)
        with closing(_open_intact_log(disk, f"{path}/{LOG}", state)) as log:
            has_missing = replay_inline(log, state) > 0
            if has_missing:
                state.add_inline_placeholders()
            made_ms = 0
            if _continues_state(log, state.registers()):
                while entries := log.read(state.applied_index + 1, MAX_APPLIED):
                    state.apply([one.entry for one in entries])
                    if state.needs_write_back:
                        state.write_back()
                made_ms = log.read(log.last_index, 1)[0].entry.command.wall_ms
        lost = state.mark_inline_lost() if has_missing else 0
        state.persist_inline()
        database.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        return describe(database, made_ms), lost


def _open_intact_log(disk: Disk, folder: str, state: Namespace) -> Journal:
    """Open the intact part of a possibly corrupt log.

    Keep the entries after the corruption if the metadata database already covers the damaged ones,
    and otherwise those before it. Unflushed inline data exists only in the log, so it is replayed
    from applied entries before they are discarded.
    """
    while True:
        try:
            return Journal.open(disk, folder)
        except DamagedLog as damage:
            paths = [f"{folder}/{name}" for name in disk.names(folder)]
            end = segment_path(folder, state.applied_index)
            data = read_file(disk, damage.subject)
            next_one = next_intact_group(data, damage.offset)
            if next_one is not None and next_one.first_index > state.applied_index:
                next_one = None
            if next_one is not None or any(damage.subject < path <= end for path in paths):
                for path in paths:
                    if path <= damage.subject:
                        for entries in intact_groups(read_file(disk, path)):
                            state.replay_inline([one.entry for one in entries])
                        disk.remove(path)
                if next_one is not None:
                    header = encode_header(next_one.first_index, LOG_FORMAT.newest)
                    path = segment_path(folder, next_one.first_index)
                    replace_file(disk, path, header + data[next_one.offset :])
                continue
            with closing(disk.open(damage.subject, writable=True)) as file:
                file.truncate(damage.offset)
            for path in paths:
                if path > damage.subject or (path == damage.subject and not damage.offset):
                    disk.remove(path)


def _continues_state(log: Journal, state: Registers) -> bool:
    """Return whether the log continues from the last entry that the database has applied."""
    if log.first_index > log.last_index or not log.first_index <= state.applied_index + 1:
        return False
    if log.first_index == state.applied_index + 1:
        return True
    last = log.read(state.applied_index, 1)
    return bool(last) and last[0].epoch == state.applied_epoch
