"""One outgoing call: its deadline, the data that it sends and receives, and its reply."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol, TypeVar

from google.protobuf.message import Message
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from filegrid.errors import Cancelled, GridError, MalformedFrame
from filegrid.model import Identity
from filegrid.protocol.connection import DataReceived, SerializedRequest
from filegrid.protocol.wire import frame_pb2 as wire
from filegrid.trace import Trace

SLOW_SECONDS = 0.01
"""The timing breakdown of a call that takes less than this is recorded only if the trace asks for
all timings.
"""

Answer = TypeVar("Answer", bound=Message)

REQUEST_FIELDS = {
    field.message_type.full_name: field.name
    for field in wire.Call.DESCRIPTOR.oneofs_by_name["request"].fields
    if field.message_type is not None
}
"""The name of the field in a Call for each request type."""


class Channel(Protocol):
    """The interface that an outgoing RPC needs from its connection: sending data, waiting for
    buffer space, and cancelling.
    """

    clock: IReactorTime
    peer: Identity

    def send_data(
        self,
        call_id: int,
        body: bytes | memoryview | Sequence[memoryview],
        *,
        section: wire.Data.Section.ValueType,
        last: bool,
        digest: bytes,
    ) -> None: ...

    async def drained(self) -> None: ...

    def forget(self, exchange: Exchange) -> None: ...


class Sink(Protocol):
    """The receiver of one transfer's incoming data."""

    def data_received(self, data: DataReceived) -> None: ...

    @property
    def held(self) -> bool:
        """Whether this end has paused the sender, so that no data can arrive."""

    def data_lost(self, error: GridError) -> None:
        """Handle the failure of the transfer before its last frame."""


class LinkProgress(NamedTuple):
    """The counts of bytes written, acknowledged and received, and of responses received, since a
    connection opened. They distinguish a slow peer from a stalled one.
    """

    written: int
    taken: int
    """The bytes that the peer has acknowledged."""
    received: int
    """The bytes received from the peer, including incomplete records."""
    answers: int
    """The number of responses received."""


class Exchange:
    """One outgoing call in flight.

    :param trace: the originating request's trace, which records the call's duration if it is still
        open.
    :ivar answer: fires with the peer's response or an error, at the latest on timeout. For a
        transfer, the timeout restarts with every piece of data.
    :ivar deadline_at: when the call times out.
    :ivar way: the link's progress at the last check, or None if this call has progressed since.
    """

    __slots__ = ("_began_at", "_link", "_request", "_trace",
                 "answer", "call_id", "deadline_at", "sink", "timeout_seconds", "way")  # fmt: skip

    def __init__(
        self,
        link: Channel,
        call_id: int,
        timeout_seconds: float,
        sink: Sink | None,
        trace: Trace | None,
        request: Message | SerializedRequest,
    ) -> None:
        self._trace = trace
        self._request = request.DESCRIPTOR
        self._link = link
        self.timeout_seconds = timeout_seconds
        self._began_at = link.clock.seconds()
        self.deadline_at = self._began_at + timeout_seconds
        self.way: LinkProgress | None = None
        self.call_id = call_id
        self.sink = sink
        self.answer: Deferred[Message] = Deferred(self._cancelled)

    async def send(
        self,
        body: bytes | memoryview = b"",
        *,
        section: wire.Data.Section.ValueType = wire.Data.SECTION_CONTENT,
        last: bool = False,
        digest: bytes = b"",
    ) -> None:
        """Send one data frame, then wait until the transport can take more."""
        self.write(body, section=section, last=last, digest=digest)
        await self._link.drained()
        self.touch()

    def write(
        self,
        body: bytes | memoryview | Sequence[memoryview] = b"",
        *,
        section: wire.Data.Section.ValueType = wire.Data.SECTION_CONTENT,
        last: bool = False,
        digest: bytes = b"",
    ) -> None:
        """Send one data frame without waiting. The caller must handle backpressure."""
        self._link.send_data(self.call_id, body, section=section, last=last, digest=digest)
        self.touch()

    def touch(self) -> None:
        self.way = None
        self.deadline_at = self._link.clock.seconds() + self.timeout_seconds

    def finish(self, outcome: Message | GridError, reply: wire.Reply | None = None) -> None:
        """Complete the call with a response or an error.

        :param reply: the reply envelope, if one arrived.
        """
        if self.answer.called:
            return
        if self._trace is not None and not self._trace.over:
            self._note_in(self._trace, reply)
        if isinstance(outcome, GridError):
            if self.sink is not None:
                self.sink.data_lost(outcome)
            self.answer.errback(Failure(outcome))
        else:
            self.answer.callback(outcome)

    def _note_in(self, trace: Trace, reply: wire.Reply | None) -> None:
        seconds = self._link.clock.seconds() - self._began_at
        spent = None
        if reply is not None and (trace.wants_all or seconds >= SLOW_SECONDS):
            spent = reply.spent if reply.HasField("spent") else None
        call = REQUEST_FIELDS[self._request.full_name]
        trace.asked(self._link.peer.name, call, seconds, spent)

    def _cancelled(self, answer: Deferred[Message]) -> None:
        self._link.forget(self)
        self.finish(Cancelled("the caller cancelled the request", str(self._link.peer)))


def expect(kind: type[Answer], message: Message, peer: object) -> Answer:
    """Return a response after checking that it has the expected type.

    :raises MalformedFrame: if the peer sent a different type.
    """
    if not isinstance(message, kind):
        raise MalformedFrame(
            f"the peer responded with {type(message).__name__} instead of {kind.__name__}",
            str(peer),
        )
    return message
