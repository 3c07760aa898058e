"""Check whether a history of concurrent operations is linearizable.

This is the search of Wing and Gong. It repeatedly linearizes an operation that began before all
remaining operations ended, and skips states that it has already reached with the same operations.
An operation with an unknown outcome may take effect at any time after it began, or never.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any, Protocol, TypeAlias, TypeVar

from filegrid.errors import GridError
from filegrid.simulation.clients.tree_model import PathComponents, TreeModel

UNKNOWN = math.inf
"""The end time of an operation whose outcome is unknown."""

MAX_STATES = 200_000
"""The number of states after which the search gives up. Short histories need a few hundred."""

S = TypeVar("S", bound=Hashable)


class Step(Protocol[S]):
    """An operation on a state.

    :ivar began: the time of the request.
    :ivar ended: the time of the response, or ``UNKNOWN``.
    """

    @property
    def began(self) -> float: ...

    @property
    def ended(self) -> float: ...

    def after(self, state: S) -> Sequence[S]:
        """Return the resulting state, or no state if the observed outcome is impossible."""


class Kind(Enum):
    """The kind of a register operation: read, write, append or compare-and-swap."""

    READ = "read"
    WRITE = "wrote"
    APPEND = "appended"
    CHANGE = "changed it to"


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """An operation on a register that holds a string or None.

    :ivar value: the value that was read or written; None means that the file does not exist.
    :ivar before: the expected value of a compare-and-swap.
    """

    client: str
    began: float
    ended: float
    kind: Kind
    value: str | None
    before: str | None = None

    def after(self, state: str | None) -> Sequence[str | None]:
        if self.kind is Kind.CHANGE:
            return [self.value] if state == self.before else []
        if self.kind is Kind.APPEND:
            return [(state or "") + (self.value or "")]
        return [self.value] if self.kind is Kind.WRITE or self.value == state else []

    def __str__(self) -> str:
        return _describe(self.client, f"{self.kind.value} {self.value}", self.began, self.ended)


TreeState: TypeAlias = frozenset[tuple[PathComponents, str | None]]

EMPTY_TREE: TreeState = frozenset(TreeModel[str]().nodes.items())


@dataclass(frozen=True, slots=True, kw_only=True)
class Call:
    """An operation on a tree of files and folders.

    :ivar verb: the name of a method of :class:`TreeModel`.
    :ivar arguments: the arguments of that method.
    :ivar outcome: the result, or the type of the error.
    """

    client: str
    began: float
    ended: float
    verb: str
    arguments: tuple[Any, ...]
    outcome: object

    def after(self, state: TreeState) -> Sequence[TreeState]:
        tree = TreeModel(state)
        try:
            outcome = getattr(tree, self.verb)(*self.arguments)
        except GridError as error:
            outcome = type(error)
        if self.ended != UNKNOWN and outcome != self.outcome:
            return []
        return [frozenset(tree.nodes.items())]

    def __str__(self) -> str:
        outcome = getattr(self.outcome, "__name__", self.outcome)
        return _describe(
            self.client, f"{self.verb}{self.arguments}: {outcome}", self.began, self.ended
        )


def _describe(client: str, what: str, began: float, ended: float) -> str:
    end = "unknown" if ended == UNKNOWN else f"{ended:.4f}"
    return f"{client} {what} [{began:.4f}, {end}]"


class SearchLimitExceeded(Exception):
    """The linearizability search exceeded its state limit without a result."""


def is_linearizable(
    operations: Sequence[Step[S]], initial: S, max_states: int = MAX_STATES
) -> bool:
    """Return whether the operations are linearizable, starting from the state `initial`.

    :raises SearchLimitExceeded: if the search visits more than `max_states` states.
    """
    ordered = sorted(operations, key=lambda one: one.began)
    certain = sum(1 << place for place, one in enumerate(ordered) if one.ended != UNKNOWN)
    seen: set[tuple[int, S]] = set()
    stack: list[tuple[int, S]] = [(0, initial)]
    while stack:
        reached = stack.pop()
        if reached in seen:
            continue
        seen.add(reached)
        if len(seen) > max_states:
            raise SearchLimitExceeded(
                f"{len(ordered)} operations need more than {max_states} states"
            )
        done, state = reached
        if done & certain == certain:
            return True
        first_end = UNKNOWN
        for place, one in enumerate(ordered):
            if one.began > first_end:
                break
            if not done >> place & 1:
                first_end = min(first_end, one.ended)
        for place, one in enumerate(ordered):
            if one.began > first_end:
                break
            if not done >> place & 1:
                stack += [(done | 1 << place, after) for after in one.after(state)]
    return False
