"""Encode frames, and decode a byte stream into headers and body pieces.

====== ======= =====================================================================
offset bytes   content
====== ======= =====================================================================
0      4       length L of the header, big-endian
4      L       the header: a protobuf :class:`Frame`
4 + L  B       the body; B is the header's ``body_bytes`` (data plane only)
====== ======= =====================================================================

The decoder buffers at most one incomplete header. Body bytes pass through as views of the
transport's data, and are never copied or accumulated.
"""

from __future__ import annotations

import struct
from collections.abc import Iterator
from enum import Enum
from functools import lru_cache

from google.protobuf.message import DecodeError

from filegrid.errors import FrameTooLarge, MalformedFrame
from filegrid.protocol.wire.frame_pb2 import Frame

MAX_CONTROL_BYTES = 4 * 1024 * 1024
"""The size limit of a control frame, such as a listing page. Larger ones would delay heartbeats."""

MAX_HEADER_BYTES = 64 * 1024
"""The size limit of a frame header on the data plane. The body does not count."""

MAX_BODY_BYTES = 16 * 1024 * 1024
"""The size limit of one frame's body, since the receiver can reject data only between frames."""

_LENGTH = struct.Struct(">I")


class Plane(Enum):
    """The kind of a connection: control messages or chunk data. It determines the header size
    limit, and whether frames have bodies.
    """

    CONTROL = "control"
    DATA = "data"

    @property
    def max_header_bytes(self) -> int:
        return MAX_CONTROL_BYTES if self is Plane.CONTROL else MAX_HEADER_BYTES

    @property
    def max_body_bytes(self) -> int:
        return 0 if self is Plane.CONTROL else MAX_BODY_BYTES


def encode(frame: Frame) -> bytes:
    """Encode a frame's length-prefixed header. The caller sends the body after it."""
    header = frame.SerializeToString()
    return encode_length(len(header)) + header


def encode_length(header_bytes: int) -> bytes:
    """Encode the length prefix of a header."""
    return _LENGTH.pack(header_bytes)


def tag(field_number: int) -> bytes:
    """Return the protobuf tag of a length-delimited field."""
    return _varint(field_number << 3 | 2)


@lru_cache(maxsize=1024)
def embed(tag: bytes, length: int) -> bytes:
    """Return the protobuf tag and length that make the next `length` bytes a field of the preceding
    message.

    Source: https://protobuf.dev/programming-guides/encoding/, "Length-Delimited Records".
    """
    return tag + _varint(length)


_BYTES = tuple(bytes([number]) for number in range(256))


def _varint(number: int) -> bytes:
    if number < 128:
        return _BYTES[number]
    return _BYTES[number & 127 | 128] + _varint(number >> 7)


class FrameDecoder:
    """Splits a byte stream into frames, regardless of how the bytes arrive."""

    def __init__(self, plane: Plane) -> None:
        self._plane = plane
        self._max_header_bytes = plane.max_header_bytes
        self._max_body_bytes = plane.max_body_bytes
        self._partial = bytearray()
        self._body_left = 0

    def feed(self, data: bytes) -> Iterator[Frame | memoryview]:
        """Yield each header, followed by the pieces of its body as they arrive.

        :raises FrameTooLarge: if a header or body exceeds the plane's limit.
        :raises MalformedFrame: if a header is not valid protobuf or is of an unknown kind.
        """
        view = memoryview(data)
        at, end = 0, len(view)
        while at < end:
            if self._body_left:
                piece = view[at : at + self._body_left]
                self._body_left -= len(piece)
                at += len(piece)
                yield piece
                continue
            header, at = self._take_header(view, at)
            if header is None:
                return
            frame = self._parse(header)
            self._body_left = frame.body_bytes
            yield frame

    def _take_header(self, view: memoryview, at: int) -> tuple[memoryview | None, int]:
        """Return a complete header, or None after buffering a partial one, and the new offset."""
        if not self._partial and len(view) - at >= _LENGTH.size:
            start = at + _LENGTH.size
            end = start + self._header_bytes(view, at)
            if end <= len(view):
                return view[start:end], end
        at = self._keep(view, at, _LENGTH.size)
        if len(self._partial) < _LENGTH.size:
            return None, at
        whole = _LENGTH.size + self._header_bytes(self._partial)
        at = self._keep(view, at, whole)
        if len(self._partial) < whole:
            return None, at
        header = memoryview(self._partial)[_LENGTH.size :]
        self._partial = bytearray()
        return header, at

    def _keep(self, view: memoryview, at: int, wanted: int) -> int:
        end = min(len(view), at + max(0, wanted - len(self._partial)))
        self._partial += view[at:end]
        return end

    def _header_bytes(self, data: bytearray | memoryview, at: int = 0) -> int:
        length: int = _LENGTH.unpack_from(data, at)[0]
        limit = self._max_header_bytes
        if length > limit:
            raise FrameTooLarge(
                f"a {self._plane.value} frame of {length} bytes is above the limit of {limit}"
            )
        return length

    def _parse(self, header: memoryview) -> Frame:
        try:
            frame = Frame.FromString(header)  # type: ignore[arg-type]  # accepts views too
        except DecodeError as error:
            raise MalformedFrame("a frame header is not a valid protobuf message") from error
        if frame.WhichOneof("kind") is None:
            raise MalformedFrame("a frame is of an unknown kind")
        limit = self._max_body_bytes
        if frame.body_bytes > limit:
            raise FrameTooLarge(
                f"a body of {frame.body_bytes} bytes is above the {self._plane.value} plane's"
                f" limit of {limit}"
            )
        return frame
