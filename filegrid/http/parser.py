"""HTTP/1.1 as it comes in (RFC 9112): bytes, in any pieces, become heads and bodies of requests.

Pure. What two programs could read in two ways is refused, since what stands between a client and
this server may take it for another request: two lengths, a length and chunks, a line's end that is
not CR LF, space before a colon, folded lines. docs/decisions/0008 says why this is no library.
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
"""Of the request line and all headers; the longest presigned link with 8 KiB of metadata is half of
it."""
MAX_FIELDS = 1000
"""Header fields in a request. Bounds the work of handlers that look up every field by name."""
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
    """All of a request but its body."""

    method: str
    target: bytes
    headers: Headers
    length: int | None
    """Of the body; None where it comes in chunks."""
    keeps: bool
    """Whether the client may send another request on this connection."""
    knows_chunks: bool
    """Whether it reads HTTP/1.1: an answer of unknown length ends with the connection otherwise."""
    waits: bool
    """For "100 Continue", before it sends the body."""


class End:
    """The body is whole."""


END = End()

Event: TypeAlias = Head | memoryview | End


class Parser:
    """What came on one connection, and was not taken yet.

    :ivar held_bytes: how much that is.
    """

    def __init__(self) -> None:
        self.held_bytes = 0
        self._held: deque[memoryview] = deque()
        self._text = bytearray()  # of a head or a line that is not whole yet
        self._left = 0  # of the body, or of its chunk
        self._chunked = False
        self._state: Callable[[], Event | None] = self._head

    @property
    def is_within(self) -> bool:
        """Whether a request has begun that is not whole."""
        return self._state != self._head or bool(self._text or self._held)

    @property
    def has_excess(self) -> bool:
        """Whether what is behind a body can be no request."""
        return bool(self._held) and not _BEGIN.match(self._held[0][:8])

    def feed(self, data: Bytes) -> None:
        """Take what came; it is not copied, and must not change."""
        if data:
            self._held.append(memoryview(data))
            self.held_bytes += len(data)

    def next(self) -> Event | None:
        """A head, then the pieces of its body, then :data:`END`; None where more has to come.

        :raises HttpError: where this is not HTTP/1.1; nothing can be read after it.
        """
        while self._held:
            event = self._state()
            if event is not None:
                return event
        return self._state() if self._state in (self._identity, self._no_more) else None

    # Each state takes from what is held, and says what that was, if anything.

    def _head(self) -> Head | None:
        text = self._until(b"\r\n\r\n", MAX_HEAD_BYTES, 431)
        if text is None and self._text.endswith((b"\n\n", b"\n\r\n")):
            raise HttpError(400, "a line ends with CR LF")  # who sent this waits for an answer
        if not text:
            return None  # or only empty lines, which some clients send behind a body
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
            raise HttpError(400, "a chunk of the body does not begin with its length")
        self._left = int(found[1], 16)
        self._state = self._chunk if self._left else self._trailer

    def _chunk(self) -> memoryview | None:
        if self._left:
            return self._piece()
        if self._until(b"\r\n", 0, 400) is not None:
            self._state = self._chunk_line
        return None

    def _trailer(self) -> None:
        # What stands there is not wanted; each line counts against the same bound.
        text = self._until(b"\r\n", MAX_TRAILER_BYTES - self._left, 431)
        if text:
            if not _FIELD.fullmatch(text):
                raise HttpError(400, "a field behind the body is malformed")
            self._left += len(text) + 2
        elif text is not None:
            self._left = 0
            self._state = self._no_more

    def _no_more(self) -> End:
        self._state = self._head
        return END

    def _piece(self) -> memoryview | None:
        """What there is of the body, or of a chunk."""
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

    def _until(self, end: bytes, most_bytes: int, status: int) -> bytes | None:
        """The text before `end`, which is taken too; None where it is not whole yet."""
        piece = self._held.popleft()
        before = len(self._text)
        self._text += piece[: max(0, most_bytes) + len(end) - before]
        at = self._text.find(end, max(0, before - len(end) + 1))
        if at < 0:
            self.held_bytes -= len(piece)
            if len(self._text) >= most_bytes + len(end):
                raise HttpError(status, f"more than {most_bytes} bytes without an end")
            return None
        taken = at + len(end) - before
        self.held_bytes -= taken
        if taken < len(piece):
            self._held.appendleft(piece[taken:])
        text = bytes(self._text[:at])
        self._text.clear()
        return text


def read_head(text: bytes) -> Head:
    """A request line and its headers, without the empty line behind them.

    :raises HttpError: where it is not such, or says what this server does not do.
    """
    line, *lines = text.removeprefix(b"\r\n").split(b"\r\n")
    found = _REQUEST_LINE.fullmatch(line)
    if found is None:
        raise HttpError(400, "this is no request of HTTP/1.1")
    if found[3] != b"1":
        raise HttpError(505, "HTTP/1.1 is spoken here")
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
        raise HttpError(400, "a request names its host once")
    target = found[2]
    if not target.startswith(b"/") and (found[1], target) != (b"OPTIONS", b"*"):
        target, headers = _origin_form(target, headers)
    expected = headers.get("expect")
    if expected is not None and expected.lower() != "100-continue":
        raise HttpError(417, "only 100-continue can be expected")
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
    """Of the body; None where it comes in chunks."""
    lengths = headers.all("content-length")
    codings = headers.all("transfer-encoding")
    if codings:
        if lengths or is_old:
            raise HttpError(400, "the length of the body is said in two ways")
        if [coding.lower() for coding in codings] != ["chunked"]:
            raise HttpError(501, "of transfer codings only 'chunked' is known")
        return None
    if not lengths:
        return 0
    if len(lengths) > 1 or not _LENGTH.fullmatch(lengths[0]):
        raise HttpError(400, "Content-Length is one number")
    return int(lengths[0])
