"""Tests for an HTTP connection's request order, backpressure, timeouts and closing."""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator

from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import Busy, NoSuchPath
from filegrid.http import connection
from filegrid.http.connection import Connection
from filegrid.http.messages import Answer, Handler, HttpError, Request
from filegrid.runtime import Bytes
from tests.http.wire import Wire

DATE = b"Date: Thu, 01 Jan 1970 00:00:00 GMT\r\n"


def ask(method: str = "GET", target: str = "/", *fields: str, body: bytes = b"") -> bytes:
    lines = [f"{method} {target} HTTP/1.1", "Host: grid", *fields]
    if body:
        lines.append(f"Content-Length: {len(body)}")
    return "\r\n".join([*lines, "", ""]).encode() + body


class ConnectionCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()

    def meet(self, handler: Handler) -> Wire:
        """Return the client's end of a connection served by `handler`."""
        wire = Wire(Connection(handler, self.clock, lambda: 0.0, "198.51.100.7:4000"))
        self.addCleanup(wire.hang_up)
        return wire


class Exchanges(ConnectionCase):
    def setUp(self) -> None:
        super().setUp()
        self.requests: list[Request] = []
        self.answers: list[Deferred[Answer]] = []
        self.given_up: list[Deferred[Answer]] = []
        self.wire = self.meet(self.handle)

    async def handle(self, request: Request) -> Answer:
        self.requests.append(request)
        self.answers.append(Deferred(self.given_up.append))
        return await self.answers[-1]

    def test_single_request(self) -> None:
        """A request is dispatched when its headers arrive, and the response has a
        Content-Length.
        """
        self.wire.send(ask("PUT", "/a%2Fb?c=+", "X-A: b", "Content-Length: 5"))
        (request,) = self.requests
        self.assertEqual((request.path, request.query), (b"/a%2Fb", b"c=+"))
        self.assertEqual((request.headers.get("x-a"), request.body.length), ("b", 5))
        self.answers[0].callback(Answer(status=201, headers=[("X-C", "d")], body=b"done"))
        sent, ids = re.subn(rb"X-Request-Id: [0-9a-f]{16}\r\n", b"", self.wire.take())
        self.assertEqual(
            (sent, ids),
            (b"HTTP/1.1 201 Created\r\nX-C: d\r\n" + DATE + b"Content-Length: 4\r\n\r\ndone", 1),
        )

    def test_pipelined(self) -> None:
        """Pipelined requests are answered one at a time, in order."""
        self.wire.send(ask(target="/1") + ask(target="/2") + ask("HEAD", "/3"))
        for number in (1, 2, 3):
            self.assertEqual(self.requests[-1].target, b"/%d" % number)
            self.assertEqual(len(self.requests), number)
            self.answers[-1].callback(Answer(body=b"%d" % number))
        sent = self.wire.take()
        self.assertEqual(sent.count(b"HTTP/1.1 200 OK"), 3)
        self.assertTrue(sent.endswith(b"Content-Length: 1\r\n\r\n"), "HEAD has no body")
        self.assertFalse(self.wire.closed)

    def test_body(self) -> None:
        """The body is streamed to the handler, and reading pauses while the buffer is full."""
        self.wire.send(ask("PUT", "/", f"Content-Length: {1024 * 1024}"))
        body = self.requests[0].body
        first = Deferred.fromCoroutine(body.next())
        self.assertNoResult(first)
        self.wire.send(b"a" * 1000)
        self.assertEqual(self.successResultOf(first), b"a" * 1000)
        self.assertFalse(self.wire.paused)
        self.wire.send(b"b" * connection.MAX_BUFFERED_BYTES)
        self.assertTrue(self.wire.paused)
        self.assertEqual(
            len(self.successResultOf(Deferred.fromCoroutine(body.next()))),
            connection.MAX_BUFFERED_BYTES,
        )
        following = Deferred.fromCoroutine(body.next())
        self.assertFalse(self.wire.paused)
        following.addErrback(lambda _: None)

    def test_continue(self) -> None:
        """100 Continue is sent only when the handler starts to read the body."""
        self.wire.send(ask("PUT", "/", "Expect: 100-continue", "Content-Length: 2"))
        self.assertEqual(self.wire.take(), b"")
        piece = Deferred.fromCoroutine(self.requests[0].body.next())
        self.assertEqual(self.wire.take(), b"HTTP/1.1 100 Continue\r\n\r\n")
        self.wire.send(b"ab")
        self.assertEqual(self.successResultOf(piece), b"ab")
        self.answers[0].callback(Answer())
        self.assertFalse(self.wire.closed)

    def test_refused_before_the_body(self) -> None:
        """A response before 100 Continue closes the connection, since the body may still follow."""
        self.wire.send(ask("PUT", "/", "Expect: 100-continue", "Content-Length: 2"))
        self.answers[0].errback(HttpError(401, "who is there?"))
        self.assertIn(b"Connection: close\r\n", self.wire.take())
        self.assertTrue(self.wire.closed)

    def test_unread_body(self) -> None:
        """A short unread body is discarded, and a long one closes the connection."""
        self.wire.send(ask("PUT", "/", "Content-Length: 5") + b"abc")
        self.answers[0].callback(Answer())
        self.wire.send(b"de" + ask(target="/next"))
        self.assertEqual(self.requests[-1].target, b"/next")
        self.answers[1].callback(Answer())
        self.wire.send(ask("PUT", "/", f"Content-Length: {2 * connection.MAX_DISCARD_BYTES}"))
        self.answers[2].callback(Answer())
        self.assertTrue(self.wire.closed)

    def test_disconnect_cancels_handler(self) -> None:
        """The handler is cancelled when the client disconnects."""
        self.wire.send(ask())
        self.wire.hang_up()
        self.assertEqual(self.given_up, self.answers)

    def test_half_closed(self) -> None:
        """A client that half-closes receives all its responses before the connection closes."""
        self.wire.send(ask(target="/1") + ask(target="/2"))
        self.wire.connection.readConnectionLost()
        for number in (0, 1):
            self.assertFalse(self.wire.closed)
            self.answers[number].callback(Answer(body=b"%d" % number))
        self.assertEqual(self.wire.take().count(b"HTTP/1.1 200 OK"), 2)
        self.assertTrue(self.wire.closed and not self.wire.aborted)

    def test_half_closed_too_early(self) -> None:
        """A half-close within a request is an error; one before any request closes silently."""
        for sent, expected in ((b"", b""), (b"GET / HT", b"HTTP/1.1 400 Bad Request")):
            wire = self.meet(self.handle)
            if sent:
                wire.send(sent)
            wire.connection.readConnectionLost()
            self.assertEqual(wire.take().partition(b"\r\n")[0], expected)
            self.assertTrue(wire.closed and not wire.aborted)
        self.wire.send(ask("PUT", "/", "Content-Length: 5") + b"abc")
        body = self.requests[0].body
        self.successResultOf(Deferred.fromCoroutine(body.next()))
        more = Deferred.fromCoroutine(body.next())
        self.wire.connection.readConnectionLost()
        self.failureResultOf(more, HttpError)

    def test_errors(self) -> None:
        """Exceptions become HTTP error responses, and their text cannot inject headers."""
        for error, expected in (
            (NoSuchPath("nothing\r\nhas: this path", "/a"), b"404 Not Found"),
            (Busy("full", retry_after_seconds=2.5), b"503 Service Unavailable"),
            (HttpError(416, "past the end"), b"416 "),
            (ZeroDivisionError(), b"500 Internal Server Error"),
        ):
            self.wire.send(ask())
            self.answers[-1].errback(error)
            sent = self.wire.take()
            self.assertIn(expected, sent.partition(b"\r\n")[0])
            self.assertEqual(b"Retry-After: 3\r\n" in sent, isinstance(error, Busy))
            self.assertNotIn(b"\r\nhas:", sent)
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    def test_malformed(self) -> None:
        """Input that is not HTTP gets 400, and the connection is closed."""
        self.wire.send(b"\x16\x03\x01\r\n\r\n")
        self.assertIn(b"HTTP/1.1 400 Bad Request\r\n", self.wire.take())
        self.assertTrue(self.wire.closed)


