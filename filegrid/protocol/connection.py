"""One end of one connection: bytes in, events out; and what to send, as bytes.

A connection says HELLO in both directions, then carries calls, replies and cancellations, and on
the data plane the raw bytes of transfers. It knows the rules and the limits, and nothing of
sockets, clocks or services: :mod:`filegrid.net.rpc.link` drives it.

=============== ======================= =============================================
state           frame                   what it means
=============== ======================= =============================================
AWAITING_HELLO  hello                   judged; then OPEN, and :class:`HelloReceived`
AWAITING_HELLO  fault                   CLOSED, and :class:`PeerGaveUp`
OPEN            call                    :class:`CallReceived`, or answered "busy"
OPEN            reply                   :class:`ReplyReceived`
OPEN            cancel                  :class:`CancelReceived`
OPEN            data (data plane only)  :class:`DataReceived` for each piece
OPEN            fault                   CLOSED, and :class:`PeerGaveUp`
=============== ======================= =============================================

Every other pair is a :class:`~filegrid.errors.MalformedFrame`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from enum import Enum
from typing import NamedTuple, TypeAlias, cast

from google.protobuf.descriptor import Descriptor, OneofDescriptor
from google.protobuf.message import Message

from filegrid.errors import (
    Busy,
    GridError,
    InternalError,
    MalformedFrame,
    NotPermitted,
    UnknownRequest,
    UnsupportedVersion,
    WrongGrid,
    from_fault,
    to_fault,
)
from filegrid.model import Identity, Role
from filegrid.protocol.frames import FrameDecoder, Plane, embed, encode, encode_length, tag
from filegrid.protocol.wire import frame_pb2 as wire
from filegrid.protocol.wire.trace_pb2 import Spent
from filegrid.protocol.wire.values_pb2 import Once

PROTOCOL_VERSION = 1
"""The oldest that this release speaks. Two nodes speak the newest that both know: a new kind of
frame comes with a new version. New calls and fields do not: a peer that does not know a call says
so (:class:`~filegrid.errors.UnknownRequest`), and ignores fields."""

NEWEST_VERSION = 1

_UNKNOWN = "a request that this release does not know"
"""What the first release answers to a call that it does not know, as an UnsupportedVersion."""

MAX_CALLS_IN_FLIGHT = 1024
"""Calls of one peer being worked on; the next is answered "busy", so a burst costs no memory."""

BUSY_SECONDS = 0.1
"""When a caller that was told "busy" should try again."""

_ROLES = {
    wire.ROLE_HEAD: Role.HEAD,
    wire.ROLE_CHUNK: Role.CHUNK,
    wire.ROLE_HEALTH: Role.HEALTH,
    wire.ROLE_CLIENT: Role.CLIENT,
    wire.ROLE_OPERATOR: Role.OPERATOR,
    wire.ROLE_GATEWAY: Role.GATEWAY,
    wire.ROLE_INVITED: Role.INVITED,
}
ROLE_ON_WIRE = {role: number for number, role in _ROLES.items()}


def tags_by_type(oneof: OneofDescriptor) -> dict[str, bytes]:
    """What stands before each kind of message in it, by the full name of that kind."""
    return {
        field.message_type.full_name: tag(field.number)
        for field in oneof.fields
        if field.message_type is not None
    }


TOLD = frozenset({"elect", "probe", "changes", "current_heads"})
"""What may be said without waiting for an answer. Who does that has no number of calls in flight
that could grow too large, so only what is handled at once belongs here."""

_REQUEST_TAG = tags_by_type(wire.Call.DESCRIPTOR.oneofs_by_name["request"])
_ANSWER_TAG = tags_by_type(wire.Reply.DESCRIPTOR.oneofs_by_name["outcome"])
_CALL_TAG = tag(wire.Frame.CALL_FIELD_NUMBER)
_REPLY_TAG = tag(wire.Frame.REPLY_FIELD_NUMBER)


class Written(NamedTuple):
    """A request as bytes, for who asks several the same: a long one is written out once."""

    DESCRIPTOR: Descriptor
    data: bytes

    @classmethod
    def of(cls, request: Message) -> Written:
        return cls(cast(Descriptor, request.DESCRIPTOR), request.SerializeToString())

    def SerializeToString(self) -> bytes:
        return self.data


class HelloReceived(NamedTuple):
    hello: wire.Hello


class CallReceived(NamedTuple):
    call: wire.Call
    method: str
    request: Message


class ReplyReceived(NamedTuple):
    call_id: int
    outcome: Message | GridError
    reply: wire.Reply
    """What it came in."""


class CancelReceived(NamedTuple):
    call_id: int


class DataReceived(NamedTuple):
    """A piece of a transfer's bytes, or with `last` the end of it; `piece` may be empty."""

    call_id: int
    section: wire.Data.Section.ValueType
    piece: memoryview
    last: bool
    digest: bytes


