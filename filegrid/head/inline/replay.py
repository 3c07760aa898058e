"""Replay unflushed inline data from the log after a restart.

Inline data stays out of the database while the log has it (:mod:`filegrid.head.state.inline`).
After a crash, the log is scanned backwards until no data is missing.
"""

from __future__ import annotations

from filegrid.head.log.journal import Journal
from filegrid.head.state.namespace import Namespace

STEP = 256
"""The number of log entries read at a time."""


def replay_inline(journal: Journal, state: Namespace) -> int:
    """Reload from the log the small files' inline data that the metadata database lacks. This
    blocks.

    :returns: the number of file versions whose data is not in the log either.
    """
    missing = state.count_missing()
    end = min(state.applied_index, journal.last_index) + 1
    while missing and end > journal.first_index:
        begin = index = max(journal.first_index, end - STEP)
        while index < end:
            found = journal.read(index, end - index)
            missing -= state.replay_inline([one.entry for one in found])
            index += len(found)
        end = begin
    return missing
