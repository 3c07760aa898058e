"""The baseline for RPC throughput: length-prefixed protobuf messages echoed over mutual TLS.

One reactor echoes and another keeps many calls in flight. Both ends parse and serialise every
message, and answer the messages of one read in one write. There are no deadlines, dispatch, log or
state.
"""

from __future__ import annotations

import struct
import time
from collections.abc import Callable
from typing import Any

from twisted.internet.defer import Deferred
from twisted.internet.protocol import Protocol

from filegrid.protocol.wire import frame_pb2, head_pb2
from filegrid.runtime import Transport

_LENGTH = struct.Struct(">I")


class Framed(Protocol):
    """A length-prefixed message protocol that batches immediate replies into one write."""

    transport: Transport  # type: ignore[assignment]

    def __init__(self) -> None:
        self._partial = b""

    def dataReceived(self, data: bytes) -> None:
        data, at = self._partial + bytes(data), 0
        replies = []
        while len(data) - at >= _LENGTH.size:
            end = at + _LENGTH.size + _LENGTH.unpack_from(data, at)[0]
            if end > len(data):
                break
            frame = frame_pb2.Frame.FromString(data[at + _LENGTH.size : end])
            answer = self.received(frame)
            if answer is not None:
                replies.append(_framed(answer))
            at = end
        self._partial = data[at:]
        if replies:
            self.transport.write(b"".join(replies))

    def say(self, frame: frame_pb2.Frame) -> None:
        self.transport.write(_framed(frame))

    def received(self, frame: frame_pb2.Frame) -> frame_pb2.Frame | None:
        raise NotImplementedError


def _framed(frame: frame_pb2.Frame) -> bytes:
    body = frame.SerializeToString()
    return _LENGTH.pack(len(body)) + body


class Echo(Framed):
    def received(self, frame: frame_pb2.Frame) -> frame_pb2.Frame:
        return frame


class EchoClient(Framed):
    """A client that makes `count` calls, `in_flight` at a time. `done` fires with the duration."""

    def __init__(self, in_flight: int, count: int) -> None:
        super().__init__()
        self.done: Deferred[float] = Deferred()
        self._in_flight = in_flight
        self._left = count - in_flight
        self._answered = 0
        self._count = count

    def connectionMade(self) -> None:
        self._begun = time.monotonic()
        for _ in range(self._in_flight):
            self.say(self._ask())

    def _ask(self) -> frame_pb2.Frame:
        call = frame_pb2.Call(id=self._answered + 1, stat=head_pb2.Stat(path="/run-0/file-000001"))
        return frame_pb2.Frame(call=call)

    def received(self, frame: frame_pb2.Frame) -> frame_pb2.Frame | None:
        self._answered += 1
        if self._answered == self._count:
            self.done.callback(time.monotonic() - self._begun)
        if self._left > 0:
            self._left -= 1
            return self._ask()
        return None


def builder(protocol: Callable[[], Protocol]) -> Callable[[Any], Protocol]:
    return lambda peer: protocol()
