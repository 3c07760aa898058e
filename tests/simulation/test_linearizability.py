"""Tests for the linearizability checker, with valid and invalid histories."""

from __future__ import annotations

import random
from dataclasses import replace

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import AlreadyExists, NoSuchPath
from filegrid.simulation.linearizability import (
    EMPTY_TREE,
    UNKNOWN,
    Call,
    Kind,
    Operation,
    SearchLimitExceeded,
    is_linearizable,
)


def wrote(value: object, began: float, ended: float = UNKNOWN) -> Operation:
    return Operation(client="a", began=began, ended=ended, kind=Kind.WRITE, value=str(value))


def appended(value: object, began: float, ended: float = UNKNOWN) -> Operation:
    return Operation(client="c", began=began, ended=ended, kind=Kind.APPEND, value=str(value))


def changed(before: object, value: object, began: float, ended: float = UNKNOWN) -> Operation:
    change = Operation(client="d", began=began, ended=ended, kind=Kind.CHANGE, value=str(value))
    return replace(change, before=str(before))


def read(value: object, began: float, ended: float) -> Operation:
    found = None if value is None else str(value)
    return Operation(client="b", began=began, ended=ended, kind=Kind.READ, value=found)


def explained(history: list[Operation], **options: int) -> bool:
    return is_linearizable(history, None, **options)


class Histories(SynchronousTestCase):
    def test_sequential(self) -> None:
        """In a sequential history, each read must return the last write."""
        self.assertTrue(explained([wrote(1, 0, 1), read(1, 2, 3), wrote(2, 4, 5)]))
        self.assertFalse(explained([wrote(1, 0, 1), wrote(2, 2, 3), read(1, 4, 5)]))
        self.assertFalse(explained([wrote(1, 0, 1), read(None, 2, 3)]))

    def test_concurrent(self) -> None:
        """Overlapping writes may take effect in either order, but all readers must see the same
        order.
        """
        both = [wrote(1, 0, 10), wrote(2, 0, 10)]
        self.assertTrue(explained([*both, read(1, 11, 12)]))
        self.assertTrue(explained([*both, read(1, 1, 2), read(2, 3, 4)]))
        self.assertFalse(explained([*both, read(1, 1, 2), read(2, 3, 4), read(1, 5, 6)]))
        self.assertFalse(explained([*both, read(1, 11, 12), read(2, 13, 14)]))

    def test_unknown_outcome(self) -> None:
        """A write with an unknown outcome takes effect at most once, at any time after it began."""
        late = [wrote(1, 0), wrote(2, 1, 2)]
        self.assertTrue(explained([*late, read(2, 3, 4)]))
        self.assertTrue(explained([*late, read(2, 3, 4), read(1, 5, 6)]))
        self.assertFalse(explained([*late, read(1, 3, 4), read(2, 5, 6), read(1, 7, 8)]))
        self.assertFalse(explained([read(1, 0, 1), wrote(1, 2)]))

    def test_appended(self) -> None:
        """An append takes effect exactly once, at the end of the existing data."""
        both = [wrote(1, 0, 1), appended(2, 2, 10), appended(3, 2, 10)]
        self.assertTrue(explained([*both, read(123, 11, 12)]))
        self.assertTrue(explained([*both, read(13, 3, 4), read(132, 11, 12)]))
        self.assertFalse(explained([*both, read(13, 11, 12)]))
        self.assertFalse(explained([*both, read(13, 3, 4), read(123, 11, 12)]))
        self.assertFalse(explained([appended(1, 0), read(11, 2, 3)]))
        self.assertTrue(explained([appended(1, 0), read(1, 2, 3)]))

    def test_conditional_change(self) -> None:
        """A conditional change requires its expected value, so two changes from the same value
        cannot both succeed.
        """
        first = [wrote(1, 0, 1), changed(1, 21, 2, 10)]
        self.assertTrue(explained([*first, changed(21, 321, 2, 10), read(321, 11, 12)]))
        self.assertFalse(explained([*first, changed(1, 31, 2, 10)]))
        self.assertTrue(explained([*first, changed(1, 31, 2), read(21, 11, 12)]))
        self.assertFalse(explained([*first, wrote(4, 2, 10), read(214, 11, 12)]))

    def test_too_long(self) -> None:
        """A search that exceeds its limit on states raises TooLong."""
        many = [wrote(number, 0) for number in range(30)]
        with self.assertRaises(SearchLimitExceeded):
            explained([*many, read("never", 1, 2)], max_states=1000)

    @settings(max_examples=100, deadline=None, database=None)
    @given(st.integers(0, 1 << 32))
    def test_register_histories(self, seed: int) -> None:
        """The history of a real register is always linearizable, until a stale read is added."""
        rng = random.Random(seed)
        value: str | None = None
        doubts = iter([UNKNOWN] * 3)  # each can double the search space
        history = []
        for number in range(20):
            at = float(number)
            began, ended = at - rng.uniform(0, 3), at + rng.uniform(0, 3)
            chance = rng.random()
            if chance < 0.3:
                value = str(number)
                history.append(wrote(value, began, rng.choice((ended, next(doubts, ended)))))
            elif chance < 0.5:
                value = f"{value or ''}{number}"
                history.append(appended(number, began, rng.choice((ended, next(doubts, ended)))))
            else:
                history.append(read(value, began, ended))
        self.assertTrue(explained(history))
        stale = [wrote("old", 30, 31), wrote("new", 32, 33), read("old", 34, 35)]
        self.assertFalse(explained([*history, *stale]))


