"""The wire protocol as a state machine without I/O: bytes in, events and bytes out.

Both ends send HELLO. The connection then carries calls, replies and cancellations and, on the
data plane, raw transfer data. This module enforces the rules and limits but has no sockets,
clocks or services; :mod:`filegrid.net.rpc.link` drives it.

=============== ======================= =============================================
state           frame                   result
=============== ======================= =============================================
AWAITING_HELLO  hello                   validated; then OPEN, and :class:`HelloReceived`
AWAITING_HELLO  fault                   CLOSED, and :class:`FaultReceived`
OPEN            call                    :class:`CallReceived`, or a ``Busy`` reply
OPEN            reply                   :class:`ReplyReceived`
OPEN            cancel                  :class:`CancelReceived`
OPEN            data (data plane only)  :class:`DataReceived` for each piece
OPEN            fault                   CLOSED, and :class:`FaultReceived`
=============== ======================= =============================================

Any other combination raises :class:`~filegrid.errors.MalformedFrame`.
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
"""The oldest protocol version that this release supports. Two nodes use the newest version that
both support. A new kind of frame needs a new version. New calls and fields do not, because a peer
rejects unknown calls (:class:`~filegrid.errors.UnknownRequest`) and ignores unknown fields.
"""

NEWEST_VERSION = 1

_UNKNOWN = "a request that this release does not know"
"""The text of the UnsupportedVersion with which the first release rejects an unknown call. Peers
compare it, so it must not change.
"""

MAX_CALLS_IN_FLIGHT = 1024
"""The most concurrent calls from one peer. Further calls get ``Busy``, which bounds memory use."""

BUSY_SECONDS = 0.1
"""The retry delay sent with ``Busy``."""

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
    """Return the protobuf tag of each message type in a oneof, by the type's full name."""
    return {
        field.message_type.full_name: tag(field.number)
        for field in oneof.fields
        if field.message_type is not None
    }


ONE_WAY = frozenset({"elect", "probe", "changes", "current_heads"})
"""The requests that may be sent as one-way messages. They do not count towards the limit on calls
in flight, so only requests that are handled immediately belong here.
"""

_REQUEST_TAG = tags_by_type(wire.Call.DESCRIPTOR.oneofs_by_name["request"])
_ANSWER_TAG = tags_by_type(wire.Reply.DESCRIPTOR.oneofs_by_name["outcome"])
_CALL_TAG = tag(wire.Frame.CALL_FIELD_NUMBER)
_REPLY_TAG = tag(wire.Frame.REPLY_FIELD_NUMBER)


class SerializedRequest(NamedTuple):
    """A pre-serialized request, so that a large request to several peers is serialized only
    once.
    """

    DESCRIPTOR: Descriptor
    data: bytes

    @classmethod
    def of(cls, request: Message) -> SerializedRequest:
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
    """The reply envelope."""


class CancelReceived(NamedTuple):
    call_id: int


class DataReceived(NamedTuple):
    """A piece of a transfer's data, possibly empty. `last` marks the end of the transfer."""

    call_id: int
    section: wire.Data.Section.ValueType
    piece: memoryview
    last: bool
    digest: bytes


class FaultReceived(NamedTuple):
    """The peer is closing the connection because of `error`."""

    error: GridError


Event: TypeAlias = (
    HelloReceived | CallReceived | ReplyReceived | CancelReceived | DataReceived | FaultReceived
)

_NOTHING = memoryview(b"")


class _State(Enum):
    AWAITING_HELLO = "before the HELLO"
    OPEN = "open"
    CLOSED = "closed"


