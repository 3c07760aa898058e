"""Request tracing: record where each node spends its time on a request.

A request gets an id where it enters the system: in a gateway, a command, or a program that uses the
library. The id is sent with every call made on its behalf, to the heads and down to the last chunk
server. Each node keeps its own :class:`Trace` in the context of the handling coroutine and records
timings in it.

Contexts are those of :mod:`contextvars`: coroutines and the work they start inherit them, but timer
callbacks do not. Work that serves several requests at once is recorded in each of their traces
(:func:`combine`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from contextvars import ContextVar, Token
from types import TracebackType

from filegrid.protocol.wire.trace_pb2 import Spent

MAX_REPORTED_CALLS = 8
"""The maximum number of outgoing calls that one node reports, slowest first."""

MAX_NOTES = 256
"""The number of raw timings that are buffered before they are aggregated."""

_MICRO = 1_000_000


class Trace:
    """The timings of one request at one node.

    :param now: a thread-safe clock, in seconds.
    :param wants_all: whether the caller wants the timings in the response even if the request is
        fast. By default, only slow requests report them.
    :ivar moved_bytes: the bytes that this node sent and received for the request.
    :ivar over: whether the request has been answered.
    """

    # Class-level defaults keep traces cheap: every call has one, and most record nothing.
    wants_all = over = False
    moved_bytes = 0
    _others_seconds = 0.0
    _sums: dict[tuple[str, str], _Sum] | None = None  # aggregated timings

    def __init__(self, id: int, now: Callable[[], float], wants_all: bool = False) -> None:
        self.id = id
        self.now = now
        self.began_at = now()
        self._notes: list[tuple[str, str, float, Spent | None]] = []
        if wants_all:
            self.wants_all = True

    @property
    def name(self) -> str:
        """The request id in hexadecimal, as it appears in logs and headers."""
        return f"{self.id:016x}"

    def add(self, part: str, seconds: float, *, is_others: bool = False) -> None:
        """Record the time that the request spent in one named phase, such as "disk".

        :param is_others: whether this node was only waiting, for the caller or for the next node.
        """
        self.asked("", part, seconds)
        if is_others:
            self._others_seconds += seconds

    def asked(self, node: str, call: str, seconds: float, spent: Spent | None = None) -> None:
        """Record the duration of a call that this node made to another node for the traced
        request.
        """
        self._notes.append((node, call, seconds, spent))
        if len(self._notes) > MAX_NOTES:
            self._aggregate()

    def active_seconds(self, seconds: float) -> float:
        """Return the request's duration, `seconds`, minus the time spent waiting for the caller or
        for other nodes.
        """
        return seconds - self._others_seconds

    def spent(self, seconds: float) -> Spent:
        """Return the timing report for a request that took `seconds`: the time in each local phase,
        and the slowest calls to other nodes.
        """
        found = Spent(microseconds=round(seconds * _MICRO))
        for (node, name), one in sorted(self._aggregate().items(), key=lambda one: -one[1].seconds):
            microseconds = round(one.seconds * _MICRO)
            if not node:
                found.parts.add(name=name, microseconds=microseconds)
            elif len(found.asked) < MAX_REPORTED_CALLS:
                found.asked.add(
                    node=node,
                    call=name,
                    times=one.times,
                    microseconds=microseconds,
                    slowest_microseconds=round(one.slowest_seconds * _MICRO),
                    slowest=one.slowest,
                )
        return found

    def _aggregate(self) -> dict[tuple[str, str], _Sum]:
        """Aggregate the timings by (node, call), or by ("", phase) for local phases."""
        sums = self._sums = self._sums or {}
        for node, name, seconds, spent in self._notes:
            sums.setdefault((node, name), _Sum()).add(seconds, spent)
        self._notes.clear()
        return sums


class _Sum:
    """The aggregated timings of one kind of call to one node, or of one local phase."""

    def __init__(self) -> None:
        self.times = 0
        self.seconds = 0.0
        self.slowest_seconds = -1.0
        self.slowest: Spent | None = None

    def add(self, seconds: float, spent: Spent | None) -> None:
        self.times += 1
        self.seconds += seconds
        if seconds > self.slowest_seconds:
            self.slowest_seconds, self.slowest = seconds, spent


_CURRENT: ContextVar[Trace | None] = ContextVar("filegrid_trace", default=None)


def current() -> Trace | None:
    """Return the trace of the current request, or None if there is none or it has finished."""
    trace = _CURRENT.get()
    return None if trace is None or trace.over else trace


def enter(trace: Trace | None) -> Token[Trace | None]:
    """Make `trace` the current trace until :func:`leave` is called."""
    return _CURRENT.set(trace)


def leave(token: Token[Trace | None]) -> None:
    _CURRENT.reset(token)


class part:
    """A context manager that times one phase of the current request: ``with part("disk"):``.

    :param is_others: whether the phase only waits, for the caller or for the next node.
    """

    __slots__ = ("_began_at", "_is_others", "_name", "_trace")

    def __init__(self, name: str, *, is_others: bool = False) -> None:
        self._name = name
        self._is_others = is_others

    def __enter__(self) -> None:
        self._trace = current()
        if self._trace is not None:
            self._began_at = self._trace.now()

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        trace = self._trace
        if trace is not None:
            trace.add(self._name, trace.now() - self._began_at, is_others=self._is_others)


class _CombinedTrace(Trace):
    """The trace of work shared by several requests. It records into each request's trace, and uses
    the id of the first request.
    """

    def __init__(self, traces: Sequence[Trace]) -> None:
        first = traces[0]
        super().__init__(first.id, first.now, any(one.wants_all for one in traces))
        self._all = traces

    def add(self, part: str, seconds: float, *, is_others: bool = False) -> None:
        for one in self._all:
            one.add(part, seconds, is_others=is_others)

    def asked(self, node: str, call: str, seconds: float, spent: Spent | None = None) -> None:
        for one in self._all:
            one.asked(node, call, seconds, spent)


def combine(traces: Iterable[Trace | None]) -> Trace | None:
    """Return one trace that records into all of `traces`, ignoring finished ones and None."""
    active = [one for one in dict.fromkeys(traces) if one is not None and not one.over]
    if len(active) < 2:
        return active[0] if active else None
    return _CombinedTrace(active)
