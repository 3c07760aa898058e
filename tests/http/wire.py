"""An in-memory HTTP connection whose client is driven by the test."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from twisted.internet.error import ConnectionDone
from twisted.python.failure import Failure

from filegrid.http.connection import Connection
from filegrid.runtime import Bytes


class Wire:
    """The client's end of a connection, which also serves as the server's transport."""

    def __init__(self, connection: Connection) -> None:
        self.connection = connection
        self.sent = b""
        """The bytes sent by the gateway."""
        self.paused = False
        self.unsent_bytes = 0
        self.closed = self.aborted = False
        self._producer: Any = None
        connected: Any = connection  # makeConnection is untyped
        connected.makeConnection(self)

    def send(self, data: bytes) -> None:
        self.connection.dataReceived(data)

    def take(self) -> bytes:
        """Return the bytes that the gateway has sent since the last call."""
        sent, self.sent = self.sent, b""
        return sent

    def fill(self) -> None:
        """Simulate a full send buffer by pausing the producer."""
        self._producer.pauseProducing()

    def drain(self) -> None:
        self._producer.resumeProducing()

    def hang_up(self) -> None:
        if not self.closed:
            self.closed = True
            self.connection.connectionLost(Failure(ConnectionDone()))

    # Transport methods.

    def writeSequence(self, data: Sequence[Bytes]) -> None:
        assert not self.closed
        self.sent += b"".join(data)

    def registerProducer(self, producer: Any, streaming: bool) -> None:
        self._producer = producer

    def unregisterProducer(self) -> None:
        self._producer = None

    def pauseProducing(self) -> None:
        self.paused = True

    def resumeProducing(self) -> None:
        self.paused = False

    def loseConnection(self) -> None:
        assert self._producer is None, "it may have more to say"
        self.hang_up()

    def abortConnection(self) -> None:
        self.aborted = True
        self.hang_up()
