"""A link: a connection between two nodes that carries calls and data in both directions.

The protocol is implemented in :mod:`filegrid.protocol.connection`. This module adds the transport
and the connection's lifecycle. Outgoing calls are tracked by :class:`.PendingCalls`, and incoming
calls by :class:`.Dispatcher`.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property
from typing import Any, Protocol

from google.protobuf.message import Message
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall, IPushProducer, IReactorTime
from twisted.internet.protocol import Protocol as TwistedProtocol
from twisted.internet.protocol import connectionDone
from twisted.logger import Logger
from twisted.python.failure import Failure

from filegrid.errors import Busy, DeadlineExceeded, GridError, Unavailable
from filegrid.model import CLIENTS, Identity
from filegrid.net.rpc.exchange import Answer, Exchange, LinkProgress, Sink, expect
from filegrid.net.rpc.flow_control import SendGate
from filegrid.net.rpc.keepalive import CALL_KEEPALIVE_SECONDS, KEEPALIVE_SECONDS, Keepalive
from filegrid.net.rpc.outbox import Outbox
from filegrid.net.rpc.pending_calls import PendingCalls
from filegrid.protocol.connection import (
    ROLE_ON_WIRE,
    CallReceived,
    CancelReceived,
    Connection,
    DataReceived,
    Event,
    FaultReceived,
    HelloReceived,
    ReplyReceived,
    SerializedRequest,
)
from filegrid.protocol.frames import Plane
from filegrid.protocol.wire import frame_pb2 as wire
from filegrid.protocol.wire.trace_pb2 import Spent
from filegrid.protocol.wire.values_pb2 import Once
from filegrid.runtime import Transport
from filegrid.trace import current, part

HELLO_SECONDS = 10.0
"""The time that an authenticated peer has to send HELLO."""

CLOSE_SECONDS = 5.0
"""The time to wait for the peer to confirm a clean close before the connection is aborted."""

STALL_SECONDS = 30.0
"""A peer that reads no transfer data for this long is disconnected."""

MAX_UNREAD_BYTES = 64 * 1024 * 1024
"""The limit on unsent responses for a peer that keeps sending requests without reading."""

MAX_KEY_BYTES = 256 * 1024**3
"""The most data in either direction before a connection is replaced to get new keys. AES-GCM is
safe for 2^24.5 records of 16 KiB, or 362 GiB, under one key (RFC 8446, section 5.5). OpenSSL
updates keys only on request, and no Python binding exposes that.
"""

_CLIENTS = frozenset(ROLE_ON_WIRE[role] for role in CLIENTS)

_log = Logger()


class Reply(Protocol):
    def __call__(self, call_id: int, outcome: Message | GridError, spent: Spent | None) -> None: ...


class CallHandler(Protocol):
    """The receiver of a link's incoming calls; :mod:`filegrid.net.rpc.dispatch` implements it."""

    def __len__(self) -> int: ...
    @property
    def held(self) -> bool: ...
    def link_up(self) -> None: ...
    def link_down(self, error: GridError) -> None: ...
    def begin(self, event: CallReceived) -> None: ...
    def receive_into(self, call_id: int, sink: Sink) -> None: ...
    def data_received(self, data: DataReceived) -> None: ...
    def cancel(self, call_id: int) -> None: ...
    def end(self, error: GridError) -> None: ...


