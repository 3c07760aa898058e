"""A live connection between two nodes: calls in both directions, and transfers.

The protocol's rules are :mod:`filegrid.protocol.connection`'s; here are its transport and its life
from the first byte to the last. What is under way on it is :class:`.Exchanges`' and
:class:`.Answering`'s.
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
from filegrid.net.rpc.exchange import Answer, Exchange, Sink, Way, expect
from filegrid.net.rpc.flow_control import Gate
from filegrid.net.rpc.keepalive import CALL_TURN_SECONDS, TURN_SECONDS, Pulse
from filegrid.net.rpc.outbox import Outbox
from filegrid.net.rpc.pending_calls import Exchanges
from filegrid.protocol.connection import (
    ROLE_ON_WIRE,
    CallReceived,
    CancelReceived,
    Connection,
    DataReceived,
    Event,
    HelloReceived,
    PeerGaveUp,
    ReplyReceived,
    Written,
)
from filegrid.protocol.frames import Plane
from filegrid.protocol.wire import frame_pb2 as wire
from filegrid.protocol.wire.trace_pb2 import Spent
from filegrid.protocol.wire.values_pb2 import Once
from filegrid.runtime import Transport
from filegrid.trace import current, part

HELLO_SECONDS = 10.0
"""A peer that has proved who it is has this long to say HELLO."""

CLOSE_SECONDS = 5.0
"""A clean close needs the peer's word; without it the connection is dropped after so long."""

STALL_SECONDS = 30.0
"""A peer that reads nothing of a transfer for so long is dropped."""

MAX_UNREAD_BYTES = 64 * 1024 * 1024
"""Of answers that wait for a peer which reads none but goes on asking."""

