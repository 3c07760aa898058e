"""Decode `aws-chunked` bodies, in which clients send signatures and checksums while streaming.

    SIZE[;chunk-signature=HEX] CR LF  BYTES CR LF  ...  0[;...] CR LF  [NAME:VALUE CR LF ...] CR LF

The decoder does no I/O, and its output and errors do not depend on how the input is split. See
https://docs.aws.amazon.com/AmazonS3/latest/API/sigv4-streaming-trailers.html
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from hashlib import sha256

from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.signature import SignatureChain
from filegrid.runtime import Bytes

MAX_LINE_BYTES = 1024
"""The maximum length of a chunk header or trailer line, about ten times the longest valid one."""
MAX_TRAILER_LINES = 16

_CHUNK_LINE = re.compile(rb"([0-9A-Fa-f]{1,15})(?:;chunk-signature=([0-9a-f]{64}))?\r\n")
_END = b"\r\n"
_TRAILER_SIGNATURE = "x-amz-trailer-signature"


class ChunkedBody:
    """An incremental decoder for one `aws-chunked` body.

    :param chain: verifies the chunk signatures, or None if the chunks are unsigned.
    :param trailer: whether trailing headers may follow the last chunk.
    :ivar fields: the trailing headers.
    :ivar is_whole: whether the end of the body has been decoded.
    """

    def __init__(self, chain: SignatureChain | None, *, trailer: bool) -> None:
        self.fields: dict[str, str] = {}
        self.is_whole = False
        self._chain = chain
        self._takes_trailer = trailer
        self._line = bytearray()
        self._was_bare = False  # the previous trailer line ended with a bare LF
        self._left = 0  # bytes remaining in the current chunk
        self._digest = sha256()
        self._signature = ""
        self._trailer_lines = bytearray()  # in the canonical form that is signed
        self._on_line: Callable[[bytes], None] = self._begin_chunk

    def feed(self, data: Bytes) -> Iterator[memoryview]:
        """Yield the payload in `data`, as slices of it. Use them only after exhausting the
        iterator.

        :raises S3Error: if the framing or a signature is invalid.
        """
        view = memoryview(data)
        while view:
            if self._left:
                piece, view = view[: self._left], view[self._left :]
                self._left -= len(piece)
                if self._chain is not None:
                    self._digest.update(piece)
                yield piece
            else:
                view = self._take_line(view)

    def _take_line(self, view: memoryview) -> memoryview:
        """Buffer input up to the end of a line, handle a complete line, and return the remaining
        input.
        """
        head = bytes(view[: MAX_LINE_BYTES - len(self._line)])
        at = head.find(b"\n")
        if at >= 0:
            head = head[: at + 1]
        self._line += head
        if at >= 0:
            line = bytes(self._line)
            self._line.clear()
            self._on_line(line)
        elif len(self._line) == MAX_LINE_BYTES:
            raise _malformed(f"a line is longer than {MAX_LINE_BYTES} bytes")
        return view[len(head) :]

    # Line handlers, one for each state of the decoder

    def _begin_chunk(self, line: bytes) -> None:
        found = _CHUNK_LINE.fullmatch(line)
        if found is None:
            raise _malformed("a chunk does not start with its size")
        if self._chain is not None and found[2] is None:
            raise S3Error("SignatureDoesNotMatch", "a chunk of the body has no signature")
        self._signature = (found[2] or b"").decode()
        self._left = int(found[1], 16)
        self._on_line = self._end_chunk
        if not self._left:
            self._check_chunk()
            self._on_line = self._trailer

    def _end_chunk(self, line: bytes) -> None:
        if line != _END:
            raise _malformed("a chunk is longer than its declared size")
        self._check_chunk()
        self._on_line = self._begin_chunk

    def _check_chunk(self) -> None:
        if self._chain is not None:
            self._chain.check_chunk(self._digest.hexdigest(), self._signature)
            self._digest = sha256()

    def _trailer(self, line: bytes) -> None:
        if line == _END:
            if self._was_bare:
                self._was_bare = False
            else:
                self._end()
            return
        # Go clients end trailer lines with LF, and then add one CR LF.
        self._was_bare = not line.endswith(_END)
        name, colon, value = line.decode("latin-1").partition(":")
        name, value = name.strip().lower(), value.strip()
        if not colon or not self._takes_trailer or len(self.fields) == MAX_TRAILER_LINES:
            raise _malformed("unexpected data follows the last chunk")
        if name in self.fields:
            raise _malformed(f"the trailer {name[:60]} is repeated")
        self.fields[name] = value
        if name != _TRAILER_SIGNATURE:
            self._trailer_lines += f"{name}:{value}\n".encode("latin-1")

    def _end(self) -> None:
        signature = self.fields.pop(_TRAILER_SIGNATURE, "")
        if self._chain is not None and self._takes_trailer:
            self._chain.check_trailer(sha256(self._trailer_lines).hexdigest(), signature)
        self.is_whole = True
        self._on_line = self._after_end

    def _after_end(self, line: bytes) -> None:
        if line != _END:
            raise _malformed("unexpected data follows the end of the body")


def _malformed(what: str) -> S3Error:
    return S3Error("IncompleteBody", f"invalid aws-chunked body: {what}")
