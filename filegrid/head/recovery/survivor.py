"""What a head knows whose data is still there, when a majority of the heads is lost."""

from __future__ import annotations

from contextlib import closing

from filegrid.formats import LOG as LOG_FORMAT
from filegrid.head.inline.replay import recall
from filegrid.head.log.corruption import look_for_damage
from filegrid.head.log.journal import Journal, path_of
from filegrid.head.log.segment import DamagedLog, encode_header, group_behind, whole_groups
from filegrid.head.log.state_executor import MAX_APPLIED
from filegrid.head.recovery.backups import describe
from filegrid.head.recovery.lineage import LOG, STATE
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.schema import Registers
from filegrid.protocol.wire.backup_pb2 import BackupHeader
from filegrid.runtime import Disk
from filegrid.storage.disk import grid_errors, read_file, replace_file


def catch_up(disk: Disk, path: str) -> tuple[BackupHeader, int]:
    """Apply to the state all that the log has, and tell what it is then. Blocks.

    Nobody is left to say which of the last entries a majority had. All that were answered are among
    them, if this head was up to date; of the others clients know nothing for certain.

    :param path: a copy of the head's data folder; it is no head's any more.
    :returns: with that, how many short files have lost their contents with a part of the log.
    :raises sqlite3.DatabaseError: where the state is damaged.
    :raises GridError: where the state or the log cannot be read.
    """
    with grid_errors(path), closing(disk.database(f"{path}/{STATE}")) as database:
        look_for_damage(database)
        state = Namespace(database)
        with closing(_log(disk, f"{path}/{LOG}", state)) as log:
            lacks_some = recall(log, state) > 0
            if lacks_some:
                state.add_inline_placeholders()
            made_ms = 0
            if _goes_on(log, state.registers()):
                while entries := log.read(state.applied_index + 1, MAX_APPLIED):
                    state.apply([one.entry for one in entries])
                    if state.is_long:
                        state.write_back()
                made_ms = log.read(log.last_index, 1)[0].entry.command.wall_ms
        lost = state.mark_inline_lost() if lacks_some else 0
        state.complete()
        database.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        return describe(database, made_ms), lost


def _log(disk: Disk, folder: str, state: Namespace) -> Journal:
    """As far as it is whole: behind the damage, where the state ends there, or else before it. The
    state has what was applied, but for short contents, of which the last are in the log alone: it
    gets them also out of what is dropped."""
    while True:
        try:
            return Journal.open(disk, folder)
        except DamagedLog as damage:
            paths = [f"{folder}/{name}" for name in disk.names(folder)]
            end = path_of(folder, state.applied_index)
            data = read_file(disk, damage.subject)
            next_one = group_behind(data, damage.offset)
            if next_one is not None and next_one.first_index > state.applied_index:
                next_one = None
            if next_one is not None or any(damage.subject < path <= end for path in paths):
                for path in paths:
                    if path <= damage.subject:
                        for entries in whole_groups(read_file(disk, path)):
                            state.recall([one.entry for one in entries])
                        disk.remove(path)
                if next_one is not None:
                    header = encode_header(next_one.first_index, LOG_FORMAT.newest)
                    path = path_of(folder, next_one.first_index)
                    replace_file(disk, path, header + data[next_one.offset :])
                continue
            with closing(disk.open(damage.subject, writable=True)) as file:
                file.truncate(damage.offset)
            for path in paths:
                if path > damage.subject or (path == damage.subject and not damage.offset):
                    disk.remove(path)


def _goes_on(log: Journal, state: Registers) -> bool:
    """Whether the log goes on where the state ends: a state that came whole from another head may
    end elsewhere."""
    if log.first_index > log.last_index or not log.first_index <= state.applied_index + 1:
        return False
    if log.first_index == state.applied_index + 1:
        return True
    last = log.read(state.applied_index, 1)
    return bool(last) and last[0].epoch == state.applied_epoch
