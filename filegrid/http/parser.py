"""An incremental parser for HTTP/1.1 requests (RFC 9112).

The parser does no I/O. To prevent request smuggling through a proxy, it rejects everything
ambiguous: two lengths, a length with chunked encoding, line endings other than CR LF, space before
a colon, and folded lines. docs/decisions/0008 explains why no library is used.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from typing import TypeAlias

from filegrid.http.messages import Headers, HttpError
from filegrid.runtime import Bytes

MAX_HEAD_BYTES = 32 * 1024
"""The limit on the request line plus headers. The longest presigned URL with 8 KiB of metadata
needs half of it.
"""
MAX_FIELDS = 1000
"""The maximum number of header fields in a request. It bounds the work of handlers that look up
every field by name.
"""
MAX_CHUNK_LINE_BYTES = 1024
MAX_TRAILER_BYTES = 8 * 1024

# Adjacent repetitions in these patterns must not match the same character: backtracking between
# them takes quadratic time, before the client has authenticated.
_TOKEN = rb"[!#$%&'*+\-.^_`|~0-9A-Za-z]+"
_REQUEST_LINE = re.compile(rb"(%s) ([^\x00-\x20\x7f]+) HTTP/([0-9])\.([0-9])" % _TOKEN)
_BEGIN = re.compile(rb"[\r\n]*($|[A-Z]+($| ))")
_FIELD = re.compile(rb"(%s):([^\x00-\x08\x0a-\x1f\x7f]*)" % _TOKEN)
_ABSOLUTE = re.compile(rb"https?://([^/?#@]+)([/?].*)?", re.IGNORECASE)
_LENGTH = re.compile(r"[0-9]{1,18}")
_CHUNK_LINE = re.compile(rb"([0-9A-Fa-f]{1,15})[ \t]*(?:;[^\x00-\x08\x0a-\x1f\x7f]*)?")


@dataclass(frozen=True, slots=True, kw_only=True)
class Head:
    """The request line and headers of a request."""

    method: str
    target: bytes
    headers: Headers
    length: int | None
    """The length of the body, or None if it is chunked."""
    keeps: bool
    """Whether the client may send another request on this connection."""
    knows_chunks: bool
    """Whether the client speaks HTTP/1.1. If not, a response of unknown length ends by closing the
    connection.
    """
    waits: bool
    """Whether the client waits for "100 Continue" before it sends the body."""


class End:
    """The event that marks the end of a body."""


END = End()

Event: TypeAlias = Head | memoryview | End


class Parser:
    """The request parser and input buffer of one connection.

    :ivar held_bytes: the number of buffered bytes that have not been parsed.
    """

    def __init__(self) -> None:
        self.held_bytes = 0
        self._held: deque[memoryview] = deque()
        self._text = bytearray()  # an incomplete head or line
        self._left = 0  # bytes remaining in the body or the current chunk
        self._chunked = False
        self._state: Callable[[], Event | None] = self._head

    @property
    def has_partial_request(self) -> bool:
        """Whether an incomplete request has been received."""
        return self._state != self._head or bool(self._text or self._held)

    @property
    def has_excess(self) -> bool:
        """Whether the bytes buffered after a request body cannot be the start of another request,
        which means that the body was longer than declared.
        """
        return bool(self._held) and not _BEGIN.match(self._held[0][:8])

    def feed(self, data: Bytes) -> None:
        """Buffer received data. It is not copied, so the caller must not modify it."""
        if data:
            self._held.append(memoryview(data))
            self.held_bytes += len(data)

    def next(self) -> Event | None:
        """Return the next event, or None if more input is needed.

        A request yields a :class:`Head`, the pieces of its body, and then :data:`END`.

        :raises HttpError: if the input is not valid HTTP/1.1. The parser is unusable afterwards.
        """
        while self._held:
            event = self._state()
            if event is not None:
                return event
        return self._state() if self._state in (self._identity, self._no_more) else None

    # Parser states. Each consumes buffered input and may return an event.

    def _head(self) -> Head | None:
        text = self._until(b"\r\n\r\n", MAX_HEAD_BYTES, 431)
        if text is None and self._text.endswith((b"\n\n", b"\n\r\n")):
            raise HttpError(400, "header lines must end with CR LF")  # the client awaits a response
        if not text:
            return None  # incomplete, or the empty lines that some clients send after a body
        head = read_head(text)
        self._chunked = head.length is None
        self._left = head.length or 0
        self._state = self._chunk_line if self._chunked else self._identity
        return head

    def _identity(self) -> memoryview | End | None:
        if self._left:
            return self._piece()
        self._state = self._head
        return END

    def _chunk_line(self) -> None:
        text = self._until(b"\r\n", MAX_CHUNK_LINE_BYTES, 400)
        if text is None:
            return
        found = _CHUNK_LINE.fullmatch(text)
        if found is None:
            raise HttpError(400, "a chunk of the body does not start with its length")
        self._left = int(found[1], 16)
        self._state = self._chunk if self._left else self._trailer

    def _chunk(self) -> memoryview | None:
        if self._left:
            return self._piece()
        if self._until(b"\r\n", 0, 400) is not None:
            self._state = self._chunk_line
        return None

    def _trailer(self) -> None:
        # Trailers are ignored, but all their lines count against one limit.
        text = self._until(b"\r\n", MAX_TRAILER_BYTES - self._left, 431)
        if text:
            if not _FIELD.fullmatch(text):
                raise HttpError(400, "a trailer field is malformed")
            self._left += len(text) + 2
        elif text is not None:
            self._left = 0
            self._state = self._no_more

    def _no_more(self) -> End:
        self._state = self._head
        return END

    def _piece(self) -> memoryview | None:
        """Consume and return the next buffered piece of the request body, up to the end of the body
        or of the current HTTP chunk.
        """
        if not self._held:
            return None
        piece = self._held[0]
        if len(piece) > self._left:
            self._held[0] = piece[self._left :]
            piece = piece[: self._left]
        else:
            self._held.popleft()
        self._left -= len(piece)
        self.held_bytes -= len(piece)
        return piece

    def _until(self, end: bytes, max_bytes: int, status: int) -> bytes | None:
        """Consume input through the delimiter `end` and return the text before it, or None if
        incomplete.
        """
        piece = self._held.popleft()
        before = len(self._text)
        self._text += piece[: max(0, max_bytes) + len(end) - before]
        at = self._text.find(end, max(0, before - len(end) + 1))
        if at < 0:
            self.held_bytes -= len(piece)
            if len(self._text) >= max_bytes + len(end):
                raise HttpError(status, f"no line ending within the limit of {max_bytes} bytes")
            return None
        taken = at + len(end) - before
        self.held_bytes -= taken
        if taken < len(piece):
            self._held.appendleft(piece[taken:])
        text = bytes(self._text[:at])
        self._text.clear()
        return text


def read_head(text: bytes) -> Head:
    """Parse a request line and its headers, given without the final empty line.

    :raises HttpError: if they are malformed or ask for an unsupported feature.
    """
    line, *lines = text.removeprefix(b"\r\n").split(b"\r\n")
    found = _REQUEST_LINE.fullmatch(line)
    if found is None:
        raise HttpError(400, "the request line is not valid HTTP/1.1")
    if found[3] != b"1":
        raise HttpError(505, "this HTTP version is not supported; use HTTP/1.1")
    if len(lines) > MAX_FIELDS:
        raise HttpError(431, f"the request has more than {MAX_FIELDS} header fields")
    fields = []
    for line in lines:
        field = _FIELD.fullmatch(line)
        if field is None:
            raise HttpError(400, "a header is malformed")
        name, value = field[1].decode("ascii"), field[2].decode("latin-1")
        fields.append((name.lower(), value.strip(" \t")))
    headers = Headers(fields)
    is_old = found[4] == b"0"
    if len(headers.all("host")) != 1 and not is_old:
        raise HttpError(400, "the request must have exactly one Host header")
    target = found[2]
    if not target.startswith(b"/") and (found[1], target) != (b"OPTIONS", b"*"):
        target, headers = _origin_form(target, headers)
    expected = headers.get("expect")
    if expected is not None and expected.lower() != "100-continue":
        raise HttpError(417, "the only supported Expect value is 100-continue")
    length = _length(headers, is_old=is_old)
    options = [one.strip(" \t") for one in (headers.get("connection") or "").lower().split(",")]
    return Head(
        method=found[1].decode("ascii"),
        target=target,
        headers=headers,
        length=length,
        keeps=not is_old and "close" not in options,
        knows_chunks=not is_old,
        waits=expected is not None and length != 0 and not is_old,
    )


def _origin_form(target: bytes, headers: Headers) -> tuple[bytes, Headers]:
    """Reduce an absolute target to its path and query; its host replaces Host (RFC 9112, 3.2.2)."""
    found = _ABSOLUTE.fullmatch(target)
    if found is None:
        raise HttpError(400, "the request target must be a path, or an HTTP URL without a user")
    host, rest = found[1].decode("latin-1"), found[2] or b""
    others = [field for field in headers if field[0] != "host"]
    return b"/" + rest.removeprefix(b"/"), Headers([("host", host), *others])


def _length(headers: Headers, *, is_old: bool) -> int | None:
    """Return the length of the body, or None if it is chunked."""
    lengths = headers.all("content-length")
    codings = headers.all("transfer-encoding")
    if codings:
        if lengths or is_old:
            raise HttpError(
                400, "Transfer-Encoding cannot be combined with Content-Length or HTTP/1.0"
            )
        if [coding.lower() for coding in codings] != ["chunked"]:
            raise HttpError(501, "the only supported Transfer-Encoding is 'chunked'")
        return None
    if not lengths:
        return 0
    if len(lengths) > 1 or not _LENGTH.fullmatch(lengths[0]):
        raise HttpError(400, "Content-Length must be a single number")
    return int(lengths[0])
