"""Trace blocking work: the time that it waits for a thread, and the time that it runs."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

from twisted.internet.defer import Deferred

from filegrid.trace import current

T = TypeVar("T")


def measured(
    part: str, run: Callable[..., Deferred[T]], work: Callable[..., T], *args: object
) -> Deferred[T]:
    """Run `work` in a thread through `run`, and add its queue and run times to the current trace.

    :param part: the name under which the run time is recorded; see :meth:`.Trace.add`.
    """
    trace = current()
    if trace is None:
        return run(work, *args)
    times = [trace.now()]

    def timed(*args: object) -> T:
        times.append(trace.now())
        try:
            return work(*args)
        finally:
            times.append(trace.now())

    def note(outcome: T) -> T:
        if len(times) == 3:  # otherwise the work never started
            asked_at, began_at, ended_at = times
            trace.add("queue", began_at - asked_at)
            trace.add(part, ended_at - began_at)
        return outcome

    return run(timed, *args).addBoth(note)
