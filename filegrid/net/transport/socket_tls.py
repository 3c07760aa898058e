"""A TLS transport that handles large pieces in single calls, with no copies and bounded buffers.

A :class:`TlsTransport` is the protocol of an underlying byte transport, and the transport of the
application protocol. TLS records are processed in memory (:mod:`filegrid.net.transport.records`)
and pass through the socket in batches (:mod:`filegrid.net.transport.socket_io`). The byte transport
may also be an in-memory pair.
"""

from __future__ import annotations

import socket
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from functools import cache
from typing import Any

from OpenSSL import SSL
from twisted.internet.error import ConnectionDone, ConnectionLost
from twisted.internet.interfaces import (
    IConsumer,
    IDelayedCall,
    IHalfCloseableProtocol,
    IProtocol,
    IPushProducer,
    IReactorTime,
    ITransport,
)
from twisted.internet.protocol import Protocol, connectionDone
from twisted.internet.tcp import Connection
from twisted.logger import Logger
from twisted.python.failure import Failure
from zope.interface import implementer

from filegrid.net.transport.records import BATCH_BYTES, SEND_BYTES, SLAB_BYTES, Records, Slabs
from filegrid.net.transport.socket_io import Descriptor
from filegrid.runtime import Bytes

FULL_BYTES = 256 * 1024
"""The high-water mark: the producer is paused when this much plaintext is queued."""

LOW_BYTES = 128 * 1024
"""The low-water mark: the producer resumes below this, so it can fetch more while the rest is
sent.
"""

CLOSE_SECONDS = 5.0
"""A closing connection is aborted if it makes no progress for this long."""


MAX_RESEND_SECONDS = 1.0
"""The cap on TCP's retransmission timeout. With the usual exponential backoff, an outage of eight
seconds costs five more after it ends. Linux supports the cap from 6.15, and this is its minimum.
"""

_TCP_RTO_MAX_MS = 44  # from linux/tcp.h; Python has no constant for it


_MAX_SENT_BYTES = SEND_BYTES + 8 * 1024
"""A short remainder, such as a frame header, is encrypted together with the preceding data."""

_log = Logger()


@cache
def records_class() -> type[Records]:
    """Return the fastest implementation of TLS records that works with the installed libraries."""
    try:
        from filegrid.net.transport.native_records import NativeRecords, self_test

        self_test()
    except Exception as error:  # a changed private API can fail in any way
        _log.warn(
            "TLS is slower than usual with this release of pyOpenSSL or cryptography ({error!r});"
            " upgrade FileGrid",
            error=error,
        )
        return Records
    return NativeRecords


def _cap_retransmission_timeout(handle: socket.socket) -> None:
    with suppress(OSError):  # an older kernel, or not Linux
        handle.setsockopt(socket.IPPROTO_TCP, _TCP_RTO_MAX_MS, int(1000 * MAX_RESEND_SECONDS))


@implementer(IPushProducer)
class _Outflow:
    """The Twisted producer through which the underlying TCP transport pauses and resumes TLS
    output, for backpressure.
    """

    def __init__(self, tls: TlsTransport) -> None:
        self._tls = tls

    def pauseProducing(self) -> None:
        self._tls.blocked = True

    def resumeProducing(self) -> None:
        self._tls.blocked = False
        self._tls.send()

    def stopProducing(self) -> None:
        """Do nothing, because connectionLost reports the loss."""