TOP = ("top",)


def call(verb: str, *arguments: object, at: float, outcome: object = None, took: float = 1) -> Call:
    return Call(
        client="a", began=at, ended=at + took, verb=verb, arguments=arguments, outcome=outcome
    )


class Trees(SynchronousTestCase):
    """Histories of namespace operations. Each starts by creating the folder `top`."""

    def assert_explained(self, explained: bool, *calls: Call) -> None:
        history = [call("make", TOP, False, at=0), *calls]
        self.assertEqual(is_linearizable(history, EMPTY_TREE), explained)

    def test_errors(self) -> None:
        """An error is a result like any other, and must be consistent with the order."""
        make = call("make", TOP, False, at=4, outcome=AlreadyExists)
        self.assert_explained(True, make)
        self.assert_explained(False, call("remove", TOP, True, at=2), make)
        self.assert_explained(False, call("make", TOP, False, at=2))

    def test_renamed_at_the_same_time(self) -> None:
        """Of two concurrent renames of one file, one must fail with NoSuchPath."""
        file = (*TOP, "file")
        written = call("write", file, "x", False, at=2)
        first = call("rename", file, (*TOP, "a"), False, at=4, took=9)
        second = call("rename", file, (*TOP, "b"), False, at=5, took=9)
        late = replace(second, outcome=NoSuchPath)
        self.assert_explained(False, written, first, second)
        self.assert_explained(True, written, first, late)
        self.assert_explained(
            True, written, first, late, call("read", (*TOP, "a"), at=20, outcome="x")
        )
        self.assert_explained(
            False, written, first, late, call("names_in", TOP, at=20, outcome=("b",))
        )

    def test_unknown_outcome(self) -> None:
        """A recursive removal with an unknown outcome removes everything or nothing."""
        inner = (*TOP, "inner")
        made = [call("make", inner, False, at=2), call("write", (*inner, "f"), "x", False, at=4)]
        gone = call("remove", inner, True, at=6, took=UNKNOWN)
        kept = call("read", (*inner, "f"), at=8, outcome="x")
        none = call("names_in", TOP, at=10, outcome=())
        self.assert_explained(True, *made, gone, kept, none)
        self.assert_explained(False, *made, gone, none, replace(kept, began=12, ended=13))
        self.assert_explained(False, *made, gone, call("names_in", inner, at=8, outcome=()))
