"""Changes that travel as one call (:mod:`filegrid.client.core.batching`).

Those that come to the head together become one group of its log: one sync, and one transaction, for
all of them at every head. Each keeps its own identity and its own answer (R10): only the way is
shared. Where that fails each goes on by itself, as if it had travelled alone.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TypeAlias

from google.protobuf.message import Message
from twisted.internet.defer import Deferred

from filegrid.client.core.batching import Asked, Batches
from filegrid.errors import GridError, InvalidRequest, from_fault
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import Tasks
from filegrid.protocol.connection import Written, tags_by_type
from filegrid.protocol.frames import embed, tag
from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.protocol.wire.frame_pb2 import Done
from filegrid.runtime import Runtime

MAX_TOGETHER = 32
"""More saves little, and all who share a call wait for its last change: then head and client take
turns instead of working side by side."""

MAX_CHANGES = 64
"""What a head takes in one call."""

MAX_CHANGE_BYTES = 4096
"""A longer one travels alone, unless it has contents."""

MAX_BYTES = 256 * 1024
"""Of all that travel together: far below the limit of a frame."""

_CHANGES = tag(head_pb2.ChangeMany.CHANGES_FIELD_NUMBER)
_ONCE = tag(head_pb2.ChangeMany.Change.ONCE_FIELD_NUMBER)
_KINDS = tags_by_type(head_pb2.ChangeMany.Change.DESCRIPTOR.oneofs_by_name["change"])

Packed: TypeAlias = tuple[Written, wire.Once]
"""A change as bytes, and its identity. It is written out once, however often it is sent."""


def pack(request: Message, once: wire.Once) -> Packed | None:
    """None where it has to travel alone."""
    if request.DESCRIPTOR.full_name not in _KINDS:
        return None
    written = Written.of(request)
    contents = len(request.data) if isinstance(request, wire.Publish) else 0
    return (written, once) if len(written.data) - contents <= MAX_CHANGE_BYTES else None


class _Change(Asked[Message]):
    def __init__(self, packed: Packed, timeout_seconds: float) -> None:
        super().__init__()
        self.request, self.once = packed
        self.timeout_seconds = timeout_seconds


class Bundles:
    """Of one client.

    :param acting_for: of a gateway, the access key for which all of them are.
    """

    def __init__(self, runtime: Runtime, acting_for: str = "") -> None:
        self._runtime = runtime
        self._acting_for = acting_for
        self._links: dict[Link, Batches[_Change]] = {}
        self._tasks = Tasks("sending changes")

    def call(self, link: Link, packed: Packed, timeout_seconds: float) -> Deferred[Message]:
        """As :meth:`Link.call`, with whatever else is asked for in this turn."""
        change = _Change(packed, timeout_seconds)
        self._of(link).add(change)
        return change.answer

    async def call_together(
        self,
        link: Link,
        requests: Sequence[Message],
        numbers: Sequence[wire.Once],
        timeout_seconds: float,
    ) -> Sequence[Message | GridError]:
        """As :meth:`call`, of some that are known to go together; `MAX_CHANGES` at most."""
        changes = list(zip(map(Written.of, requests), numbers, strict=True))
        return await _ask_all(link, self._acting_for, changes, timeout_seconds)

    async def close(self) -> None:
        for batches in self._links.values():
            batches.close()
        await self._tasks.stop()

    def _of(self, link: Link) -> Batches[_Change]:
        batches = self._links.get(link)
        if batches is None:
            self._links = {one: its for one, its in self._links.items() if one.alive}
            batches = self._links[link] = Batches(
                self._runtime.clock,
                self._tasks,
                _count,
                partial(_ask, link, self._acting_for),
            )
        return batches


def _count(waiting: Sequence[_Change]) -> int:
    """How many go together, from the first on."""
    size = 0
    for count, one in enumerate(waiting):
        size += len(one.request.data)
        if count == MAX_TOGETHER or (count and size > MAX_BYTES):
            return count
    return len(waiting)


async def _ask(link: Link, acting_for: str, changes: Sequence[_Change]) -> None:
    if len(changes) == 1:
        (one,) = changes
        exchange = link.open(
            one.request,
            timeout_seconds=one.timeout_seconds,
            once=one.once,
            acting_for=acting_for,
            at_once=True,  # it is all that this turn has
        )
        one.done(await exchange.answer)
        return
    timeout_seconds = min(one.timeout_seconds for one in changes)
    numbered = [(one.request, one.once) for one in changes]
    outcomes = await _ask_all(link, acting_for, numbered, timeout_seconds)
    for one, outcome in zip(changes, outcomes, strict=True):
        if isinstance(outcome, GridError):
            one.fail(outcome)
        else:
            one.done(outcome)


def _as_one(changes: Sequence[Packed]) -> Written:
    """A ChangeMany of these. Their contents are copied once, and not into a message and out."""
    pieces: list[bytes] = []
    for (kind, data), once in changes:
        number = once.SerializeToString()
        before = embed(_ONCE, len(number)) + number + embed(_KINDS[kind.full_name], len(data))
        pieces += embed(_CHANGES, len(before) + len(data)), before, data
    return Written(head_pb2.ChangeMany.DESCRIPTOR, b"".join(pieces))


async def _ask_all(
    link: Link,
    acting_for: str,
    changes: Sequence[Packed],
    timeout_seconds: float,
) -> Sequence[Message | GridError]:
    answer = await link.call(
        _as_one(changes), head_pb2.Changed, timeout_seconds=timeout_seconds, acting_for=acting_for
    )
    if len(answer.outcomes) != len(changes):
        raise InvalidRequest("the head answered another number of changes than it was asked for")
    return [
        from_fault(one.fault)
        if one.HasField("fault")
        else (one.node if one.HasField("node") else Done())
        for one in answer.outcomes
    ]