@implementer(ITransport, IConsumer, IPushProducer)
class TlsTransport(Protocol):
    """One end of a TLS connection. Subclasses implement the handshake.

    The application's ``dataReceived`` gets bytes or a read-only memoryview, which it may keep. If
    its ``keeps_received`` is false, short pieces are not copied out of their buffer. Written data
    must not change until the producer is resumed or the connection ends. An IHalfCloseableProtocol
    may keep writing after the peer's close_notify, and must close the connection itself.

    :ivar blocked: whether the byte transport has paused output.
    :ivar received_bytes: all ciphertext received, since a record may take seconds to complete.
    """

    def __init__(self, connection: SSL.Connection, slabs: Slabs, clock: IReactorTime) -> None:
        self.blocked = False
        self.received_bytes = 0
        self._connection = connection
        self._records = records_class()(connection, slabs)
        self._slabs = slabs
        self._clock = clock
        self._below: Any = None  # ITransport and IConsumer
        self._application: IProtocol | None = None
        self._is_kept = True
        self._log_prefix = type(self).__name__
        self._waiting: deque[memoryview] = deque()
        self._waiting_bytes = 0
        self._sending = False
        self._producer: IPushProducer | None = None
        self._producer_paused = False
        self._closing = False
        self._sent_close_notify = False
        self._error: Failure | None = None
        self._watch: IDelayedCall | None = None

    # Hooks for subclasses.

    def shake_hands(self) -> None:
        """Advance the handshake. This is called at the start, and on all input until it is done."""
        raise NotImplementedError

    def lost(self, reason: Failure) -> Failure:
        """Handle the loss of the connection, and return the reason to give the application."""
        raise NotImplementedError

    def serve(self, application: IProtocol) -> None:
        """Become the transport of `application`, once the handshake is done."""
        self._application = application
        self._is_kept = getattr(application, "keeps_received", True)
        self._log_prefix = getattr(application, "logPrefix", self.logPrefix)()
        application.makeConnection(self)

    # Called by the byte transport.

    def connectionMade(self) -> None:
        transport: Any = self.transport
        if isinstance(transport, Connection):
            transport.setTcpNoDelay(True)
            _cap_retransmission_timeout(transport.getHandle())
            transport = Descriptor(transport, self, self._slabs.raw)
        self._below = transport
        self._below.registerProducer(_Outflow(self), True)
        self.shake_hands()

    def logPrefix(self) -> str:
        """Return the cached prefix for Twisted's log. The reactor calls this for every event."""
        return self._log_prefix

    def dataReceived(self, data: Bytes) -> None:
        view = memoryview(data)
        self.received_bytes += len(view)
        while view and self._below is not None and self._error is None:
            self._records.feed(view[:BATCH_BYTES])
            try:
                if self._application is None:
                    self.shake_hands()
                if self._application is not None:
                    self._decrypt()
            finally:
                self._records.fed()
            view = view[BATCH_BYTES:]

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self._below = None
        self._waiting.clear()
        if self._watch is not None and self._watch.active():
            self._watch.cancel()
        if self._error is not None:
            reason = self._error
        elif reason.check(ConnectionDone) and self._application and not self._records.ended:
            # Without close_notify, the data may have been truncated.
            reason = Failure(ConnectionLost("the peer disconnected without closing TLS cleanly"))
        reason = self.lost(reason)
        application, self._application = self._application, None
        producer, self._producer = self._producer, None
        if producer is not None:
            producer.stopProducing()
        if application is not None:
            application.connectionLost(reason)

    # Called by the application.

    @property
    def descriptor(self) -> int:
        """The socket's file descriptor, or 0 if the underlying transport has none or is closed."""
        return max(0, self._below.fileno()) if hasattr(self._below, "fileno") else 0

    @property
    def unsent_bytes(self) -> int:
        return self._waiting_bytes

    @property
    def untaken_bytes(self) -> int:
        """The bytes that the peer has not acknowledged, including those queued below this layer."""
        below = self._below.untaken_bytes() if isinstance(self._below, Descriptor) else 0
        return self._waiting_bytes + below

    def write(self, data: Bytes) -> None:
        self.writeSequence((data,))

    def writeSequence(self, data: Iterable[Bytes]) -> None:
        """Send the pieces in order, batching small ones."""
        if self._closing or self._below is None:
            return
        for piece in data:
            if piece:
                self._waiting.append(memoryview(piece))
                self._waiting_bytes += len(piece)
        self.send()

    def registerProducer(  # type: ignore[override]  # push producers only
        self, producer: IPushProducer, streaming: bool
    ) -> None:
        assert streaming and self._producer is None
        if self._below is None:
            producer.stopProducing()
            return
        self._producer = producer
        self._producer_paused = False
        self._update_producer()

    def unregisterProducer(self) -> None:
        self._producer = None
        self._finish()

    def pauseProducing(self) -> None:
        if self._below is not None and not self._closing:
            self._below.pauseProducing()

    def resumeProducing(self) -> None:
        if self._below is not None and not self._closing:
            self._below.resumeProducing()

    def stopProducing(self) -> None:
        self.loseConnection()

    def loseConnection(self) -> None:
        """Send queued data and close_notify, then close when the peer's close_notify arrives.

        Any further data from the peer is discarded.
        """
        if self._closing or self._below is None:
            return
        self._closing = True
        self._below.resumeProducing()  # to receive the peer's close_notify
        self._start_watch()
        self._finish()

    def abortConnection(self) -> None:
        if self._below is not None:
            self._closing = True
            self._waiting.clear()
            self._below.abortConnection()

    def getHandle(self) -> SSL.Connection:
        return self._connection

    def getPeer(self) -> Any:
        return self._below.getPeer()

    def getHost(self) -> Any:
        return self._below.getHost()

    # Output.

    def send(self) -> None:
        """Encrypt and send queued data until the byte transport pauses."""
        if self._sending:
            return  # a reentrant call; the outer loop continues
        self._sending = True
        try:
            while self._waiting and not self.blocked:
                self._encrypt()
                self.flush()
                self._update_producer()
        finally:
            self._sending = False
        self._update_producer()
        self._finish()

    def flush(self) -> None:
        """Send the ciphertext that OpenSSL has produced."""
        while self._below is not None:
            ciphertext = self._records.take_outgoing()
            if ciphertext:
                self._below.write(ciphertext)
            if len(ciphertext) < SLAB_BYTES:
                return

    def _encrypt(self) -> None:
        budget = SEND_BYTES if self._waiting_bytes > _MAX_SENT_BYTES else self._waiting_bytes
        while self._waiting and budget:
            view = self._waiting[0]
            self._records.encrypt(view[:budget])
            if len(view) > budget:
                self._waiting[0] = view[budget:]
            else:
                self._waiting.popleft()
            taken = min(budget, len(view))
            self._waiting_bytes -= taken
            budget -= taken

    def _update_producer(self) -> None:
        if self._producer is None:
            return
        if not self._producer_paused and self._waiting_bytes >= FULL_BYTES:
            self._producer_paused = True
            self._producer.pauseProducing()
        elif self._producer_paused and self._waiting_bytes < LOW_BYTES:
            self._producer_paused = False
            self._producer.resumeProducing()

    # Input.

    def _decrypt(self) -> None:
        had_ended = self._records.ended
        try:
            for plaintext in self._records.decrypt(is_kept=self._is_kept):
                if self._application is not None and not self._closing:
                    # Links accept any buffer, and keep views of it.
                    self._application.dataReceived(plaintext)  # type: ignore[arg-type]
        except SSL.Error:
            self.fail(Failure())
            return
        if self._records.has_outgoing:  # a response to a key update
            self.flush()
        if not self._records.ended:
            return
        if IHalfCloseableProtocol.providedBy(self._application) and not self._closing:
            if not had_ended:
                self._application.readConnectionLost()
            return
        self.loseConnection()
        self._finish()

    # Shutdown.

    def fail(self, reason: Failure) -> None:
        """Handle a TLS error: send OpenSSL's alert to the peer and close the connection."""
        if self._error is None and self._below is not None:
            self._error = reason
            self._closing = True
            self._waiting.clear()
            if self._watch is None:
                self._start_watch()
            self.flush()
            self._below.loseConnection()

    def _finish(self) -> None:
        """Continue a clean TLS shutdown: send close_notify once all queued data is sent, and close
        the socket once the peer's close_notify has arrived.
        """
        if not self._closing or self._waiting or self._below is None or self._error is not None:
            return
        if self._producer is not None and not self._records.ended:
            return  # the producer may write more
        if not self._sent_close_notify:
            self._sent_close_notify = True
            try:
                self._connection.shutdown()
            except SSL.Error:
                self._below.abortConnection()
                return
            self.flush()
        if self._records.ended:
            self._below.loseConnection()

    def _start_watch(self) -> None:
        self._watch = self._clock.callLater(CLOSE_SECONDS, self._watch_close, self.untaken_bytes)

    def _watch_close(self, left_bytes: int) -> None:
        if self._below is not None and self.untaken_bytes < left_bytes:
            self._start_watch()
        elif self._below is not None:
            self._below.abortConnection()
