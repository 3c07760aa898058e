"""Requests, responses and the handler interface of the HTTP server.

A handler is a coroutine function that takes a :class:`Request` and returns an :class:`Answer`. It
starts as soon as the headers have arrived, and reads the body at its own pace. It is cancelled if
the client disconnects. :func:`answer_to` turns its errors into responses.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from io import BytesIO
from typing import Any, Protocol, TypeAlias

from twisted.internet.defer import Deferred

from filegrid.model import Identity
from filegrid.runtime import Bytes


class Headers:
    """The header fields of a request, in their original order.

    Names are in lower case and values are stripped. Each character represents one byte (ISO
    8859-1).
    """

    __slots__ = ("_fields", "_values")

    def __init__(self, fields: Iterable[tuple[str, str]] = ()) -> None:
        self._fields = tuple(fields)
        self._values: dict[str, list[str]] = {}
        for name, value in self._fields:
            self._values.setdefault(name, []).append(value)

    def __iter__(self) -> Iterator[tuple[str, str]]:
        return iter(self._fields)

    def __contains__(self, name: str) -> bool:
        return name in self._values

    def all(self, name: str) -> list[str]:
        """Return the values of all fields with this name, in order."""
        return list(self._values.get(name, ()))

    def get(self, name: str) -> str | None:
        """Return the values of a field joined by commas (RFC 9110, 5.3), or None if it is
        absent.
        """
        found = self._values.get(name)
        return ", ".join(found) if found else None


class Body(Protocol):
    """A request body, which is read once and in order.

    :ivar length: the declared length in bytes, or None if the client declared none.
    """

    @property
    def length(self) -> int | None: ...

    async def next(self) -> Bytes:
        """Return the next piece of at most 512 KiB, which the caller may keep.

        An empty result means that the whole declared body has arrived.

        :raises HttpError: if the client disconnects or is too slow.
        """


class BytesBody:
    """An in-memory body that consists of the given pieces."""

    def __init__(self, *pieces: Bytes, length: int | None = None) -> None:
        self._pieces = [piece for piece in pieces if piece]
        self.length: int | None = sum(map(len, pieces)) if length is None else length

    async def next(self) -> Bytes:
        return self._pieces.pop(0) if self._pieces else b""


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """An HTTP request."""

    method: str
    target: bytes
    """The path and query as sent: still percent-encoded, and not normalised."""
    headers: Headers = field(default_factory=Headers)
    body: Body = field(default_factory=BytesBody)
    peer: str = ""
    """The HOST:PORT of the client, or of its load balancer."""
    identity: Identity | None = None
    """The identity in the client's verified grid certificate, or None if it presented none."""

    @property
    def path(self) -> bytes:
        return self.target.partition(b"?")[0]

    @property
    def query(self) -> bytes:
        return self.target.partition(b"?")[2]


Pieces: TypeAlias = AsyncIterator[Bytes]
"""A streamed response body. An asynchronous generator is always closed, so it can release resources
in ``finally``.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Answer:
    """An HTTP response.

    The connection adds Date, Content-Length, Transfer-Encoding and Connection. It omits the body
    for HEAD, so a handler can treat HEAD like GET or give only the length.
    """

    status: int = 200
    headers: Sequence[tuple[str, str]] = ()
    """The response headers, with values encoded as in :class:`Headers`. Use :func:`as_header` for
    text.
    """
    body: Bytes | Pieces = b""
    length: int | None = None
    """The length of a streamed body, if known. If the body ends early, the connection is aborted so
    that the client does not mistake it for complete.
    """


Handler: TypeAlias = Callable[[Request], Coroutine[Deferred[Any], Any, Answer]]


class HttpError(Exception):
    """An error that a handler raises to respond with an HTTP error status.

    :param status: 400 to 599.
    :param what: one line that says what happened and how to fix it.
    :param headers: additional response headers.
    """

    def __init__(self, status: int, what: str, headers: Sequence[tuple[str, str]] = ()) -> None:
        super().__init__(what)
        self.status = status
        self.what = what
        self.headers = headers


async def read_whole(body: Body, max_bytes: int) -> bytes:
    """Read a small body into memory.

    :raises HttpError: 413 if it is longer than `max_bytes`.
    """
    too_long = HttpError(413, f"the body is longer than {max_bytes} bytes")
    if body.length is not None and body.length > max_bytes:
        raise too_long
    whole = BytesIO()  # a list of one-byte pieces would keep every receive buffer alive
    while piece := await body.next():
        max_bytes -= len(piece)
        if max_bytes < 0:
            raise too_long
        whole.write(piece)
    return whole.getvalue()


def as_header(text: str) -> str:
    """Encode text as a UTF-8 header value, replacing control characters to prevent header
    injection.
    """
    clean = "".join("\ufffd" if char < " " or char == "\x7f" else char for char in text)
    return clean.encode("utf-8", "replace").decode("latin-1")


def from_header(value: str) -> str:
    """Decode a header value as UTF-8, falling back to ISO 8859-1. This reverses
    :func:`as_header`.
    """
    try:
        return value.encode("latin-1").decode()
    except UnicodeDecodeError:
        return value
