"""Send several changes to the leader in one call (see :mod:`filegrid.client.core.batching`).

Changes that arrive together are committed as a group, with one sync and one transaction on each
head. Each keeps its own idempotency key and its own result (R10). If the call fails, each change is
retried individually.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TypeAlias

from google.protobuf.message import Message
from twisted.internet.defer import Deferred

from filegrid.client.core.batching import Batcher, PendingRequest
from filegrid.errors import GridError, InvalidRequest, from_fault
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import Tasks
from filegrid.protocol.connection import SerializedRequest, tags_by_type
from filegrid.protocol.frames import embed, tag
from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.protocol.wire.frame_pb2 import Done
from filegrid.runtime import Runtime

BATCH_SIZE = 32
"""The most metadata changes that the client sends in one call. Larger batches save little, and
because all changes wait for the last one, the head and the client would alternate instead of
working in parallel.
"""

MAX_CHANGES = 64
"""The most changes that a head accepts in one call."""

MAX_CHANGE_BYTES = 4096
"""The largest change that is batched, not counting its inline data."""

MAX_BYTES = 256 * 1024
"""The size limit of a batch, well below the frame size limit."""

_CHANGES = tag(head_pb2.ChangeMany.CHANGES_FIELD_NUMBER)
_ONCE = tag(head_pb2.ChangeMany.Change.ONCE_FIELD_NUMBER)
_KINDS = tags_by_type(head_pb2.ChangeMany.Change.DESCRIPTOR.oneofs_by_name["change"])

Packed: TypeAlias = tuple[SerializedRequest, wire.Once]
"""A serialized change and its idempotency key. Retries reuse the serialized form."""


def pack(request: Message, once: wire.Once) -> Packed | None:
    """Serialize a change for batching, or return None if it must be sent alone."""
    if request.DESCRIPTOR.full_name not in _KINDS:
        return None
    written = SerializedRequest.of(request)
    contents = len(request.data) if isinstance(request, wire.Publish) else 0
    return (written, once) if len(written.data) - contents <= MAX_CHANGE_BYTES else None


class _Change(PendingRequest[Message]):
    def __init__(self, packed: Packed, timeout_seconds: float) -> None:
        super().__init__()
        self.request, self.once = packed
        self.timeout_seconds = timeout_seconds


class ChangeBatcher:
    """The batch queues for one client's changes, one for each connection to a head.

    :param acting_for: the access key on whose behalf a gateway sends the changes.
    """

    def __init__(self, runtime: Runtime, acting_for: str = "") -> None:
        self._runtime = runtime
        self._acting_for = acting_for
        self._links: dict[Link, Batcher[_Change]] = {}
        self._tasks = Tasks("sending changes")

    def call(self, link: Link, packed: Packed, timeout_seconds: float) -> Deferred[Message]:
        """Send a metadata change in one batch with the others queued in this event loop iteration,
        and return its reply.
        """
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
        """Send at most `MAX_CHANGES` changes in one call, and return the result of each."""
        changes = list(zip(map(SerializedRequest.of, requests), numbers, strict=True))
        return await _call_batch(link, self._acting_for, changes, timeout_seconds)

    async def close(self) -> None:
        for batches in self._links.values():
            batches.close()
        await self._tasks.stop()

    def _of(self, link: Link) -> Batcher[_Change]:
        batches = self._links.get(link)
        if batches is None:
            self._links = {one: its for one, its in self._links.items() if one.alive}
            batches = self._links[link] = Batcher(
                self._runtime.clock,
                self._tasks,
                _count,
                partial(_send, link, self._acting_for),
            )
        return batches


def _count(waiting: Sequence[_Change]) -> int:
    """Return how many changes from the front of the queue form the next batch."""
    size = 0
    for count, one in enumerate(waiting):
        size += len(one.request.data)
        if count == BATCH_SIZE or (count and size > MAX_BYTES):
            return count
    return len(waiting)


async def _send(link: Link, acting_for: str, changes: Sequence[_Change]) -> None:
    if len(changes) == 1:
        (one,) = changes
        exchange = link.open(
            one.request,
            timeout_seconds=one.timeout_seconds,
            once=one.once,
            acting_for=acting_for,
            at_once=True,  # no other change was queued in this iteration
        )
        one.done(await exchange.answer)
        return
    timeout_seconds = min(one.timeout_seconds for one in changes)
    numbered = [(one.request, one.once) for one in changes]
    outcomes = await _call_batch(link, acting_for, numbered, timeout_seconds)
    for one, outcome in zip(changes, outcomes, strict=True):
        if isinstance(outcome, GridError):
            one.fail(outcome)
        else:
            one.done(outcome)


def _serialize_batch(changes: Sequence[Packed]) -> SerializedRequest:
    """Build a ChangeMany request (a batch of changes) from already serialized changes, so that file
    data inside them is copied only once.
    """
    pieces: list[bytes] = []
    for (kind, data), once in changes:
        number = once.SerializeToString()
        before = embed(_ONCE, len(number)) + number + embed(_KINDS[kind.full_name], len(data))
        pieces += embed(_CHANGES, len(before) + len(data)), before, data
    return SerializedRequest(head_pb2.ChangeMany.DESCRIPTOR, b"".join(pieces))


async def _call_batch(
    link: Link,
    acting_for: str,
    changes: Sequence[Packed],
    timeout_seconds: float,
) -> Sequence[Message | GridError]:
    answer = await link.call(
        _serialize_batch(changes),
        head_pb2.Changed,
        timeout_seconds=timeout_seconds,
        acting_for=acting_for,
    )
    if len(answer.outcomes) != len(changes):
        raise InvalidRequest("the head returned the wrong number of results for a batch of changes")
    return [
        from_fault(one.fault)
        if one.HasField("fault")
        else (one.node if one.HasField("node") else Done())
        for one in answer.outcomes
    ]
