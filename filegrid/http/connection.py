"""Serve the requests of one HTTP connection, one at a time.

One coroutine handles all requests. When the client disconnects, it is cancelled together with the
running handler. Backpressure bounds memory in both directions: at most :data:`MAX_BUFFERED_BYTES`
plus one transport batch is read ahead of the handler, and the transport buffers at most 256 KiB for
a slow client.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import nullcontext
from email.utils import formatdate
from functools import lru_cache
from http import HTTPStatus
from typing import Any

from twisted.internet.defer import CancelledError, Deferred, TimeoutError
from twisted.internet.interfaces import IHalfCloseableProtocol, IPushProducer, IReactorTime
from twisted.internet.protocol import Protocol, connectionDone
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from filegrid.errors import GridError
from filegrid.http.messages import Answer, Handler, HttpError, Pieces, Request
from filegrid.http.parser import END, Event, Head, Parser
from filegrid.http.statuses import answer_to
from filegrid.model import Identity
from filegrid.monitoring.tracer import Tracer
from filegrid.runtime import Bytes
from filegrid.trace import Trace, enter, part

IDLE_SECONDS = 75.0
"""The idle timeout between requests. It exceeds the minute for which load balancers reuse
connections.
"""
HEAD_SECONDS = 20.0
"""The timeout for all headers of a request, counted from its first byte."""
BODY_SECONDS = 60.0
"""The time budget for waiting on a request body. Every :data:`SLOW_BYTES` received add one second,
up to this limit, so a client that stays below that rate is disconnected.
"""
SLOW_BYTES = 1024
SEND_SECONDS = 120.0
MIN_SEND_BYTES = 128 * 1024
"""A client that reads less than this within :data:`SEND_SECONDS` is disconnected."""

MAX_BUFFERED_BYTES = 64 * 1024
"""The amount of unconsumed input at which reading from the client pauses."""
MAX_DISCARD_BYTES = 256 * 1024
"""The largest unread body that is discarded to keep the connection. Beyond it, reconnecting is
cheaper.
"""

_NO_BODY = (204, 304)
_log = Logger()


@implementer(IPushProducer, IHalfCloseableProtocol)
class Connection(Protocol):
    """The server side of an HTTP/1.1 connection.

    :param handler: handles each request.
    :param wall_seconds: returns the time for the Date header.
    :param peer: the client's HOST:PORT.
    :param identity: the identity in the client's certificate, if it presented one.
    :param gone: called when the connection has closed.
    :param tracer: assigns each request an id, which is also sent in the response.
    :param describe: returns the description of a request for the log.
    :ivar is_idle: whether no request is in flight.
    """

    def __init__(
        self,
        handler: Handler,
        clock: IReactorTime,
        wall_seconds: Callable[[], float],
        peer: str,
        identity: Identity | None = None,
        gone: Callable[[Connection], None] = lambda _: None,
        *,
        tracer: Tracer | None = None,
        describe: Callable[[Request], str] = lambda request: request.method,
    ) -> None:
        self.clock = clock
        self._wall_seconds = wall_seconds
        self._handler = handler
        self._peer = peer
        self._identity = identity
        self._gone = gone
        self._tracer = tracer or Tracer()
        self._describe = describe
        self._trace: Trace | None = None
        self._parser = Parser()
        self._arrival: Deferred[None] | None = None  # set while waiting for input
        self._writable: Deferred[None] | None = None  # set while the transport's buffer is full
        self._paused = False
        self._input_closed = False  # the client has half-closed the connection
        self.is_idle = True
        self._stopping = False
        self._serving: Deferred[None] | None = None
        self._out: Any = None  # the transport, until the connection is lost

    # Transport callbacks

    def connectionMade(self) -> None:
        transport: Any = self.transport
        self._out = transport
        self._out.registerProducer(self, True)
        self._serving = Deferred.fromCoroutine(self._serve())
        self._serving.addErrback(self._broken)

    def dataReceived(self, data: Bytes) -> None:
        self._parser.feed(data)
        arrival, self._arrival = self._arrival, None
        if arrival is not None:
            arrival.callback(None)
        if (
            self._parser.held_bytes >= MAX_BUFFERED_BYTES
            and not self._paused
            and self._out is not None
        ):
            self._paused = True
            self._out.pauseProducing()

    def readConnectionLost(self) -> None:
        """Handle a half-close by the client. Requests already received still get their
        responses.
        """
        self._input_closed = True
        arrival, self._arrival = self._arrival, None
        if arrival is not None:
            arrival.errback(_cut_short())

    def writeConnectionLost(self) -> None:
        """Do nothing: the server never half-closes a connection."""

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._out = None
        if self._serving is not None:
            self._serving.cancel()
        self._gone(self)

    def pauseProducing(self) -> None:
        if self._writable is None:
            self._writable = Deferred()

    def resumeProducing(self) -> None:
        writable, self._writable = self._writable, None
        if writable is not None and not writable.called:
            writable.callback(None)

    def stopProducing(self) -> None:
        """Do nothing: :meth:`connectionLost` handles the disconnect."""

    # Shutdown

    def stop(self) -> None:
        """Accept no more requests, and close the connection after the current response."""
        self._stopping = True
        if self.is_idle:
            self._end()

    def abort(self) -> None:
        """Close the connection immediately, cancelling any request in flight."""
        if self._out is not None:
            self._out.abortConnection()

    # Request loop

    async def _serve(self) -> None:
        keeps = True
        while keeps and not self._stopping:
            try:
                head = await self._next_head()
            except HttpError as error:
                await self._send(None, answer_to(error), keeps=False)
                break
            if head is None:
                break
            self.is_idle = False
            keeps = await self._exchange(head)
            self.is_idle = True
        self._end()

    async def _next_head(self) -> Head | None:
        """Return the request line and headers of the next request, or None if the client has closed
        the connection or exceeded the idle timeout.
        """
        try:
            if not self._parser.has_partial_request:
                await self.arrival(IDLE_SECONDS)
        except (TimeoutError, HttpError):
            return None
        latest_at = self.clock.seconds() + HEAD_SECONDS
        try:
            event = await self.event(lambda: latest_at - self.clock.seconds())
        except TimeoutError:
            raise HttpError(
                408, f"the request headers did not arrive within {HEAD_SECONDS:.0f} s"
            ) from None
        assert isinstance(event, Head)
        return event

    async def _exchange(self, head: Head) -> bool:
        """Handle one request, and return whether the connection can be reused."""
        self._trace = trace = self._tracer.begin()
        enter(trace)  # current until the next request
        body = _Body(self, head, trace)
        request = Request(
            method=head.method,
            target=head.target,
            headers=head.headers,
            body=body,
            peer=self._peer,
            identity=self._identity,
        )
        try:
            return await self._answer(request, head, body)
        finally:
            seconds = trace.now() - trace.began_at
            self._tracer.end(trace, seconds, self._describe(request), self._identity or self._peer)
            self._trace = None

    async def _answer(self, request: Request, head: Head, body: _Body) -> bool:
        try:
            answer = await self._handler(request)
        except (HttpError, GridError) as error:
            answer = answer_to(error)
        except CancelledError:
            if self._out is None:
                raise
            answer = answer_to(HttpError(503, "the request was cancelled; try again"))
        except Exception:
            _log.failure("unexpected error while handling a {method} request", method=head.method)
            answer = answer_to(HttpError(500, "internal server error; see the server's log"))
        keeps = head.keeps and body.can_be_dropped and not self._stopping
        # An event stream may wait for days, which must not count as a slow request.
        waits = ("Content-Type", "text/event-stream") in answer.headers
        with part("event stream", is_others=True) if waits else nullcontext():
            sent = await self._send(head, answer, keeps=keeps)
        return keeps and sent and await body.drop()

    # Output

    async def _send(self, head: Head | None, answer: Answer, *, keeps: bool) -> bool:
        """Send a response. Return whether it was complete; if not, the connection is aborted."""
        body = answer.body
        if isinstance(body, (bytes, bytearray, memoryview)):
            length = len(body) if answer.length is None else answer.length
            head_alone = answer.status in _NO_BODY or (head is not None and head.method == "HEAD")
            assert head_alone or length == len(body)
            begin = self._begin(answer, length, keeps=keeps, chunked=False)
            self._write([begin] if head_alone else [begin, body])
            await self._drain()
            return True
        try:
            return await self._send_pieces(head, answer, body, keeps=keeps)
        finally:
            close = getattr(body, "aclose", None)
            if close is not None:
                await close()

    async def _send_pieces(
        self, head: Head | None, answer: Answer, body: Pieces, *, keeps: bool
    ) -> bool:
        assert head is not None
        chunked = answer.length is None and head.knows_chunks
        self._write([self._begin(answer, answer.length, keeps=keeps, chunked=chunked)])
        if head.method == "HEAD":
            return True
        left = answer.length
        try:
            async for piece in body:
                if left is not None:
                    left -= len(piece)
                    if left < 0:
                        raise RuntimeError("the response body is longer than its declared length")
                if piece:
                    self._write([b"%x\r\n" % len(piece), piece, b"\r\n"] if chunked else [piece])
                    await self._drain()
            if left:
                raise RuntimeError(
                    f"the response body is {left} bytes shorter than its declared length"
                )
        except CancelledError:
            raise
        except Exception as error:
            # The status was already sent, so only an aborted connection can signal the failure.
            if isinstance(error, (GridError, HttpError)):
                _log.warn("aborted a response to {peer}: {error}", peer=self._peer, error=error)
            else:
                _log.failure(
                    "aborted a response to {peer} after an unexpected error", peer=self._peer
                )
            self.abort()
            return False
        if chunked:
            self._write([b"0\r\n\r\n"])
        return True

    def _begin(self, answer: Answer, length: int | None, *, keeps: bool, chunked: bool) -> bytes:
        lines = [f"HTTP/1.1 {answer.status} {HTTPStatus(answer.status).phrase}"]
        lines += [f"{name}: {value}" for name, value in answer.headers]
        lines.append(f"Date: {_date(int(self._wall_seconds()))}")
        if self._trace is not None:
            lines.append(f"X-Request-Id: {self._trace.name}")
        if chunked:
            lines.append("Transfer-Encoding: chunked")
        elif length is not None and answer.status not in _NO_BODY:
            lines.append(f"Content-Length: {length}")
        if not keeps:
            lines.append("Connection: close")
        text = "\r\n".join(lines)
        assert text.count("\n") == text.count("\r") == len(lines) - 1, "a header has a line break"
        return f"{text}\r\n\r\n".encode("latin-1")

    def _write(self, pieces: Sequence[Bytes]) -> None:
        if self._out is None:
            raise CancelledError
        self._out.writeSequence(pieces)
        if self._trace is not None:
            self._trace.moved_bytes += sum(map(len, pieces))

    async def _drain(self) -> None:
        """Wait until the transport can accept more data. Abort the connection if the client is too
        slow.
        """
        while self._writable is not None:
            unsent_bytes = self._out.unsent_bytes if self._out is not None else 0
            try:
                with part("client", is_others=True):
                    await self._writable.addTimeout(SEND_SECONDS, self.clock)
            except TimeoutError:
                if self._out is None or unsent_bytes - self._out.unsent_bytes < MIN_SEND_BYTES:
                    self.abort()
                    raise CancelledError from None
                self._writable = Deferred()  # the client is slow, but still reading

    def send_continue(self) -> None:
        self._write([b"HTTP/1.1 100 Continue\r\n\r\n"])

    def _end(self) -> None:
        if self._out is not None:
            self._out.unregisterProducer()
            self._out.loseConnection()

    def _broken(self, failure: Failure) -> None:
        if not failure.check(CancelledError):
            _log.failure("unexpected error on the connection from {peer}", failure, peer=self._peer)
        self.abort()

    # Input

    @property
    def has_excess(self) -> bool:
        """Whether the bytes buffered after a request body cannot be the start of another request,
        which means that the body was longer than declared.
        """
        return self._parser.has_excess

    def take(self) -> Event | None:
        """Return the next parsed part of a request (headers, body data or end of body) without
        waiting, or None if more input is needed.
        """
        return self._parser.next()

    async def event(self, left_seconds: Callable[[], float]) -> Event:
        """Wait for the next parsed part of a request: headers, body data or end of body.

        :param left_seconds: returns the time that remains for waiting.
        :raises TimeoutError: if no input arrives in the remaining time.
        """
        while (event := self._parser.next()) is None:
            await self.arrival(left_seconds())
        return event

    async def arrival(self, seconds: float) -> None:
        """Wait for more input.

        :raises HttpError: if the client has closed its side.
        """
        if self._out is None:
            raise CancelledError
        if self._paused:
            self._paused = False
            self._out.resumeProducing()
            if self._parser.held_bytes:
                return
        if self._input_closed:
            raise _cut_short()
        self._arrival = arriving = Deferred[None]()
        try:
            await arriving.addTimeout(max(0.0, seconds), self.clock)
        finally:
            self._arrival = None


class _Body:
    """The :class:`filegrid.http.messages.Body` of the current request."""

    def __init__(self, connection: Connection, head: Head, trace: Trace) -> None:
        self._trace = trace
        self.length = head.length
        self._connection = connection
        self._waits = head.waits
        self._ended = False
        self._failed: HttpError | None = None
        self._budget_seconds = BODY_SECONDS
        self._taken_bytes = 0

    async def next(self) -> Bytes:
        if self._failed is not None:
            raise self._failed
        if self._ended:
            return b""
        if self._waits:
            self._waits = False
            self._connection.send_continue()
        try:
            event = self._connection.take()
            if event is None:
                event = await self._wait()
        except HttpError as error:
            self._failed = error
            raise
        if event is END:
            if self.length and self._connection.has_excess:
                self._failed = HttpError(400, "the request body is longer than its Content-Length")
                raise self._failed
            self._ended = True
            return b""
        assert isinstance(event, memoryview)
        self._taken_bytes += len(event)
        self._trace.moved_bytes += len(event)
        earned = self._budget_seconds + len(event) / SLOW_BYTES
        self._budget_seconds = min(BODY_SECONDS, earned)
        return event

    async def _wait(self) -> Event:
        """Wait for more of the request body, and deduct the wait from the time that a slow client
        is allowed (:data:`BODY_SECONDS`).
        """
        clock = self._connection.clock
        since = clock.seconds()
        latest_at = since + self._budget_seconds
        try:
            with part("client", is_others=True):
                event = await self._connection.event(lambda: latest_at - clock.seconds())
        except TimeoutError:
            raise HttpError(408, "the request body is arriving too slowly") from None
        self._budget_seconds -= clock.seconds() - since
        return event

    @property
    def can_be_dropped(self) -> bool:
        """Whether the rest of the body is small enough to discard, so that the connection can be
        reused.
        """
        if self._ended:
            return True
        if self._waits or self._failed or self.length is None:
            return False  # without "100 Continue", the client may or may not send the body
        return self.length - self._taken_bytes <= MAX_DISCARD_BYTES

    async def drop(self) -> bool:
        """Discard the rest of the body, and return whether that succeeded."""
        try:
            while await self.next():
                pass
        except HttpError:
            return False
        return True


def _cut_short() -> HttpError:
    return HttpError(400, "the client closed the connection before the request was complete")


def close_oldest_idle(connections: dict[Connection, None]) -> bool:
    """Close the oldest idle connection. Return False if none is idle."""
    idle = next((one for one in connections if one.is_idle), None)
    if idle is None:
        return False
    idle.stop()
    connections.pop(idle, None)  # closing may take seconds; do not pick it again
    return True


@lru_cache(maxsize=8)
def _date(second: int) -> str:
    """Format the Date header. It is cached because many responses share a second."""
    return formatdate(second, usegmt=True)