class Streams(ConnectionCase):
    """Tests for streamed responses."""

    def setUp(self) -> None:
        super().setUp()
        self.made = 0
        self.closed = False
        self.error: Exception | None = None
        self.length: int | None = None
        self.wire = self.meet(self.handle)

    async def handle(self, request: Request) -> Answer:
        return Answer(body=self.make(), length=self.length)

    async def make(self) -> AsyncGenerator[Bytes, None]:
        try:
            for _ in range(3):
                self.made += 1
                yield b"0123456789"
            if self.error is not None:
                raise self.error
        finally:
            self.closed = True

    def test_chunks(self) -> None:
        """A response of unknown length uses chunked encoding."""
        self.wire.send(ask())
        body = self.wire.take().partition(b"\r\n\r\n")[2]
        self.assertEqual(body, b"a\r\n0123456789\r\n" * 3 + b"0\r\n\r\n")

    def test_length(self) -> None:
        self.length = 30
        self.wire.send(ask())
        self.assertEqual(self.wire.take().partition(b"\r\n\r\n")[2], b"0123456789" * 3)
        self.assertFalse(self.wire.closed)

    def test_http_1_0_client(self) -> None:
        """For an HTTP/1.0 client, closing the connection marks the end of the response."""
        self.wire.send(b"GET / HTTP/1.0\r\n\r\n")
        self.assertTrue(self.wire.take().endswith(b"\r\n\r\n" + b"0123456789" * 3))
        self.assertTrue(self.wire.closed and not self.wire.aborted)

    def test_slow_client(self) -> None:
        """Streaming pauses for a slow client, and a client that stops reading is dropped."""
        self.wire.fill()
        self.wire.send(ask())
        self.assertEqual(self.made, 1)
        self.wire.drain()
        self.assertEqual(self.made, 3)
        self.wire.fill()
        self.wire.unsent_bytes = 1000_000  # one large piece that drains at the minimum rate
        self.wire.send(ask())
        for _ in range(3):
            self.wire.unsent_bytes -= connection.MIN_SEND_BYTES
            self.clock.advance(connection.SEND_SECONDS)
            self.assertFalse(self.wire.aborted)
        self.clock.advance(connection.SEND_SECONDS)
        self.assertTrue(self.wire.aborted and self.closed)

    def test_failure_midway(self) -> None:
        """A response that fails midway aborts the connection, so that it never looks complete."""
        self.error = NoSuchPath("gone", "/a")
        self.wire.send(ask())
        self.assertTrue(self.wire.aborted and self.closed)
        self.assertFalse(self.wire.take().endswith(b"0\r\n\r\n"))

    def test_wrong_length(self) -> None:
        for length in (29, 31):
            self.wire = self.meet(self.handle)
            self.length = length
            self.wire.send(ask())
            self.assertTrue(self.wire.aborted)
        self.assertEqual(len(self.flushLoggedErrors(RuntimeError)), 2)


