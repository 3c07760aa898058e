"""Tests that the HTTP parser accepts input split anywhere and rejects ambiguous requests."""

from __future__ import annotations

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.http.messages import HttpError
from filegrid.http.parser import END, MAX_FIELDS, MAX_HEAD_BYTES, Head, Parser, read_head

STREAM = (
    b"PUT /files/a%2Fb?x=%20+;y HTTP/1.1\r\nHost: grid\r\nContent-Length: 11\r\n\r\nhello world"
    b"\r\nPOST /b HTTP/1.1\r\nHost: grid\r\nTransfer-Encoding: chunked\r\n\r\n"
    b"5;ext=1\r\nhello\r\n6\r\n world\r\n0\r\nTrailer: dropped\r\n\r\n"
    b"GET /\xc3\xbc HTTP/1.1\r\nhost:grid\r\nX-Two:  a \r\nx-two: b\r\n\r\n"
    b"HEAD / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n"
)

Seen = tuple[str, bytes, bytes]


def read(pieces: list[bytes]) -> list[Seen]:
    """Return the method, target and body of each complete request."""
    parser, seen = Parser(), list[Seen]()
    head, body = None, b""
    for piece in pieces:
        parser.feed(piece)
        while (event := parser.next()) is not None:
            if isinstance(event, Head):
                head, body = event, b""
            elif event is END:
                assert head is not None
                seen.append((head.method, head.target, body))
            else:
                assert isinstance(event, memoryview)
                body += event
    assert parser.held_bytes == 0
    return seen


class Requests(SynchronousTestCase):
    @given(st.lists(st.integers(0, len(STREAM)), max_size=40))
    def test_any_split(self, cuts: list[int]) -> None:
        """Any split of the input yields the same requests, with their targets unchanged."""
        ends = sorted({0, len(STREAM), *cuts})
        pieces = [STREAM[start:end] for start, end in pairwise(ends)]
        self.assertEqual(
            read(pieces),
            [
                ("PUT", b"/files/a%2Fb?x=%20+;y", b"hello world"),
                ("POST", b"/b", b"hello world"),
                ("GET", b"/\xc3\xbc", b""),
                ("HEAD", b"/", b""),
            ],
        )

    def test_byte_by_byte(self) -> None:
        self.assertEqual(read([bytes([byte]) for byte in STREAM]), read([STREAM]))

    def test_head(self) -> None:
        """Repeated headers, Content-Length, Expect and Connection are parsed correctly."""
        parser = Parser()
        parser.feed(
            b"PUT / HTTP/1.1\r\nHost: g\r\nX-Two:  a \r\nx-two: b\r\nExpect: 100-Continue\r\n"
            b"Connection: keep-alive, Close\r\nContent-Length: 3\r\n\r\n"
        )
        head = parser.next()
        assert isinstance(head, Head)
        self.assertEqual(head.headers.get("x-two"), "a, b")
        self.assertIsNone(head.headers.get("x-three"))
        self.assertEqual((head.length, head.waits, head.keeps), (3, True, False))

    def test_absolute_target(self) -> None:
        """An absolute target is reduced to its path and query, and its host overrides Host."""
        for sent, target in (
            (b"https://grid:8443/files/a%2Fb?x=1", b"/files/a%2Fb?x=1"),
            (b"HTTP://grid:8443", b"/"),
            (b"https://grid:8443?x=/", b"/?x=/"),
            (b"https://grid:8443//a", b"//a"),
        ):
            head = read_head(b"GET %s HTTP/1.1\r\nHost: other" % sent)
            self.assertEqual((head.target, head.headers.all("host")), (target, ["grid:8443"]))


class Refused(SynchronousTestCase):
    def check(self, status: int, text: bytes) -> None:
        parser = Parser()
        parser.feed(text)
        with self.assertRaises(HttpError) as raised:
            while parser.next() is not None:
                pass
        self.assertEqual(raised.exception.status, status, text)

    def test_ambiguous(self) -> None:
        """A request that two parsers could interpret differently gets 400."""
        for fields in (
            b"Content-Length: 3\r\nContent-Length: 3",
            b"Content-Length: 3\r\nTransfer-Encoding: chunked",
            b"Content-Length: +3",
            b"Content-Length: 3, 3",
            b"Content-Length:",
            b"Content-Length : 3",
            b"A: b\r\n folded",
            b"A: b\nC: d",
            b"A: b\x00",
            b": empty",
            b"Host: another",
        ):
            self.check(400, b"PUT / HTTP/1.1\r\nHost: g\r\n" + fields + b"\r\n\r\n")
        for line in (
            b"GET /",
            b"GET  / HTTP/1.1",
            b"GET /a b HTTP/1.1",
            b"GET xfiles/a HTTP/1.1",
            b"GET ftp://g/a HTTP/1.1",
            b"GET https:///a HTTP/1.1",
            b"GET https://user@g/a HTTP/1.1",
            b"\x16\x03\x01 / HTTP/1.1",
        ):
            self.check(400, line + b"\r\nHost: g\r\n\r\n")
        self.check(400, b"GET / HTTP/1.1\r\n\r\n")
        self.check(400, b"GET / HTTP/1.1\nHost: g\n\n")
        self.check(400, b"GET / HTTP/1.1\r\nHost: g\n\r\n")

    def test_unsupported(self) -> None:
        self.check(501, b"PUT / HTTP/1.1\r\nHost: g\r\nTransfer-Encoding: gzip, chunked\r\n\r\n")
        self.check(417, b"PUT / HTTP/1.1\r\nHost: g\r\nExpect: miracles\r\n\r\n")
        self.check(505, b"PRI * HTTP/2.0\r\n\r\n")

    def test_chunks(self) -> None:
        """Malformed chunk sizes, overlong chunks and invalid trailers are rejected."""
        begin = b"PUT / HTTP/1.1\r\nHost: g\r\nTransfer-Encoding: chunked\r\n\r\n"
        for chunk in (b"x\r\n", b"-1\r\n", b"\r\n\r\n", b"1\r\nab\r\n", b"1" * 2000):
            self.check(400, begin + chunk)
        for trailer in (b"A: b\n", b"\n", b"A: b\r\n folded", b"no field"):
            self.check(400, begin + b"0\r\n" + trailer + b"\r\n\r\n")
        self.check(431, begin + b"0\r\n" + b"A: b\r\n" * 2000)

    def test_bounded(self) -> None:
        """Oversized headers are rejected before they exhaust memory."""
        self.check(431, b"GET /" + b"a" * MAX_HEAD_BYTES)
        self.check(431, b"GET / HTTP/1.1\r\nHost: g\r\n" + b"a:\r\n" * MAX_FIELDS + b"\r\n")
        parser = Parser()
        with self.assertRaises(HttpError):
            for _ in range(MAX_HEAD_BYTES):
                parser.feed(b"GET")
                parser.next()
