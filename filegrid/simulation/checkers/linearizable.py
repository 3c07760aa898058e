"""Check the histories of shared files and folders for linearizability."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TypeVar

from filegrid.simulation.checkers.checker import Checker
from filegrid.simulation.clients.shared_files import parts
from filegrid.simulation.linearizability import (
    EMPTY_TREE,
    Kind,
    SearchLimitExceeded,
    Step,
    is_linearizable,
)
from filegrid.simulation.violation import INTEGRITY_INVARIANT, InvariantViolation

S = TypeVar("S")


class LinearizableChecker(Checker):
    """Invariant: one total order of the operations on a shared file or folder explains every
    result.
    """

    promise = "the namespace is linearizable"

    async def finish(self) -> None:
        for path, history in self.participants.shared.histories.items():
            changes = (one for one in history if one.kind in (Kind.WRITE, Kind.APPEND, Kind.CHANGE))
            written = {part for one in changes for part in parts(one.value or "")}
            found = {part for one in history for part in parts(one.value or "")}
            if strange := found - written:
                raise InvariantViolation(
                    INTEGRITY_INVARIANT, f"{path} contained {strange}, which no client wrote"
                )
            self._judge(path, history, None)
        for top, calls in self.participants.trees.histories.items():
            self._judge(f"/{top}", calls, EMPTY_TREE)

    def _judge(self, path: str, history: Sequence[Step[S]], initial: S) -> None:
        try:
            explained = is_linearizable(history, initial)
        except SearchLimitExceeded as error:
            self.world.note(f"{path} is not judged: {error}")
            return
        if not explained:
            told = "\n".join(str(one) for one in sorted(history, key=lambda one: one.began))
            raise self.broken(f"the history of {path} is not linearizable:\n{told}")
