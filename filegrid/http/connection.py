"""One connection of a client: its requests, one after the other, and their answers.

A coroutine goes from request to request and is cancelled when the client goes, and with it the
handler that is under way. Nothing is read ahead of the handler but what came with the last piece:
:data:`HELD_BYTES` and one batch of the transport. Nothing is made ahead of a slow client but what
the transport holds: 256 KiB.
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
"""Between two requests; balancers reuse connections for a minute."""
HEAD_SECONDS = 20.0
"""For all headers of a request, from its first byte on."""
BODY_SECONDS = 60.0
"""That a body may keep its handler waiting; it earns a second more, up to this, with each
:data:`SLOW_BYTES`. Whoever is slower for long holds his place for nothing."""
SLOW_BYTES = 1024
TAKE_SECONDS = 120.0
TAKE_BYTES = 128 * 1024
"""Whoever takes less in so long holds his place for nothing."""

HELD_BYTES = 64 * 1024
"""Not taken by a handler, from which on nothing more is read from the client."""
DROPPED_BYTES = 256 * 1024
"""Of a body that its handler did not want: more costs more than a new connection."""

_NO_BODY = (204, 304)
_log = Logger()


@implementer(IPushProducer, IHalfCloseableProtocol)
class Connection(Protocol):
    """The server's end.

    :param handler: answers each request.
    :param wall_seconds: for the Date header.
    :param peer: HOST:PORT of the client.
    :param identity: of its certificate, if it showed one.
    :param gone: called once the connection is over.
    :param tracer: gives each request an id, which its answer has as well.
    :param told: what the log may have of a request.
    :ivar is_idle: whether no request is under way.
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
        told: Callable[[Request], str] = lambda request: request.method,
    ) -> None:
        self.clock = clock
        self._wall_seconds = wall_seconds
        self._handler = handler
        self._peer = peer
        self._identity = identity
        self._gone = gone
        self._tracer = tracer or Tracer()
        self._told = told
        self._trace: Trace | None = None
        self._parser = Parser()
        self._arrival: Deferred[None] | None = None  # somebody waits for bytes
        self._room: Deferred[None] | None = None  # the transport is full
        self._paused = False
        self._heard_all = False  # no more bytes will come, but the client still listens
        self.is_idle = True
        self._stopping = False
        self._serving: Deferred[None] | None = None
        self._out: Any = None  # Transport, until the connection is lost

    # What the transport calls.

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
        if self._parser.held_bytes >= HELD_BYTES and not self._paused and self._out is not None:
            self._paused = True
            self._out.pauseProducing()

    def readConnectionLost(self) -> None:
        """The client has sent all that it will; what it asked for is still answered."""
        self._heard_all = True
        arrival, self._arrival = self._arrival, None
        if arrival is not None:
            arrival.errback(_cut_short())

    def writeConnectionLost(self) -> None:
        """Only we end our side, and the whole connection with it."""

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._out = None
        if self._serving is not None:
            self._serving.cancel()
        self._gone(self)

    def pauseProducing(self) -> None:
        if self._room is None:
            self._room = Deferred()

    def resumeProducing(self) -> None:
        room, self._room = self._room, None
        if room is not None and not room.called:
            room.callback(None)

    def stopProducing(self) -> None:
        """The connection is gone; connectionLost says so."""

    # What the server calls.

    def stop(self) -> None:
        """Take no further request, and end once the one that is under way is answered."""
        self._stopping = True
        if self.is_idle:
            self._end()

    def abort(self) -> None:
        """End at once, with what is under way."""
        if self._out is not None:
            self._out.abortConnection()

    # From request to request.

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
        """None where no request comes any more."""
        try:
            if not self._parser.is_within:
                await self.arrival(IDLE_SECONDS)
        except (TimeoutError, HttpError):
            return None
        latest_at = self.clock.seconds() + HEAD_SECONDS
        try:
            event = await self.event(lambda: latest_at - self.clock.seconds())
        except TimeoutError:
            raise HttpError(408, f"the headers took longer than {HEAD_SECONDS:.0f} s") from None
        assert isinstance(event, Head)
        return event

    async def _exchange(self, head: Head) -> bool:
        """Answer one request; whether another one may follow."""
        self._trace = trace = self._tracer.begin()
        enter(trace)  # up to the next request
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
            self._tracer.end(trace, seconds, self._told(request), self._identity or self._peer)
            self._trace = None

    async def _answer(self, request: Request, head: Head, body: _Body) -> bool:
        try:
            answer = await self._handler(request)
        except (HttpError, GridError) as error:
            answer = answer_to(error)
        except CancelledError:
            if self._out is None:
                raise
            answer = answer_to(HttpError(503, "it was given up; try again"))
        except Exception:
            _log.failure("{method} was not answered: a bug", method=head.method)
            answer = answer_to(HttpError(500, "a fault of this server; its log has more"))
        keeps = head.keeps and body.can_be_dropped and not self._stopping
        # A page that is told of news waits for them, and may do so for days.
        waits = ("Content-Type", "text/event-stream") in answer.headers
        with part("no news", is_others=True) if waits else nullcontext():
            sent = await self._send(head, answer, keeps=keeps)
        return keeps and sent and await body.drop()

    # Out.

    async def _send(self, head: Head | None, answer: Answer, *, keeps: bool) -> bool:
        """Whether all was sent as it was announced; the connection is aborted otherwise."""
        body = answer.body
        if isinstance(body, (bytes, bytearray, memoryview)):
            length = len(body) if answer.length is None else answer.length
            head_alone = answer.status in _NO_BODY or (head is not None and head.method == "HEAD")
            assert head_alone or length == len(body)
            begin = self._begin(answer, length, keeps=keeps, chunked=False)
            self._write([begin] if head_alone else [begin, body])
            await self._taken()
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
                        raise RuntimeError("an answer is longer than it was said to be")
                if piece:
                    self._write([b"%x\r\n" % len(piece), piece, b"\r\n"] if chunked else [piece])
                    await self._taken()
            if left:
                raise RuntimeError(f"an answer is {left} bytes shorter than it was said to be")
        except CancelledError:
            raise
        except Exception as error:
            # The status is out: only a broken connection still says that this is not all.
            if isinstance(error, (GridError, HttpError)):
                _log.warn("an answer to {peer} broke off: {error}", peer=self._peer, error=error)
            else:
                _log.failure("an answer to {peer} broke off: a bug", peer=self._peer)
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

    async def _taken(self) -> None:
        """Return once the transport has room for more."""
        while self._room is not None:
            unsent_bytes = self._out.unsent_bytes if self._out is not None else 0
            try:
                with part("client", is_others=True):
                    await self._room.addTimeout(TAKE_SECONDS, self.clock)
            except TimeoutError:
                if self._out is None or unsent_bytes - self._out.unsent_bytes < TAKE_BYTES:
                    self.abort()
                    raise CancelledError from None
                self._room = Deferred()  # it is slow, but there may be much for it

    def say_continue(self) -> None:
        self._write([b"HTTP/1.1 100 Continue\r\n\r\n"])

    def _end(self) -> None:
        if self._out is not None:
            self._out.unregisterProducer()
            self._out.loseConnection()

    def _broken(self, failure: Failure) -> None:
        if not failure.check(CancelledError):
            _log.failure("the connection of {peer} is broken: a bug", failure, peer=self._peer)
        self.abort()

    # In.

    @property
    def has_excess(self) -> bool:
        """As of the parser."""
        return self._parser.has_excess

    def take(self) -> Event | None:
        """The next event of the parser, where it is here already: many pieces come at once."""
        return self._parser.next()

    async def event(self, left_seconds: Callable[[], float]) -> Event:
        """The next event of the parser.

        :raises TimeoutError: where nothing comes in the time that is left.
        """
        while (event := self._parser.next()) is None:
            await self.arrival(left_seconds())
        return event

    async def arrival(self, seconds: float) -> None:
        """Return once bytes have come.

        :raises HttpError: where none will.
        """
        if self._out is None:
            raise CancelledError
        if self._paused:
            self._paused = False
            self._out.resumeProducing()
            if self._parser.held_bytes:
                return
        if self._heard_all:
            raise _cut_short()
        self._arrival = arriving = Deferred[None]()
        try:
            await arriving.addTimeout(max(0.0, seconds), self.clock)
        finally:
            self._arrival = None