class Link(TwistedProtocol):
    """One end of a connection between two nodes.

    :param hello: the HELLO that this end sends when the connection is made.
    :param peer: the identity in the peer's certificate.
    :param dispatcher: builds the handler of the peer's calls.
    :ivar up: fires with the peer's HELLO, or fails if the link ends before it arrives.
    :ivar gate: closed while the transport's buffer is full.
    :ivar on_end: called once, when the link can no longer make calls.
    """

    transport: Transport | None  # type: ignore[assignment]  # our transports have more methods

    def __init__(
        self,
        plane: Plane,
        *,
        clock: IReactorTime,
        hello: wire.Hello,
        peer: Identity,
        dispatcher: Callable[[Link, Reply], CallHandler],
    ) -> None:
        self.clock = clock
        self.peer = peer
        self.peer_hello: wire.Hello | None = None
        self.up: Deferred[wire.Hello] = Deferred()
        self.gate = SendGate()
        self.keeps_received = plane is Plane.DATA  # bodies are views of the buffer; headers are not
        self._protocol = Connection(plane, hello, peer)
        self._outbox = Outbox(clock, self._protocol.bytes_to_send, self._write)
        way = self._progress if hello.role in _CLIENTS else None
        self._exchanges = PendingCalls(clock, peer, self.forget, way)
        self._dispatcher = dispatcher(self, self._reply)
        self._hello_timer: IDelayedCall | None = None
        self._abort_timer: IDelayedCall | None = None
        self._keepalive = Keepalive(
            clock,
            KEEPALIVE_SECONDS[plane],
            ask=self._ping,
            is_held=self._is_held,
            lost=self._give_up_silent,
        )
        self._call_keepalive = Keepalive(
            clock,
            CALL_KEEPALIVE_SECONDS,
            ask=self._ping,
            is_held=lambda: not self._exchanges or self._is_held(),
            lost=self._give_up_silent,
            is_needed=lambda: bool(self._exchanges or self._dispatcher),
        )
        self._fast_keepalives = False  # whether both ends send fast keepalives during calls
        self._plane = plane
        self._sent_bytes = self._received_bytes = 0
        self._answers = 0  # responses received
        self._is_over = False
        self._closing: GridError | None = None
        self.on_end: Callable[[Link], None] = lambda _: None

    @property
    def alive(self) -> bool:
        """Whether the link can still make calls."""
        return self._closing is None

    @property
    def needs_new_keys(self) -> bool:
        """Whether the link has carried ``MAX_KEY_BYTES`` in either direction and must be replaced
        to get new TLS keys.
        """
        return max(self._sent_bytes, self._received_bytes) >= MAX_KEY_BYTES

    @property
    def is_local(self) -> bool:
        """Whether the peer is on this machine, judged by both ends having the same address."""
        ends: Any = self.transport  # the simulator's transport has no addresses
        try:
            return bool(ends.getHost().host == ends.getPeer().host)
        except AttributeError:
            return False

    @cached_property  # needed for every request
    def peer_host(self) -> str:
        """The peer's IP address, or an empty string if the transport does not know it."""
        ends: Any = self.transport  # the simulator's transport has no addresses
        try:
            return str(ends.getPeer().host)
        except AttributeError:
            return ""

    # Outgoing calls.

    def open(
        self,
        request: Message | SerializedRequest,
        *,
        timeout_seconds: float,
        once: Once | None = None,
        sink: Sink | None = None,
        acting_for: str = "",
        at_once: bool = False,
    ) -> Exchange:
        """Start a call. Send its data through the returned exchange, and receive data in `sink`.

        :param acting_for: for a gateway, the access key on whose behalf it calls.
        :param at_once: send immediately instead of at the end of this reactor iteration.
        :raises Unavailable: if the link is down.
        """
        if self._closing is not None:
            raise self._closing
        trace = current()
        call_id = self._protocol.call(
            request,
            timeout_ms=round(timeout_seconds * 1000),
            once=once,
            trace_id=trace.id if trace is not None else 0,
            acting_for=acting_for,
            wants_spent=trace is not None and trace.wants_all,
        )
        exchange = Exchange(self, call_id, timeout_seconds, sink, trace, request)
        self._exchanges.add(exchange)
        if self._fast_keepalives:
            self._call_keepalive.start()
        self._outbox.flush_soon(at_once=at_once)
        return exchange

    async def call(
        self,
        request: Message | SerializedRequest,
        answer: type[Answer],
        *,
        timeout_seconds: float,
        once: Once | None = None,
        acting_for: str = "",
        at_once: bool = False,
    ) -> Answer:
        """Call the peer and return its response. The parameters are those of :meth:`open`.

        :raises DeadlineExceeded: if no response arrives in time.
        :raises Unavailable: if the link is lost first.
        :raises GridError: if the peer responds with an error.
        """
        exchange = self.open(
            request,
            timeout_seconds=timeout_seconds,
            once=once,
            acting_for=acting_for,
            at_once=at_once,
        )
        return expect(answer, await exchange.answer, self.peer)

    def tell(self, request: Message) -> None:
        """Send a one-way message. It is dropped if the link is down."""
        if self._closing is None:
            self._protocol.send_one_way(request)
            self._outbox.flush_soon()

    def send_data(
        self,
        call_id: int,
        body: bytes | memoryview | Sequence[memoryview] = b"",
        *,
        section: wire.Data.Section.ValueType = wire.Data.SECTION_CONTENT,
        last: bool = False,
        digest: bytes = b"",
    ) -> None:
        self._protocol.data(call_id, body, section=section, last=last, digest=digest)
        self._outbox.flush()

    def attach(self, call_id: int, pieces: Sequence[memoryview]) -> None:
        if self._closing is None:
            self._protocol.data(call_id, pieces)
            self._outbox.flush_soon()

    async def drained(self) -> None:
        """Wait until the transport can take more data. Abort the link if the peer stops reading.

        :raises GridError: if the link is lost first.
        """
        if not self.gate.closed:
            return
        taken = self._progress().taken
        timer = self.clock.callLater(STALL_SECONDS, lambda: check_progress())

        def check_progress() -> None:
            nonlocal taken, timer
            before, taken = taken, self._progress().taken
            if taken > before:
                timer = self.clock.callLater(STALL_SECONDS, check_progress)
            else:
                what = f"the peer has read no data for {STALL_SECONDS:g} s"
                self.abort(DeadlineExceeded(what, str(self.peer)))

        try:
            with part("sending", is_others=True):
                await self.gate.wait_until_open()
        finally:
            if timer.active():
                timer.cancel()

    def receive_into(self, call_id: int, sink: Sink) -> None:
        self._dispatcher.receive_into(call_id, sink)

    def forget(self, exchange: Exchange) -> None:
        """Cancel an outgoing call: notify the peer, and discard anything that still arrives."""
        if self._exchanges.pop(exchange.call_id) is not None and self._closing is None:
            self._protocol.cancel(exchange.call_id)
            self._outbox.flush_soon()

    def set_producer(self, producer: IPushProducer | None) -> None:
        """Make the transport pause and resume `producer` as its buffer fills and drains. With None,
        it pauses the link's own senders again.
        """
        assert self.transport is not None
        self.transport.unregisterProducer()
        self.gate.resumeProducing()  # the transport pauses the new producer if necessary
        self.transport.registerProducer(producer if producer is not None else self.gate, True)

    def close(
        self, error: GridError | None = None, *, within_seconds: float = CLOSE_SECONDS
    ) -> None:
        """Close the connection, and send `error` to the peer if one is given.

        :param within_seconds: the time after which the connection is aborted, even if data is
            unread.
        """
        if self._closing is None:
            if error is not None:
                self._protocol.fail(error)
            self._outbox.flush()
            self._end(error or Unavailable("the connection was closed", str(self.peer)))
        if self.transport is not None and not self._is_over:
            # Twisted does not close a transport that has a producer, and the gate has already
            # failed.
            self.transport.unregisterProducer()
            self.transport.loseConnection()
            if self._abort_timer is None:
                self._abort_timer = self.clock.callLater(within_seconds, self._abort_close)

    def abort(self, error: GridError) -> None:
        """Abort the connection immediately, without waiting for the peer to read."""
        self._end(error)
        if self.transport is not None:
            self.transport.abortConnection()

    def _abort_close(self) -> None:
        self._abort_timer = None
        if self.transport is not None:
            self.transport.abortConnection()

    # Called by Twisted.

    def connectionMade(self) -> None:
        assert self.transport is not None
        self.transport.registerProducer(self.gate, True)
        self._hello_timer = self.clock.callLater(
            HELLO_SECONDS,
            self.close,
            DeadlineExceeded("the peer did not send HELLO in time", str(self.peer)),
        )
        self._protocol.send_hello()
        self._outbox.held = False
        self._outbox.flush()

    def dataReceived(self, data: bytes) -> None:  # or a memoryview
        if self._closing is not None:
            return
        self._keepalive.heard = self._call_keepalive.heard = True
        self._received_bytes += len(data)
        self._outbox.held = True  # batch the responses into one write
        try:
            for event in self._protocol.receive(data):
                _EVENTS[type(event)](self, event)
                if self._closing is not None:
                    return
        except GridError as error:
            _log.warn("disconnecting {peer}: {error}", peer=self.peer, error=error)
            self.close(error)
            return
        finally:
            self._outbox.held = False
        self._outbox.flush()
        # data links are replaced between transfers
        if self._plane is Plane.CONTROL and self.needs_new_keys:
            self.close(
                Unavailable("the connection needs new encryption keys; reconnect", str(self.peer))
            )

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._is_over = True
        if self._abort_timer is not None:
            self._abort_timer.cancel()
            self._abort_timer = None
        if isinstance(reason.value, GridError):
            self._end(reason.value)
            return
        why = reason.getErrorMessage()
        self._end(Unavailable(f"the connection was lost ({why})", str(self.peer)))

    # Events.

    def _on_hello(self, event: HelloReceived) -> None:
        self.peer_hello = event.hello
        if self._hello_timer is not None:
            self._hello_timer.cancel()
            self._hello_timer = None
        self._fast_keepalives = self._plane is Plane.DATA and event.hello.shows_life
        self._keepalive.start()
        self._dispatcher.link_up()
        self.up.callback(event.hello)

    def _on_call(self, event: CallReceived) -> None:
        if self._fast_keepalives:
            self._call_keepalive.start()
        self._dispatcher.begin(event)

    def _reply(self, call_id: int, outcome: Message | GridError, spent: Spent | None) -> None:
        if self._closing is None:
            self._protocol.reply(call_id, outcome, spent)
            self._outbox.flush_soon()

    def _on_reply(self, event: ReplyReceived) -> None:
        self._answers += 1
        exchange = self._exchanges.pop(event.call_id)
        if exchange is not None:
            exchange.finish(event.outcome, event.reply)

    def _on_cancel(self, event: CancelReceived) -> None:
        self._dispatcher.cancel(event.call_id)

    def _on_data(self, event: DataReceived) -> None:
        exchange = self._exchanges.get(event.call_id)
        if exchange is not None and exchange.sink is not None:
            exchange.touch()
            exchange.sink.data_received(event)
        else:
            self._dispatcher.data_received(event)

    def _on_give_up(self, event: FaultReceived) -> None:
        self._end(event.error)
        self.close()

    # Keepalives and output.

    def _ping(self) -> None:
        if not self.gate.closed:  # otherwise enough data is already queued
            self._protocol.ping()
            self._outbox.flush_soon()

    def _is_held(self) -> bool:
        return self._dispatcher.held or any(sink.held for sink in self._exchanges.sinks())

    def _progress(self) -> LinkProgress:
        untaken_bytes = self.transport.untaken_bytes if self.transport is not None else 0
        received_bytes = self.transport.received_bytes if self.transport is not None else 0
        taken_bytes = self._sent_bytes - untaken_bytes
        return LinkProgress(self._sent_bytes, taken_bytes, received_bytes, self._answers)

    def _give_up_silent(self, seconds: float) -> None:
        self.abort(Unavailable(f"the peer has been silent for {seconds:g} s", str(self.peer)))

    def _write(self, pieces: list[bytes | memoryview]) -> None:
        if self.transport is None:
            return
        self._keepalive.sent = self._call_keepalive.sent = True
        self._sent_bytes += sum(map(len, pieces))
        self.transport.writeSequence(pieces)
        if self.gate.closed and self.transport.unsent_bytes > MAX_UNREAD_BYTES:
            # Abort in the next reactor iteration, because one of our coroutines may be the sender.
            overflow = Busy(
                f"the peer has left {self.transport.unsent_bytes} bytes unread", str(self.peer)
            )
            self.clock.callLater(0, self.abort, overflow)

    def _end(self, error: GridError) -> None:
        """Fail everything that is waiting on this link. Only the first call has any effect."""
        if self._closing is not None:
            return
        self._closing = error
        self.on_end(self)
        if self._hello_timer is not None and self._hello_timer.active():
            self._hello_timer.cancel()
        self._hello_timer = None
        self._outbox.stop()
        self._keepalive.stop()
        self._call_keepalive.stop()
        self.gate.fail(error)
        self._exchanges.end(error)
        self._dispatcher.end(error)
        if self.up.called:
            self._dispatcher.link_down(error)
        else:
            self.up.errback(Failure(error))


_EVENTS: dict[type[Event], Callable[[Link, Any], None]] = {
    HelloReceived: Link._on_hello,
    CallReceived: Link._on_call,
    ReplyReceived: Link._on_reply,
    CancelReceived: Link._on_cancel,
    DataReceived: Link._on_data,
    FaultReceived: Link._on_give_up,
}