class PeerGaveUp(NamedTuple):
    """The peer says why it closes the connection."""

    error: GridError


Event: TypeAlias = (
    HelloReceived | CallReceived | ReplyReceived | CancelReceived | DataReceived | PeerGaveUp
)

_NOTHING = memoryview(b"")


class _State(Enum):
    AWAITING_HELLO = "before the HELLO"
    OPEN = "open"
    CLOSED = "closed"


class Connection:
    """The protocol's state at one end.

    :param plane: which limits hold, and whether data frames are allowed.
    :param hello: what this end says of itself.
    :param peer: who the other end is by its certificate; its HELLO must say the same.
    :ivar version: of the protocol, as both ends know it, from the peer's HELLO on.
    """

    def __init__(self, plane: Plane, hello: wire.Hello, peer: Identity) -> None:
        self._plane = plane
        self._hello = hello
        self._peer = peer
        self.version = PROTOCOL_VERSION
        self._decoder = FrameDecoder(plane)
        self._state = _State.AWAITING_HELLO
        self._outgoing: list[bytes | memoryview] = []
        self._next_call_id = 1
        self._theirs: set[int] = set()
        self._peer_release = ""
        self._transfer: wire.Data | None = None
        self._transfer_left = 0

    def bytes_to_send(self) -> list[bytes | memoryview]:
        """All that was queued since it was last asked for, in order."""
        outgoing, self._outgoing = self._outgoing, []
        return outgoing

    def receive(self, data: bytes) -> Iterator[Event]:
        """The events in `data`. Events before a broken frame come before the error.

        :raises GridError: when the connection must be closed; :meth:`fail` then tells the peer why.
        """
        for item in self._decoder.feed(data):
            if isinstance(item, memoryview):
                yield self._body(item)
                continue
            kind = item.WhichOneof("kind")
            react = _REACTIONS[self._state].get(kind or "")
            if react is None or (kind == "data" and self._plane is not Plane.DATA):
                raise MalformedFrame(f"a {kind} frame on a {self._plane.value} connection"
                                     f" {self._state.value}")  # fmt: skip
            if item.body_bytes and kind != "data":
                raise MalformedFrame(f"a {kind} frame with a body")
            event = react(self, item)
            if event is not None:
                yield event

    # What this end says.

    def say_hello(self) -> None:
        self._send(wire.Frame(hello=self._hello))

    def call(
        self,
        request: Message | Written,
        *,
        timeout_ms: int,
        trace_id: int = 0,
        once: Once | None = None,
        acting_for: str = "",
        wants_spent: bool = False,
    ) -> int:
        """Queue a request; returns the id that its reply will carry.

        :param acting_for: of a gateway, the access key for which it asks.
        :param wants_spent: whether the reply is to say where the time went.
        """
        call_id = self._next_call_id
        self._next_call_id += 1
        call = wire.Call(
            id=call_id,
            timeout_ms=timeout_ms,
            trace_id=trace_id,
            once=once,
            acting_for=acting_for,
        )
        if wants_spent:
            call.wants_spent = True
        self._send_in(_CALL_TAG, call, _REQUEST_TAG, request)
        return call_id

    def tell(self, request: Message) -> None:
        """Queue one of :data:`TOLD` as a call without an id: nothing will answer it."""
        self._send_in(_CALL_TAG, wire.Call(), _REQUEST_TAG, request)

    def ask(self) -> None:
        """Queue a call without a request: whatever answers it is a sign of life."""
        self._send(wire.Frame(call=wire.Call(id=self._next_call_id)))
        self._next_call_id += 1

    def reply(self, call_id: int, outcome: Message | GridError, spent: Spent | None = None) -> None:
        """Answer a call of the peer; nothing is sent where it was answered or cancelled before."""
        if call_id not in self._theirs:
            return
        self._theirs.remove(call_id)
        answer = to_fault(outcome) if isinstance(outcome, GridError) else outcome
        reply = wire.Reply(call_id=call_id)
        if spent is not None:
            reply.spent.CopyFrom(spent)
        size = self._send_in(_REPLY_TAG, reply, _ANSWER_TAG, answer)
        if size > self._plane.most_header_bytes:
            # The peer would end the connection, and all that is under way on it, and ask again.
            del self._outgoing[-2:]
            error = InternalError("the answer does not fit into one message")
            self._send_in(_REPLY_TAG, reply, _ANSWER_TAG, to_fault(error))

    def cancel(self, call_id: int) -> None:
        self._send(wire.Frame(cancel=wire.Cancel(call_id=call_id)))

    def data(
        self,
        call_id: int,
        body: bytes | memoryview | Sequence[memoryview] = b"",
        *,
        section: wire.Data.Section.ValueType = wire.Data.SECTION_CONTENT,
        last: bool = False,
        digest: bytes = b"",
    ) -> None:
        """Queue a piece of a transfer, or several as one frame.

        `body` is not copied and must not change before it is sent.
        """
        pieces = [body] if isinstance(body, (bytes, memoryview)) else body
        header = wire.Data(call_id=call_id, section=section, last=last, digest=digest)
        self._send(wire.Frame(data=header, body_bytes=sum(len(piece) for piece in pieces)))
        self._outgoing.extend(piece for piece in pieces if piece)

    def fail(self, error: GridError) -> None:
        """Queue the reason for which this end closes the connection."""
        if self._state is not _State.CLOSED:
            self._state = _State.CLOSED
            self._send(wire.Frame(fault=to_fault(error)))

    def _send(self, frame: wire.Frame) -> None:
        self._outgoing.append(encode(frame))

    def _send_in(
        self, kind: bytes, envelope: Message, tags: dict[str, bytes], content: Message | Written
    ) -> int:
        """Send a frame of this kind. The content is the last field of the envelope, and is never
        copied into it: a request may carry megabytes.

        :returns: the length of its header.
        """
        data = content.SerializeToString()
        before = envelope.SerializeToString() + embed(tags[content.DESCRIPTOR.full_name], len(data))
        before = embed(kind, len(before) + len(data)) + before
        length = len(before) + len(data)
        self._outgoing += [encode_length(length) + before, data]
        return length

    # What the other end says.

    def _on_hello(self, frame: wire.Frame) -> Event:
        hello = frame.hello
        newest = max(hello.protocol_version, hello.newest_version)
        self.version = min(newest, NEWEST_VERSION)
        if self.version < max(hello.protocol_version, PROTOCOL_VERSION):
            raise UnsupportedVersion(
                f"the peer speaks protocol version {hello.protocol_version} to {newest}, this node"
                f" {PROTOCOL_VERSION} to {NEWEST_VERSION}",
                str(self._peer),
                advice="upgrade the older one",
            )
        self._peer_release = hello.release
        if hello.grid_id != self._hello.grid_id:
            raise WrongGrid(
                f"the peer belongs to grid {hello.grid_id or '?'}, this node to"
                f" {self._hello.grid_id}",
                str(self._peer),
            )
        if (_ROLES.get(hello.role), hello.name) != (self._peer.role, self._peer.name):
            raise NotPermitted(
                f"the HELLO says {hello.name!r}, the certificate another name or role",
                str(self._peer),
            )
        self._state = _State.OPEN
        return HelloReceived(hello)

    def _on_call(self, frame: wire.Frame) -> Event | None:
        call = frame.call
        method = call.WhichOneof("request")
        if not call.id:
            return self._on_told(call, method)
        if call.id in self._theirs:
            raise MalformedFrame(f"call id {call.id} is in use")
        self._theirs.add(call.id)
        if len(self._theirs) > MAX_CALLS_IN_FLIGHT:
            busy = Busy(
                f"more than {MAX_CALLS_IN_FLIGHT} calls in flight on one connection",
                retry_after_seconds=BUSY_SECONDS,
            )
            self.reply(call.id, busy)
            return None
        if method is None:
            self.reply(call.id, UnknownRequest(_UNKNOWN))
            return None
        return CallReceived(call, method, getattr(call, method))

    def _on_told(self, call: wire.Call, method: str | None) -> Event | None:
        if method is None:
            return None  # of a later release
        if method not in TOLD:
            raise MalformedFrame(f"a {method} without a call id")
        return CallReceived(call, method, getattr(call, method))

    def _on_reply(self, frame: wire.Frame) -> Event:
        reply = frame.reply
        which = reply.WhichOneof("outcome")
        outcome: Message | GridError
        if which is None:
            outcome = UnsupportedVersion("an answer that this release does not know")
        elif which == "fault":
            outcome = from_fault(reply.fault)
            if isinstance(outcome, UnsupportedVersion) and outcome.what == _UNKNOWN:
                outcome = self._unknown_request()
        else:
            outcome = getattr(reply, which)
        return ReplyReceived(reply.call_id, outcome, reply)

    def _unknown_request(self) -> UnknownRequest:
        release = f"release {self._peer_release}" if self._peer_release else "an older release"
        return UnknownRequest(
            f"it runs {release}, which does not know this request",
            str(self._peer),
            advice="upgrade it",
        )

    def _on_cancel(self, frame: wire.Frame) -> Event | None:
        call_id = frame.cancel.call_id
        if call_id not in self._theirs:
            return None  # it crossed our reply
        self._theirs.remove(call_id)
        return CancelReceived(call_id)

    def _on_data(self, frame: wire.Frame) -> Event | None:
        self._transfer, self._transfer_left = frame.data, frame.body_bytes
        return None if frame.body_bytes else self._body(_NOTHING)

    def _on_fault(self, frame: wire.Frame) -> Event:
        self._state = _State.CLOSED
        return PeerGaveUp(from_fault(frame.fault))

    def _body(self, piece: memoryview) -> DataReceived:
        transfer = self._transfer
        assert transfer is not None, "the decoder yields a body only after its header"
        self._transfer_left -= len(piece)
        last = transfer.last and not self._transfer_left
        return DataReceived(
            transfer.call_id, transfer.section, piece, last, transfer.digest if last else b""
        )


_Reaction: TypeAlias = Callable[[Connection, wire.Frame], Event | None]

_REACTIONS: dict[_State, dict[str, _Reaction]] = {
    _State.AWAITING_HELLO: {"hello": Connection._on_hello, "fault": Connection._on_fault},
    _State.OPEN: {
        "call": Connection._on_call,
        "reply": Connection._on_reply,
        "cancel": Connection._on_cancel,
        "data": Connection._on_data,
        "fault": Connection._on_fault,
    },
    _State.CLOSED: {},
}
