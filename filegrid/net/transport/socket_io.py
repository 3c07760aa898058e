"""Read and write a connected socket in large pieces, without copying.

Twisted opens and closes the connection, but its transport would allocate a buffer for each read and
join the pieces of each write. A :class:`Descriptor` reads into one shared buffer, and sends
directly from the caller's buffers.
"""

from __future__ import annotations

import socket
from array import array
from collections import deque
from contextlib import suppress
from fcntl import ioctl
from termios import TIOCOUTQ
from typing import Any

from twisted.internet.error import ConnectionAborted
from twisted.internet.interfaces import IPushProducer, IReadDescriptor, IWriteDescriptor
from twisted.internet.main import CONNECTION_DONE, CONNECTION_LOST
from twisted.internet.protocol import Protocol
from twisted.internet.tcp import Connection
from twisted.python.failure import Failure
from zope.interface import implementer

from filegrid.runtime import Bytes

MAX_UNSENT_BYTES = 4 * 1024 * 1024
"""The connection is aborted if more than this is unsent, which means that a pause was ignored."""


@implementer(IReadDescriptor, IWriteDescriptor)
class Descriptor:
    """A replacement for a Twisted TCP transport, in use until the connection ends.

    The buffer passed to the protocol's ``dataReceived`` is overwritten by the next read. Data
    passed to :meth:`write` must not change until the producer is resumed.

    :param tcp: a connected transport, which still notifies its protocol when the connection ends.
    :param raw: the read buffer, which all descriptors of a reactor may share.
    """

    def __init__(self, tcp: Connection, protocol: Protocol, raw: bytearray) -> None:
        self._tcp = tcp
        self._socket: socket.socket = tcp.getHandle()
        self._reactor: Any = tcp.reactor  # IReactorFDSet and IReactorTime
        self._protocol = protocol
        self._raw = memoryview(raw)
        self._unsent: deque[memoryview] = deque()
        self._unsent_bytes = 0
        self._producer: IPushProducer | None = None
        self._producer_paused = False
        self._closing = False
        self._broken = False
        self._lost = False
        tcp.stopReading()
        self._reactor.addReader(self)

    # Called by the protocol.

    def write(self, data: Bytes) -> None:
        """Send as much as the socket accepts now, and queue the rest."""
        if self._closing or self._lost or not data:
            return
        view = memoryview(data)
        if not self._unsent:
            view = view[self._send(view) :]
            if not view:
                return
            self._reactor.addWriter(self)
        self._unsent.append(view)
        self._unsent_bytes += len(view)
        if self._unsent_bytes > MAX_UNSENT_BYTES:
            self.abortConnection()
        elif self._producer is not None and not self._producer_paused:
            self._producer_paused = True
            self._producer.pauseProducing()

    def untaken_bytes(self) -> int:
        """Return the bytes that the peer has not acknowledged, both here and in the kernel."""
        held = array("i", [0])
        with suppress(OSError, ValueError):  # the socket is closed, or the ioctl is unsupported
            ioctl(self._socket, TIOCOUTQ, held)
        return self._unsent_bytes + held[0]

    def registerProducer(self, producer: IPushProducer, streaming: bool) -> None:
        assert streaming and self._producer is None
        self._producer = producer
        self._producer_paused = bool(self._unsent)
        if self._producer_paused:
            producer.pauseProducing()

    def unregisterProducer(self) -> None:
        self._producer = None

    def pauseProducing(self) -> None:
        self._reactor.removeReader(self)

    def resumeProducing(self) -> None:
        if not self._lost:
            self._reactor.addReader(self)

    def loseConnection(self) -> None:
        """Close the connection once all data is sent."""
        if not self._lost:
            self._closing = True
            self._reactor.removeReader(self)
            self._reactor.addWriter(self)

    def abortConnection(self) -> None:
        """Abort the connection. The protocol is notified in a later reactor iteration."""
        if not self._lost:
            self._detach()
            self._reactor.callLater(0, self._tcp.connectionLost, Failure(ConnectionAborted()))

    def getPeer(self) -> Any:
        return self._tcp.getPeer()

    def getHost(self) -> Any:
        return self._tcp.getHost()

    # Called by the reactor.

    def fileno(self) -> int:
        return -1 if self._lost else self._socket.fileno()

    def logPrefix(self) -> str:
        return str(self._protocol.logPrefix())

    def doRead(self) -> Exception | None:  # type: ignore[override]  # as reactors expect
        try:
            count = self._socket.recv_into(self._raw)
        except (BlockingIOError, InterruptedError):
            return None
        except OSError:
            return CONNECTION_LOST
        if not count:
            return CONNECTION_DONE
        # The buffer is reused, but TLS consumes the data before it returns.
        self._protocol.dataReceived(self._raw[:count])  # type: ignore[arg-type]
        return None

    def doWrite(self) -> Exception | None:  # type: ignore[override]  # as doRead
        while self._unsent and not self._broken:
            view = self._unsent[0]
            count = self._send(view)
            self._unsent_bytes -= count
            if count < len(view):
                self._unsent[0] = view[count:]
                break
            self._unsent.popleft()
        if self._broken:
            return CONNECTION_LOST
        if self._unsent:
            return None
        if self._closing:
            return CONNECTION_DONE
        self._reactor.removeWriter(self)
        if self._producer is not None and self._producer_paused:
            self._producer_paused = False
            self._producer.resumeProducing()
        return None

    def connectionLost(self, reason: Failure) -> None:
        """Report the loss of the connection to Twisted's original transport, which closes the
        socket.
        """
        if not self._lost:
            self._detach()
            self._tcp.connectionLost(reason)

    def _send(self, view: memoryview) -> int:
        try:
            return self._socket.send(view)
        except (BlockingIOError, InterruptedError):
            return 0
        except OSError:
            self._broken = True  # reported by the next doWrite, never from within write
            return 0

    def _detach(self) -> None:
        self._reactor.removeReader(self)
        self._reactor.removeWriter(self)
        self._lost = True  # only now, because the reactor looks us up by fileno
        self._unsent.clear()
        self._producer = None