class Connection:
    """The protocol state machine for one end of a connection.

    :param plane: determines the size limits, and whether data frames are allowed.
    :param hello: the HELLO that this end sends.
    :param peer: the identity in the peer's certificate, which its HELLO must match.
    :ivar version: the negotiated protocol version, set when the peer's HELLO arrives.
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
        self._peer_calls: set[int] = set()
        self._peer_release = ""
        self._transfer: wire.Data | None = None
        self._transfer_left = 0

    def bytes_to_send(self) -> list[bytes | memoryview]:
        """Return the bytes that are queued for the peer, in order, and clear the queue."""
        outgoing, self._outgoing = self._outgoing, []
        return outgoing

    def receive(self, data: bytes) -> Iterator[Event]:
        """Yield the events in `data`. Events that precede an invalid frame come before its error.

        :raises GridError: if the connection must be closed. Use :meth:`fail` to send the reason.
        """
        for item in self._decoder.feed(data):
            if isinstance(item, memoryview):
                yield self._body(item)
                continue
            kind = item.WhichOneof("kind")
            react = _REACTIONS[self._state].get(kind or "")
            if react is None or (kind == "data" and self._plane is not Plane.DATA):
                raise MalformedFrame(f"unexpected {kind} frame on a {self._plane.value} "
f"connection ({self._state.value})")  # fmt: skip
            if item.body_bytes and kind != "data":
                raise MalformedFrame(f"a {kind} frame must not have a body")
            event = react(self, item)
            if event is not None:
                yield event

    # Sending.

    def send_hello(self) -> None:
        self._send(wire.Frame(hello=self._hello))

    def call(
        self,
        request: Message | SerializedRequest,
        *,
        timeout_ms: int,
        trace_id: int = 0,
        once: Once | None = None,
        acting_for: str = "",
        wants_spent: bool = False,
    ) -> int:
        """Queue a request, and return the call id that its reply will carry.

        :param acting_for: for a gateway, the access key on whose behalf it calls.
        :param wants_spent: whether the reply should include a timing breakdown.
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
        self._send_enveloped(_CALL_TAG, call, _REQUEST_TAG, request)
        return call_id

    def send_one_way(self, request: Message) -> None:
        """Queue a one-way request (see :data:`ONE_WAY`), which has no call id and gets no reply."""
        self._send_enveloped(_CALL_TAG, wire.Call(), _REQUEST_TAG, request)

    def ping(self) -> None:
        """Queue a keepalive ping, which is a call without a request."""
        self._send(wire.Frame(call=wire.Call(id=self._next_call_id)))
        self._next_call_id += 1

    def reply(self, call_id: int, outcome: Message | GridError, spent: Spent | None = None) -> None:
        """Queue the reply to a call, unless the call was already answered or cancelled."""
        if call_id not in self._peer_calls:
            return
        self._peer_calls.remove(call_id)
        answer = to_fault(outcome) if isinstance(outcome, GridError) else outcome
        reply = wire.Reply(call_id=call_id)
        if spent is not None:
            reply.spent.CopyFrom(spent)
        size = self._send_enveloped(_REPLY_TAG, reply, _ANSWER_TAG, answer)
        if size > self._plane.max_header_bytes:
            # Otherwise the peer would drop the connection with all its calls, and then retry.
            del self._outgoing[-2:]
            error = InternalError("the response is too large for one message")
            self._send_enveloped(_REPLY_TAG, reply, _ANSWER_TAG, to_fault(error))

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
        """Queue one data frame that holds one or more pieces.

        `body` is not copied, and must not change before it is sent.
        """
        pieces = [body] if isinstance(body, (bytes, memoryview)) else body
        header = wire.Data(call_id=call_id, section=section, last=last, digest=digest)
        self._send(wire.Frame(data=header, body_bytes=sum(len(piece) for piece in pieces)))
        self._outgoing.extend(piece for piece in pieces if piece)

    def fail(self, error: GridError) -> None:
        """Mark the connection as closed, and queue a frame that reports `error` to the peer."""
        if self._state is not _State.CLOSED:
            self._state = _State.CLOSED
            self._send(wire.Frame(fault=to_fault(error)))

    def _send(self, frame: wire.Frame) -> None:
        self._outgoing.append(encode(frame))

    def _send_enveloped(
        self,
        kind: bytes,
        envelope: Message,
        tags: dict[str, bytes],
        content: Message | SerializedRequest,
    ) -> int:
        """Queue a call or reply frame, with `content` appended to `envelope` as its last field.

        The content may be megabytes long, so it is never copied into the envelope.

        :returns: the length of the frame's header.
        """
        data = content.SerializeToString()
        before = envelope.SerializeToString() + embed(tags[content.DESCRIPTOR.full_name], len(data))
        before = embed(kind, len(before) + len(data)) + before
        length = len(before) + len(data)
        self._outgoing += [encode_length(length) + before, data]
        return length

    # Receiving.

    def _on_hello(self, frame: wire.Frame) -> Event:
        hello = frame.hello
        newest = max(hello.protocol_version, hello.newest_version)
        self.version = min(newest, NEWEST_VERSION)
        if self.version < max(hello.protocol_version, PROTOCOL_VERSION):
            raise UnsupportedVersion(
                f"the peer supports protocol versions {hello.protocol_version} to {newest}, but "
                f"this node supports {PROTOCOL_VERSION} to {NEWEST_VERSION}",
                str(self._peer),
                advice="upgrade the older of the two",
            )
        self._peer_release = hello.release
        if hello.grid_id != self._hello.grid_id:
            raise WrongGrid(
                f"the peer belongs to grid {hello.grid_id or '?'}, but this node belongs to grid "
                f"{self._hello.grid_id}",
                str(self._peer),
            )
        if (_ROLES.get(hello.role), hello.name) != (self._peer.role, self._peer.name):
            raise NotPermitted(
                f"the name ({hello.name!r}) or role in the peer's HELLO does not match its "
                "certificate",
                str(self._peer),
            )
        self._state = _State.OPEN
        return HelloReceived(hello)

    def _on_call(self, frame: wire.Frame) -> Event | None:
        call = frame.call
        method = call.WhichOneof("request")
        if not call.id:
            return self._on_one_way(call, method)
        if call.id in self._peer_calls:
            raise MalformedFrame(f"call id {call.id} is in use")
        self._peer_calls.add(call.id)
        if len(self._peer_calls) > MAX_CALLS_IN_FLIGHT:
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

    def _on_one_way(self, call: wire.Call, method: str | None) -> Event | None:
        if method is None:
            return None  # a message from a newer release
        if method not in ONE_WAY:
            raise MalformedFrame(f"a {method} request must have a call id")
        return CallReceived(call, method, getattr(call, method))

    def _on_reply(self, frame: wire.Frame) -> Event:
        reply = frame.reply
        which = reply.WhichOneof("outcome")
        outcome: Message | GridError
        if which is None:
            outcome = UnsupportedVersion(
                "the peer sent a response that this release does not support"
            )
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
            f"the peer runs {release}, which does not support this request",
            str(self._peer),
            advice="upgrade the peer",
        )

    def _on_cancel(self, frame: wire.Frame) -> Event | None:
        call_id = frame.cancel.call_id
        if call_id not in self._peer_calls:
            return None  # the reply was already sent
        self._peer_calls.remove(call_id)
        return CancelReceived(call_id)

    def _on_data(self, frame: wire.Frame) -> Event | None:
        self._transfer, self._transfer_left = frame.data, frame.body_bytes
        return None if frame.body_bytes else self._body(_NOTHING)

    def _on_fault(self, frame: wire.Frame) -> Event:
        self._state = _State.CLOSED
        return FaultReceived(from_fault(frame.fault))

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