class _Body:
    """:class:`filegrid.http.messages.Body` of the request that is under way."""

    def __init__(self, connection: Connection, head: Head, trace: Trace) -> None:
        self._trace = trace
        self.length = head.length
        self._connection = connection
        self._waits = head.waits
        self._ended = False
        self._failed: HttpError | None = None
        self._patience_seconds = BODY_SECONDS
        self._taken_bytes = 0

    async def next(self) -> Bytes:
        if self._failed is not None:
            raise self._failed
        if self._ended:
            return b""
        if self._waits:
            self._waits = False
            self._connection.say_continue()
        try:
            event = self._connection.take()
            if event is None:
                event = await self._wait()
        except HttpError as error:
            self._failed = error
            raise
        if event is END:
            if self.length and self._connection.has_excess:
                self._failed = HttpError(400, "the body is longer than Content-Length says")
                raise self._failed
            self._ended = True
            return b""
        assert isinstance(event, memoryview)
        self._taken_bytes += len(event)
        self._trace.moved_bytes += len(event)
        earned = self._patience_seconds + len(event) / SLOW_BYTES
        self._patience_seconds = min(BODY_SECONDS, earned)
        return event

    async def _wait(self) -> Event:
        """For what has not come yet."""
        clock = self._connection.clock
        since = clock.seconds()
        latest_at = since + self._patience_seconds
        try:
            with part("client", is_others=True):
                event = await self._connection.event(lambda: latest_at - clock.seconds())
        except TimeoutError:
            raise HttpError(408, "the body comes too slowly") from None
        self._patience_seconds -= clock.seconds() - since
        return event

    @property
    def can_be_dropped(self) -> bool:
        """Whether what is left of it is worth reading for the next request's sake."""
        if self._ended:
            return True
        if self._waits or self._failed or self.length is None:
            return False  # who was not told to go on may send the body, or leave it out
        return self.length - self._taken_bytes <= DROPPED_BYTES

    async def drop(self) -> bool:
        """Pass over the rest; whether that was possible."""
        try:
            while await self.next():
                pass
        except HttpError:
            return False
        return True


def _cut_short() -> HttpError:
    return HttpError(400, "the client ended its side before the request was whole")


def make_room(connections: dict[Connection, None]) -> bool:
    """End the oldest one that is idle; whether there was one."""
    idle = next((one for one in connections if one.is_idle), None)
    if idle is None:
        return False
    idle.stop()
    connections.pop(idle, None)  # its end may take seconds, in which the next one has to go
    return True


@lru_cache(maxsize=8)
def _date(second: int) -> str:
    """Of the Date header; most answers share it with the one before."""
    return formatdate(second, usegmt=True)
