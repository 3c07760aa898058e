"""What passes between a connection and whoever answers it: a request, and its answer.

A handler is a coroutine function that takes a :class:`Request` and returns an :class:`Answer`. It
runs as soon as the headers are there; the body comes while it runs, as fast as it is taken. When
the client goes, the handler is cancelled. What it raises is answered by :func:`answer_to`.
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
    """The header fields of a request, as they came. Names are in lower case, values without the
    space around them; each character stands for one byte (ISO 8859-1)."""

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
        """The values of each field of this name, in order."""
        return list(self._values.get(name, ()))

    def get(self, name: str) -> str | None:
        """The same as one value, joined by commas (RFC 9110, 5.3); None where there is none."""
        found = self._values.get(name)
        return ", ".join(found) if found else None


class Body(Protocol):
    """The body of a request, taken in order and once.

    :ivar length: in bytes, as the client said; None where it did not.
    """

    @property
    def length(self) -> int | None: ...

    async def next(self) -> Bytes:
        """The next bytes, half a mebibyte at most, which are the caller's to keep; empty at the
        end, which is there only once all that was announced has come.

        :raises HttpError: where the client breaks off what it sends, or takes too long.
        """


class BytesBody:
    """A body that is in memory, in these pieces; an empty body by default."""

    def __init__(self, *pieces: Bytes, length: int | None = None) -> None:
        self._pieces = [piece for piece in pieces if piece]
        self.length: int | None = sum(map(len, pieces)) if length is None else length

    async def next(self) -> Bytes:
        return self._pieces.pop(0) if self._pieces else b""


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """What a client asks."""

    method: str
    target: bytes
    """The path and query as sent: still percent-encoded, and not normalised."""
    headers: Headers = field(default_factory=Headers)
    body: Body = field(default_factory=BytesBody)
    peer: str = ""
    """HOST:PORT of the client, or of the balancer that it came through."""
    identity: Identity | None = None
    """Of the client's certificate, which is of this grid and valid; None where it showed none."""

    @property
    def path(self) -> bytes:
        return self.target.partition(b"?")[0]

    @property
    def query(self) -> bytes:
        return self.target.partition(b"?")[2]


Pieces: TypeAlias = AsyncIterator[Bytes]
"""A body that is made while it is sent. Where it is an asynchronous generator, it is closed in
every case: its ``finally`` is the place to let go of what it holds."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Answer:
    """What the client is told.

    Date, Content-Length, Transfer-Encoding and Connection are the connection's to say. To HEAD, all
    but the body is sent; so a handler answers it as it would answer GET, or gives the length alone.
    """

    status: int = 200
    headers: Sequence[tuple[str, str]] = ()
    """Values as those of :class:`Headers`: see :func:`as_header` for text."""
    body: Bytes | Pieces = b""
    length: int | None = None
    """Of the body, where that is made while it is sent and its length is known. One that ends
    earlier breaks the connection, so that no client takes a part for the whole."""


Handler: TypeAlias = Callable[[Request], Coroutine[Deferred[Any], Any, Answer]]


class HttpError(Exception):
    """What a handler raises to answer with a status of HTTP.

    :param status: 400 to 599.
    :param what: what happened and what to do, in one line of text.
    :param headers: of the answer.
    """

    def __init__(self, status: int, what: str, headers: Sequence[tuple[str, str]] = ()) -> None:
        super().__init__(what)
        self.status = status
        self.what = what
        self.headers = headers


async def read_whole(body: Body, most_bytes: int) -> bytes:
    """All of a short body.

    :raises HttpError: 413 where it is longer than `most_bytes`.
    """
    too_long = HttpError(413, f"the body is longer than {most_bytes} bytes")
    if body.length is not None and body.length > most_bytes:
        raise too_long
    whole = BytesIO()  # a list of one-byte pieces would keep every receive buffer alive
    while piece := await body.next():
        most_bytes -= len(piece)
        if most_bytes < 0:
            raise too_long
        whole.write(piece)
    return whole.getvalue()


def as_header(text: str) -> str:
    """A text of any characters as the value of a header: UTF-8, its control characters replaced,
    since with a line's end a value could add headers of its own."""
    clean = "".join("\ufffd" if char < " " or char == "\x7f" else char for char in text)
    return clean.encode("utf-8", "replace").decode("latin-1")


def from_header(value: str) -> str:
    """The text that :func:`as_header` made a value of; what is no UTF-8 is taken as ISO 8859-1."""
    try:
        return value.encode("latin-1").decode()
    except UnicodeDecodeError:
        return value
