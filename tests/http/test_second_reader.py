"""Test against request smuggling: a proxy must find the same requests as the gateway.

h11 plays the proxy, because it is more lenient than our parser. If our parser accepts a stream as
complete, h11 must parse it identically or reject it.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import combinations, product

import h11
from twisted.trial.unittest import SynchronousTestCase

from filegrid.http.messages import HttpError
from filegrid.http.parser import Head, Parser

Seen = list[tuple[bytes, bytes]]
"""The target and body of each request."""

NEXT = [b"GET /next HTTP/1.1", b"Host: g", b""]
CHUNKED = [b"PUT / HTTP/1.1", b"Host: g", b"Transfer-Encoding: chunked", b""]
CHUNKED += [b"2;x=y", b"ab", b"0", b"Trailer: c", b"", *NEXT]
MEASURED = [b"PUT / HTTP/1.1", b"Host: g", b"Content-Length: 4", b"A: b", b"", b"ab", *NEXT]

LINE_ENDS = (b"\r\n", b"\n", b"\r", b"\r\n ")
LENGTHS = (
    b"A: b",
    b"Content-Length: 5",
    b"Content-Length: 05",
    b"Content-Length: 0",
    b"Content-Length: 5, 5",
    b"Content-Length : 5",
    b"Transfer-Encoding: chunked",
    b"transfer-encoding:\tChunked ",
    b"Transfer-Encoding: identity",
    b"Transfer-Encoding: chunked, chunked",
)


def ours(stream: bytes) -> Seen | None:
    """Parse `stream` with our parser. Return None if it is rejected or incomplete."""
    parser, seen = Parser(), Seen()
    parser.feed(stream)
    try:
        while (event := parser.next()) is not None:
            if isinstance(event, Head):
                seen.append((event.target, b""))
            elif isinstance(event, memoryview):
                seen[-1] = (seen[-1][0], seen[-1][1] + event)
    except HttpError:
        return None
    return None if parser.has_partial_request else seen


def theirs(stream: bytes) -> Seen | None:
    """Parse `stream` with h11, one request at a time. Return None if it is rejected or
    incomplete.
    """
    seen = Seen()
    while stream:
        reader = h11.Connection(h11.SERVER)
        reader.receive_data(stream)
        try:
            while type(event := reader.next_event()) is not h11.EndOfMessage:
                if isinstance(event, h11.Request):
                    seen.append((event.target, b""))
                elif isinstance(event, h11.Data):
                    seen[-1] = (seen[-1][0], seen[-1][1] + event.data)
                else:
                    return None
        except h11.RemoteProtocolError:
            return None
        stream = reader.trailing_data[0]
    return seen


def with_other_ends(lines: list[bytes]) -> Iterator[bytes]:
    """Yield `lines` joined with every combination of line endings on any two of them."""
    for places in combinations(range(len(lines)), 2):
        for others in product(LINE_ENDS, repeat=2):
            ends = dict(zip(places, others, strict=True))
            yield b"".join(line + ends.get(at, b"\r\n") for at, line in enumerate(lines))


class SecondReader(SynchronousTestCase):
    def check(self, streams: Iterator[bytes], expected: Seen) -> None:
        """Assert that both parsers agree on each stream that both accept, and that one yields
        `expected`.
        """
        found = []
        for stream in streams:
            seen = ours(stream)
            if seen is not None and (other := theirs(stream)) is not None:
                self.assertEqual(seen, other, stream)
                found.append(seen)
        self.assertIn(expected, found)

    def test_line_ends(self) -> None:
        self.check(with_other_ends(CHUNKED), [(b"/", b"ab"), (b"/next", b"")])
        self.check(with_other_ends(MEASURED), [(b"/", b"ab\r\n"), (b"/next", b"")])

    def test_lengths(self) -> None:
        """The parsers agree for any pair of Content-Length and Transfer-Encoding headers."""
        body = b"0\r\n\r\n"
        streams = (
            b"\r\n".join([b"PUT / HTTP/1.1", b"Host: g", *fields, b"", body]) + b"\r\n".join(NEXT)
            for fields in product(LENGTHS, repeat=2)
        )
        self.check((stream + b"\r\n" for stream in streams), [(b"/", body), (b"/next", b"")])
