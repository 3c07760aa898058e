"""Whether a history of operations can be explained by one order of them.

The search is that of Wing and Gong: linearize, one after the other, an operation that began before
every one that is left had ended; a state that was reached before by the same operations is not
looked at again. An operation of which nobody knows whether it was done may take effect at any time
after it began, or never.
"""

from __future__ import annotations

import math
from collections.abc import Hashable, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any, Protocol, TypeAlias, TypeVar

from filegrid.errors import GridError
from filegrid.simulation.clients.tree_model import Names, Tree

UNKNOWN = math.inf
"""When an operation ended whose outcome nobody knows."""

MAX_STATES = 200_000
"""Looked at, before the search is given up; histories that are short need some hundreds."""

S = TypeVar("S", bound=Hashable)


class Step(Protocol[S]):
    """An operation on a state.

    :ivar began: when it was asked for; :ivar ended: when its answer came, or ``UNKNOWN``.
    """

    @property
    def began(self) -> float: ...

    @property
    def ended(self) -> float: ...

    def after(self, state: S) -> Sequence[S]:
        """The state that it leaves behind; none where it cannot have ended as it did."""


class Kind(Enum):
    """What an operation does with its value: finds it, sets it, adds it to what is there, or puts
    it in the place of what was there before."""

    READ = "read"
    WRITE = "wrote"
    APPEND = "appended"
    CHANGE = "changed it to"


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """On one register, which holds a text, or nothing.

    :ivar value: None for nothing, found there or left behind.
    :ivar before: what a change is based on.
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
        return _told(self.client, f"{self.kind.value} {self.value}", self.began, self.ended)


TreeState: TypeAlias = frozenset[tuple[Names, str | None]]

EMPTY_TREE: TreeState = frozenset(Tree[str]().nodes.items())


@dataclass(frozen=True, slots=True, kw_only=True)
class Call:
    """On a tree of files and folders.

    :ivar verb: a method of :class:`Tree`; :ivar arguments: its own.
    :ivar outcome: what it gave, or the type of its error.
    """

    client: str
    began: float
    ended: float
    verb: str
    arguments: tuple[Any, ...]
    outcome: object

    def after(self, state: TreeState) -> Sequence[TreeState]:
        tree = Tree(state)
        try:
            outcome = getattr(tree, self.verb)(*self.arguments)
        except GridError as error:
            outcome = type(error)
        if self.ended != UNKNOWN and outcome != self.outcome:
            return []
        return [frozenset(tree.nodes.items())]

    def __str__(self) -> str:
        outcome = getattr(self.outcome, "__name__", self.outcome)
        return _told(self.client, f"{self.verb}{self.arguments}: {outcome}", self.began, self.ended)


def _told(client: str, what: str, began: float, ended: float) -> str:
    end = "unknown" if ended == UNKNOWN else f"{ended:.4f}"
    return f"{client} {what} [{began:.4f}, {end}]"


class TooLong(Exception):
    """The search took too many steps: nothing is known."""


def is_linearizable(
    operations: Sequence[Step[S]], initial: S, most_states: int = MAX_STATES
) -> bool:
    """:raises TooLong: where it cannot be told in time."""
    ordered = sorted(operations, key=lambda one: one.began)
    certain = sum(1 << place for place, one in enumerate(ordered) if one.ended != UNKNOWN)
    seen: set[tuple[int, S]] = set()
    stack: list[tuple[int, S]] = [(0, initial)]
    while stack:
        reached = stack.pop()
        if reached in seen:
            continue
        seen.add(reached)
        if len(seen) > most_states:
            raise TooLong(f"{len(ordered)} operations need more than {most_states} states")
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