MAX_KEY_BYTES = 256 * 1024**3
"""What one connection carries either way before it is made anew, and its keys with it. AES-GCM is
safe for 2^24.5 records of 16 KiB under one key (RFC 8446, section 5.5), 362 GiB; OpenSSL renews
keys only when told to, which no binding for Python does."""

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
    """A connection as both ends use it, from its first byte to its last.

    :param hello: what this end says of itself; asked for when the connection is made.
    :param peer: who the other end is, by its certificate.
    :param dispatcher: builds the handler of the peer's calls.
    :ivar up: fires with the peer's HELLO, or with the reason why it never came.
    :ivar gate: closed while the transport's buffer is full.
    :ivar on_end: called once, when no calls can be made on it any more.
    """

    transport: Transport | None  # type: ignore[assignment]  # what our networks give is more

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
        self.gate = Gate()
        self.keeps_received = plane is Plane.DATA  # bodies are views of it; headers are not
        self._protocol = Connection(plane, hello, peer)
        self._outbox = Outbox(clock, self._protocol.bytes_to_send, self._write)
        way = self._way if hello.role in _CLIENTS else None
        self._exchanges = Exchanges(clock, peer, self.forget, way)
        self._answering = dispatcher(self, self._reply)
        self._hello_timer: IDelayedCall | None = None
        self._abort_timer: IDelayedCall | None = None
        self._pulse = Pulse(
            clock,
            TURN_SECONDS[plane],
            ask=self._ask_for_life,
            is_held=self._is_held,
            lost=self._give_up_silent,
        )
        self._call_pulse = Pulse(
            clock,
            CALL_TURN_SECONDS,
            ask=self._ask_for_life,
            is_held=lambda: not self._exchanges or self._is_held(),
            lost=self._give_up_silent,
            is_needed=lambda: bool(self._exchanges or self._answering),
        )
        self._shows_life = False  # both ends, while calls are under way
        self._plane = plane
        self._sent_bytes = self._received_bytes = 0
        self._answers = 0  # that came
        self._is_over = False
        self._closing: GridError | None = None
        self.on_end: Callable[[Link], None] = lambda _: None

    @property
    def alive(self) -> bool:
        """Whether calls can still be made on it."""
        return self._closing is None

    @property
    def is_worn(self) -> bool:
        """Whether its keys have been used for long enough."""
        return max(self._sent_bytes, self._received_bytes) >= MAX_KEY_BYTES

    @property
    def is_local(self) -> bool:
        """Whether the peer is on this machine: a connection to oneself has one address twice."""
        ends: Any = self.transport  # of Twisted's kind, or of the simulator's, which has no ends
        try:
            return bool(ends.getHost().host == ends.getPeer().host)
        except AttributeError:
            return False

    @cached_property  # asked for with each request
    def peer_host(self) -> str:
        """From where the peer speaks; empty where the transport does not know."""
        ends: Any = self.transport  # as above
        try:
            return str(ends.getPeer().host)
        except AttributeError:
            return ""

    # Calls of ours.

    def open(
        self,
        request: Message | Written,
        *,
        timeout_seconds: float,
        once: Once | None = None,
        sink: Sink | None = None,
        acting_for: str = "",
        at_once: bool = False,
    ) -> Exchange:
        """Begin a call; what it transfers goes through the exchange and the sink.

        :param acting_for: of a gateway, the access key for which it asks.
        :param at_once: whether it is not to wait for what else this turn of the reactor may have.
        :raises Unavailable: where the link is down.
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
        if self._shows_life:
            self._call_pulse.start()
        self._outbox.flush_soon(at_once=at_once)
        return exchange

    async def call(
        self,
        request: Message | Written,
        answer: type[Answer],
        *,
        timeout_seconds: float,
        once: Once | None = None,
        acting_for: str = "",
        at_once: bool = False,
    ) -> Answer:
        """Ask the peer, and return its answer; the parameters are those of :meth:`open`.

        :raises DeadlineExceeded: when none comes in time.
        :raises Unavailable: when the link is lost first.
        :raises GridError: what the peer answered.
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
        """Say something that nobody answers; it is lost where the link is."""
        if self._closing is None:
            self._protocol.tell(request)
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
        """Return once the transport takes more; a peer that reads nothing for long is dropped.

        :raises GridError: where the link is lost first.
        """
        if not self.gate.closed:
            return
        taken = self._way().taken
        timer = self.clock.callLater(STALL_SECONDS, lambda: look())

        def look() -> None:
            nonlocal taken, timer
            before, taken = taken, self._way().taken
            if taken > before:
                timer = self.clock.callLater(STALL_SECONDS, look)
            else:
                what = f"nothing was read for {STALL_SECONDS:g} s"
                self.abort(DeadlineExceeded(what, str(self.peer)))

        try:
            with part("sending", is_others=True):
                await self.gate.passable()
        finally:
            if timer.active():
                timer.cancel()

    def receive_into(self, call_id: int, sink: Sink) -> None:
        self._answering.receive_into(call_id, sink)

    def forget(self, exchange: Exchange) -> None:
        """The caller waits no more: tell the peer, and drop what still comes."""
        if self._exchanges.pop(exchange.call_id) is not None and self._closing is None:
            self._protocol.cancel(exchange.call_id)
            self._outbox.flush_soon()

    def carry(self, producer: IPushProducer | None) -> None:
        """Let `producer`, instead of the link's own gate, feel the transport's flow; None: back."""
        assert self.transport is not None
        self.transport.unregisterProducer()
        self.gate.resumeProducing()  # whoever carries the flow from now on is told of it anew
        self.transport.registerProducer(producer if producer is not None else self.gate, True)

    def close(
        self, error: GridError | None = None, *, within_seconds: float = CLOSE_SECONDS
    ) -> None:
        """Close the connection, telling the peer why where there is something to tell.

        :param within_seconds: after which it is dropped, whether the peer has read that or not.
        """
        if self._closing is None:
            if error is not None:
                self._protocol.fail(error)
            self._outbox.flush()
            self._end(error or Unavailable("the connection was closed", str(self.peer)))
        if self.transport is not None and not self._is_over:
            # A producer keeps Twisted's transports from closing; the gate has said its last.
            self.transport.unregisterProducer()
            self.transport.loseConnection()
            if self._abort_timer is None:
                self._abort_timer = self.clock.callLater(within_seconds, self._abort_close)

    def abort(self, error: GridError) -> None:
        """Drop the connection at once; for a peer that does not read either."""
        self._end(error)
        if self.transport is not None:
            self.transport.abortConnection()

    def _abort_close(self) -> None:
        self._abort_timer = None
        if self.transport is not None:
            self.transport.abortConnection()

    # What Twisted calls.

    def connectionMade(self) -> None:
        assert self.transport is not None
        self.transport.registerProducer(self.gate, True)
        self._hello_timer = self.clock.callLater(
            HELLO_SECONDS, self.close, DeadlineExceeded("no HELLO came in time", str(self.peer))
        )
        self._protocol.say_hello()
        self._outbox.held = False
        self._outbox.flush()

    def dataReceived(self, data: bytes) -> None:  # or a memoryview
        if self._closing is not None:
            return
        self._pulse.heard = self._call_pulse.heard = True
        self._received_bytes += len(data)
        self._outbox.held = True  # what is answered meanwhile leaves in one write
        try:
            for event in self._protocol.receive(data):
                _EVENTS[type(event)](self, event)
                if self._closing is not None:
                    return
        except GridError as error:
            _log.warn("{peer} is cut off: {error}", peer=self.peer, error=error)
            self.close(error)
            return
        finally:
            self._outbox.held = False
        self._outbox.flush()
        if self._plane is Plane.CONTROL and self.is_worn:  # others end between two transfers
            self.close(Unavailable("it is time for new keys: connect again", str(self.peer)))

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
        self._shows_life = self._plane is Plane.DATA and event.hello.shows_life
        self._pulse.start()
        self._answering.link_up()
        self.up.callback(event.hello)

    def _on_call(self, event: CallReceived) -> None:
        if self._shows_life:
            self._call_pulse.start()
        self._answering.begin(event)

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
        self._answering.cancel(event.call_id)

    def _on_data(self, event: DataReceived) -> None:
        exchange = self._exchanges.get(event.call_id)
        if exchange is not None and exchange.sink is not None:
            exchange.touch()
            exchange.sink.data_received(event)
        else:
            self._answering.data_received(event)

    def _on_give_up(self, event: PeerGaveUp) -> None:
        self._end(event.error)
        self.close()

    # The rest.

    def _ask_for_life(self) -> None:
        if not self.gate.closed:  # else enough waits to be answered
            self._protocol.ask()
            self._outbox.flush_soon()

    def _is_held(self) -> bool:
        return self._answering.held or any(sink.held for sink in self._exchanges.sinks())

    def _way(self) -> Way:
        untaken_bytes = self.transport.untaken_bytes if self.transport is not None else 0
        received_bytes = self.transport.received_bytes if self.transport is not None else 0
        taken_bytes = self._sent_bytes - untaken_bytes
        return Way(self._sent_bytes, taken_bytes, received_bytes, self._answers)

    def _give_up_silent(self, seconds: float) -> None:
        self.abort(Unavailable(f"nothing was heard for {seconds:g} s", str(self.peer)))

    def _write(self, pieces: list[bytes | memoryview]) -> None:
        if self.transport is None:
            return
        self._pulse.said = self._call_pulse.said = True
        self._sent_bytes += sum(map(len, pieces))
        self.transport.writeSequence(pieces)
        if self.gate.closed and self.transport.unsent_bytes > MAX_UNREAD_BYTES:
            # In the next turn: it may be a coroutine of ours that sends.
            greedy = Busy(f"{self.transport.unsent_bytes} bytes are unread", str(self.peer))
            self.clock.callLater(0, self.abort, greedy)

    def _end(self, error: GridError) -> None:
        """Whatever waits on this link fails with the reason; said once."""
        if self._closing is not None:
            return
        self._closing = error
        self.on_end(self)
        if self._hello_timer is not None and self._hello_timer.active():
            self._hello_timer.cancel()
        self._hello_timer = None
        self._outbox.stop()
        self._pulse.stop()
        self._call_pulse.stop()
        self.gate.fail(error)
        self._exchanges.end(error)
        self._answering.end(error)
        if self.up.called:
            self._answering.link_down(error)
        else:
            self.up.errback(Failure(error))


_EVENTS: dict[type[Event], Callable[[Link, Any], None]] = {
    HelloReceived: Link._on_hello,
    CallReceived: Link._on_call,
    ReplyReceived: Link._on_reply,
    CancelReceived: Link._on_cancel,
    DataReceived: Link._on_data,
    PeerGaveUp: Link._on_give_up,
}
