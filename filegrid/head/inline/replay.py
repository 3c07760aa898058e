"""Contents of short files that the log has, and the state on disk has not yet.

They stay out of the database for as long as the log has them (:mod:`filegrid.head.state.inline`).
So who opens both after a crash goes back in the log until nothing is lacking.
"""

from __future__ import annotations

from filegrid.head.log.journal import Journal
from filegrid.head.state.namespace import Namespace

STEP = 256
"""Entries that are read at once."""


def recall(journal: Journal, state: Namespace) -> int:
    """Give the state what it lacks. Blocks.

    :returns: how many contents are not in the log either.
    """
    lacking = state.count_missing()
    end = min(state.applied_index, journal.last_index) + 1
    while lacking and end > journal.first_index:
        begin = index = max(journal.first_index, end - STEP)
        while index < end:
            found = journal.read(index, end - index)
            lacking -= state.recall([one.entry for one in found])
            index += len(found)
        end = begin
    return lacking
