"""Shrink a failing run to a small set of faults that violates the same invariant.

This is Zeller's delta debugging: omit halves, then quarters and so on, and keep any subset that
still fails. The seed and the faults determine a run, so every trial is reproducible.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

MAX_TRIES = 60


def shrink(
    strikes: Sequence[int], fails: Callable[[Sequence[int]], bool], max_tries: int = MAX_TRIES
) -> list[int]:
    """Return a small subset of the faults with which the run still fails.

    :param strikes: the numbers of the faults of the failing run.
    :param fails: a function that returns whether the run fails with the given faults.
    """
    left, parts, tries = list(strikes), 2, 0
    while len(left) > 1:
        size = -(-len(left) // parts)
        for start in range(0, len(left), size):
            if tries >= max_tries:
                return left
            fewer = left[:start] + left[start + size :]
            tries += 1
            if fails(fewer):
                left, parts = fewer, max(2, parts - 1)
                break
        else:
            if size == 1:
                return left
            parts = min(len(left), 2 * parts)
    return [] if left and tries < max_tries and fails([]) else left