class Times(ConnectionCase):
    """Tests for the timeouts that apply to slow clients."""

    def setUp(self) -> None:
        super().setUp()
        self.wire = self.meet(self.handle)

    async def handle(self, request: Request) -> Answer:
        length = 0
        while piece := await request.body.next():
            length += len(piece)
        return Answer(body=b"%d" % length)

    def test_idle(self) -> None:
        """An idle connection is closed without a response."""
        self.clock.advance(connection.IDLE_SECONDS)
        self.assertTrue(self.wire.closed)
        self.assertEqual(self.wire.take(), b"")

    def test_headers(self) -> None:
        """Headers must be complete within HEAD_SECONDS, even if they arrive steadily."""
        self.wire.send(b"GET / HTTP/1.1\r\n")
        for _ in range(int(connection.HEAD_SECONDS)):
            self.assertFalse(self.wire.closed)
            self.wire.send(b"A: b\r\n")
            self.clock.advance(1)
        self.assertIn(b"HTTP/1.1 408 ", self.wire.take())
        self.assertTrue(self.wire.closed)

    def test_body(self) -> None:
        """A slow body is accepted, but one below the minimum rate gets 408."""
        self.wire.send(ask("PUT", "/", "Content-Length: 1000000"))
        for _ in range(10):
            self.wire.send(b"a" * 60 * connection.SLOW_BYTES)
            self.clock.advance(50)
        self.wire.send(b"a" * 60 * connection.SLOW_BYTES)
        self.assertEqual(self.wire.take(), b"")
        for _ in range(7):
            self.assertFalse(self.wire.closed)
            self.wire.send(b"a")
            self.clock.advance(10)
        self.assertIn(b"HTTP/1.1 408 ", self.wire.take())
        self.assertTrue(self.wire.closed)

    def test_too_long(self) -> None:
        """A body longer than its Content-Length gets 400."""
        self.wire.send(ask("PUT", "/", "Content-Length: 5") + b"hello world")
        self.assertIn(b"HTTP/1.1 400 ", self.wire.take())
        self.assertTrue(self.wire.closed)

    def test_stop(self) -> None:
        """Stopping closes idle connections and lets in-flight requests finish."""
        self.wire.connection.stop()
        self.assertTrue(self.wire.closed)
        wire = self.meet(self.handle)
        wire.send(ask("PUT", "/", "Content-Length: 1"))
        wire.connection.stop()
        self.assertFalse(wire.closed)
        wire.send(b"a")
        self.assertIn(b"Connection: close\r\n", wire.take())
        self.assertTrue(wire.closed)
