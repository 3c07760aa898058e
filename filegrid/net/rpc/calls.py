"""Calls between two nodes: who asks, what answers, and what is under way."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, Protocol, TypeAlias, TypeVar

from google.protobuf.message import Message
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from filegrid.errors import Cancelled, GridError, MalformedFrame
from filegrid.model import Identity, Role
from filegrid.protocol.connection import DataReceived, Written
from filegrid.protocol.wire import frame_pb2 as wire
from filegrid.trace import Trace

if TYPE_CHECKING:
    from filegrid.net.rpc.link import Link

SLOW_SECONDS = 0.01
"""Of calls that took less nobody tells where the time went, unless he is asked to."""

Request = TypeVar("Request", bound=Message)
Answer = TypeVar("Answer", bound=Message)
Owner = TypeVar("Owner")


class Sink(Protocol):
    """Takes the bytes of one transfer as they come."""

    def data_received(self, data: DataReceived) -> None: ...

    @property
    def held(self) -> bool:
        """Whether nothing can come, as we hold the sender ourselves."""

    def data_lost(self, error: GridError) -> None:
        """The transfer ends before its last frame."""


class Caller(NamedTuple):
    """Who calls, over which link, and the envelope of the call.

    :ivar acting_for: of a gateway: the name of the key for which it asks, once that was looked at.
    """

    link: Link
    peer: Identity
    call: wire.Call
    acting_for: str = ""

    def receive_into(self, sink: Sink) -> None:
        """Direct the call's data frames; to be said before the handler first awaits anything."""
        self.link.receive_into(self.call.id, sink)

    def attach(self, pieces: Sequence[memoryview]) -> None:
        """Send these bytes together with the answer, which is to follow at once."""
        self.link.attach(self.call.id, pieces)

    async def send(
        self,
        body: bytes | memoryview,
        section: wire.Data.Section.ValueType = wire.Data.SECTION_CONTENT,
    ) -> None:
        """Send a piece of the transfer back, then wait until the transport takes more."""
        self.link.send_data(self.call.id, body, section=section)
        await self.link.drained()


Handler: TypeAlias = Callable[[Caller, Message], Awaitable[Message]]


@dataclass(frozen=True, slots=True)
class Method:
    """What answers a request, and for whom."""

    roles: frozenset[Role]
    handle: Handler


_FIELDS = {
    field.message_type.full_name: field.name
    for field in wire.Call.DESCRIPTOR.oneofs_by_name["request"].fields
    if field.message_type is not None
}


class answers(Generic[Request]):
    """Marks the method of a service that answers these requests, and for whom."""

    def __init__(self, roles: frozenset[Role], *requests: type[Request]) -> None:
        self._roles = roles
        self._names = [_FIELDS[request.DESCRIPTOR.full_name] for request in requests]

    def __call__(
        self, handle: Callable[[Owner, Caller, Request], Coroutine[Any, Any, Answer]]
    ) -> Callable[[Owner, Caller, Request], Coroutine[Any, Any, Answer]]:
        setattr(handle, _MARK, dict.fromkeys(self._names, self._roles))
        return handle


_MARK = "_answers"


def answered_by(service: type) -> dict[str, frozenset[Role]]:
    """Who may ask what of a service of this class: roles by the request's field in ``Call``."""
    return {name: roles for _, name, roles in _marked(service)}


def methods_of(service: object) -> dict[str, Method]:
    """All that :class:`answers` marked in the class of `service`, by the request's field."""
    return {
        name: Method(roles, getattr(service, method))
        for method, name, roles in _marked(type(service))
    }


def _marked(service: type) -> Iterator[tuple[str, str, frozenset[Role]]]:
    """Method, request and roles; what a class inherits too, where it has its own way of it."""
    for part in reversed(service.__mro__):
        for method, function in vars(part).items():
            for name, roles in getattr(function, _MARK, {}).items():
                yield method, name, roles


class Service(Protocol):
    """What a node answers on its links."""

    @property
    def methods(self) -> Mapping[str, Method]:
        """By the name of the request's field in :class:`Call`."""

    def link_up(self, link: Link) -> None:
        """The HELLOs are exchanged.

        :raises GridError: to refuse the link.
        """

    def link_down(self, link: Link, error: GridError) -> None:
        """A link that was up is gone."""


class NoService:
    """What a pure caller answers: nothing."""

    methods: Mapping[str, Method] = {}

    def link_up(self, link: Link) -> None:
        pass

    def link_down(self, link: Link, error: GridError) -> None:
        pass


class Way(NamedTuple):
    """How far all is that was written to a link, in bytes from its beginning on."""

    written: int
    taken: int
    """By the peer."""
    received: int
    """From the peer, also where it is not whole yet."""
    answers: int
    """That have come."""


class Exchange:
    """One call of ours that is under way.

    :param trace: of the request for which it is; where that has not ended by then, it learns how
        long the call took.
    :ivar answer: fires with the peer's answer or the error, at the latest after the timeout; on a
        transfer the timeout is of silence: every piece that moves puts it off.
    :ivar deadline_at: when the link ends it.
    :ivar way: as it was when the link looked last; None where something has moved here since.
    """

    __slots__ = ("_began_at", "_link", "_request", "_trace",
                 "answer", "call_id", "deadline_at", "sink", "timeout_seconds", "way")  # fmt: skip

    def __init__(
        self,
        link: Link,
        call_id: int,
        timeout_seconds: float,
        sink: Sink | None,
        trace: Trace | None,
        request: Message | Written,
    ) -> None:
        self._trace = trace
        self._request = request.DESCRIPTOR
        self._link = link
        self.timeout_seconds = timeout_seconds
        self._began_at = link.clock.seconds()
        self.deadline_at = self._began_at + timeout_seconds
        self.way: Way | None = None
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
        """Send a piece of the transfer, then wait until the transport takes more."""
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
        """Send a piece without waiting; the caller minds the transport's flow."""
        self._link.send_data(self.call_id, body, section=section, last=last, digest=digest)
        self.touch()

    def touch(self) -> None:
        self.way = None
        self.deadline_at = self._link.clock.seconds() + self.timeout_seconds

    def finish(self, outcome: Message | GridError, reply: wire.Reply | None = None) -> None:
        """:param reply: in which it came, if one did."""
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
        call = _FIELDS[self._request.full_name]
        trace.asked(self._link.peer.name, call, seconds, spent)

    def _cancelled(self, answer: Deferred[Message]) -> None:
        self._link.forget(self)
        self.finish(Cancelled("the caller took the request back", str(self._link.peer)))


def expect(kind: type[Answer], message: Message, peer: object) -> Answer:
    """The answer as the type that the request calls for.

    :raises MalformedFrame: where the peer answered something else.
    """
    if not isinstance(message, kind):
        raise MalformedFrame(
            f"answered {type(message).__name__} where {kind.__name__} was due", str(peer)
        )
    return message
