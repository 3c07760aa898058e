"""Pass open files to other processes on this machine over a Unix socket.

The socket is in the abstract namespace, so it needs no folder, disappears with its process, and is
visible only on this machine. Authorization happens elsewhere. Here it is represented by a token of
16 random bytes that is valid once, for a few seconds.
"""

from __future__ import annotations

import os
import secrets
import socket
import stat
from typing import Any

from twisted.internet.defer import maybeDeferred
from twisted.internet.interfaces import IDelayedCall
from twisted.internet.protocol import Factory, Protocol, connectionDone
from twisted.python.failure import Failure

from filegrid.errors import Busy
from filegrid.runtime import File
from filegrid.storage.disk import RealFile

TOKEN_BYTES = 16

LENT_SECONDS = 5.0
"""An offered file that is not collected within this time is closed, to free its descriptor."""

MAX_LENT = 128
"""The most files awaiting collection. Beyond that, readers must use the network."""

BORROW_SECONDS = 2.0
"""The timeout for the hand-over. A server that is this slow would also be slow to read the file."""


class DescriptorLending:
    """Passes open file descriptors to other processes on this machine with SCM_RIGHTS. It
    implements :class:`filegrid.runtime.Lending`, and opens its Unix socket on first use.

    :param reactor: the Twisted reactor.
    """

    def __init__(self, reactor: Any) -> None:
        self._reactor = reactor
        self._name = ""
        self._port: Any = None  # IListeningPort
        self._lent: dict[bytes, tuple[File, IDelayedCall]] = {}

    def lend(self, file: File) -> tuple[str, bytes]:
        """Offer an open file to another local process. Return the name of the Unix socket, and the
        single-use token with which that process can collect the descriptor there.

        :raises Busy: if too many files are awaiting collection. The file is closed.
        """
        if len(self._lent) >= MAX_LENT:
            file.close()
            raise Busy(f"{MAX_LENT} file descriptors are already awaiting collection")
        if not self._name:
            name = f"filegrid-{secrets.token_hex(16)}"
            self._port = self._reactor.listenUNIX(f"\0{name}", _HandoverFactory(self))
            # Twisted would log the name with its zero byte, and grep would treat the log as binary.
            self._port._logConnectionLostMsg = lambda: None
            self._name = name
        token = secrets.token_bytes(TOKEN_BYTES)
        self._lent[token] = file, self._reactor.callLater(LENT_SECONDS, self._expire, token)
        return self._name, token

    def take(self, token: bytes) -> File | None:
        """Return the open file that :meth:`lend` offered under a single-use token, or None if the
        token is unknown, used or expired.
        """
        found = self._lent.pop(token, None)
        if found is None:
            return None
        file, timer = found
        if timer.active():
            timer.cancel()
        return file

    def borrow(self, where: str, token: bytes) -> RealFile:
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as sock:
            sock.settimeout(BORROW_SECONDS)
            sock.connect(f"\0{where}")
            sock.sendall(token)
            _, fds, _, _ = socket.recv_fds(sock, 1, 1)
        if not fds:
            raise OSError("the file descriptor token is unknown or has expired")
        fd = fds[0]
        if not stat.S_ISREG(os.fstat(fd).st_mode):
            os.close(fd)
            raise OSError("the received descriptor is not a regular file")
        return RealFile(fd)

    async def stop(self) -> None:
        """Close all offered files and stop listening."""
        for token in list(self._lent):
            self._expire(token)
        if self._port is not None:
            await maybeDeferred(self._port.stopListening)

    def _expire(self, token: bytes) -> None:
        file = self.take(token)
        if file is not None:
            file.close()


class _HandoverProtocol(Protocol):
    """The server side of one Unix socket connection: it reads a single-use token and replies with
    the file descriptor offered under it.
    """

    def __init__(self, lending: DescriptorLending, timer: IDelayedCall) -> None:
        self._lending = lending
        self._timer = timer
        self._token = b""
        self._file: File | None = None

    def dataReceived(self, data: bytes) -> None:
        transport: Any = self.transport  # IUNIXTransport
        self._token += data
        if len(self._token) < TOKEN_BYTES or self._file is not None:
            return
        self._file = self._lending.take(self._token)
        if isinstance(self._file, RealFile):
            transport.sendFileDescriptor(self._file.fileno())
            transport.write(b"+")
        transport.loseConnection()

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        if self._timer.active():
            self._timer.cancel()
        if self._file is not None:
            self._file.close()


class _HandoverFactory(Factory):
    noisy = False

    def __init__(self, lending: DescriptorLending) -> None:
        self._lending = lending

    def buildProtocol(self, addr: object) -> Protocol:
        def too_slow() -> None:
            transport: Any = protocol.transport
            transport.abortConnection()

        timer = self._lending._reactor.callLater(BORROW_SECONDS, too_slow)
        protocol = _HandoverProtocol(self._lending, timer)
        return protocol
