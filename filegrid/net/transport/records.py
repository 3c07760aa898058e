"""Encrypt and decrypt TLS records in memory, in batches.

The class :class:`Records` uses only the public API of pyOpenSSL. It is the fallback for its faster
subclass in :mod:`filegrid.net.transport.native_records`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

from OpenSSL import SSL

from filegrid.runtime import Bytes

BATCH_BYTES = 512 * 1024
"""The amount read from a socket and decrypted at once. With less, Python's overhead per batch
dominates; with more, the data leaves the CPU cache. 128 and 256 KiB, which fit in the L2 cache,
were no faster.
"""

SLAB_BYTES = BATCH_BYTES + 32 * 1024
"""The size of a buffer: one batch plus TLS overhead."""

SEND_BYTES = 256 * 1024
"""The amount encrypted at once. More would only wait for the socket."""

_RECORD_BYTES = 16 * 1024
"""The maximum plaintext size of a TLS record."""

MAX_SPARE_SLABS = 32
"""The number of buffers kept for reuse. Further buffers are allocated and then dropped."""


class Slabs:
    """A pool of buffers, each of which is reused once no view of it remains.

    Live views are detected by resizing the bytearray, which fails while one exists.
    """

    def __init__(self) -> None:
        self._slabs: deque[bytearray] = deque()
        self.raw = bytearray(BATCH_BYTES)  # filled by each socket read, and consumed at once

    def take(self) -> bytearray:
        """Return an unused buffer. It stays reserved only while the caller holds a view of it."""
        slabs = self._slabs
        if slabs and _is_free(slabs[-1]):
            return slabs[-1]  # most recently used, so still in the CPU cache
        if slabs and _is_free(slabs[0]):
            slabs.rotate(-1)
            return slabs[-1]
        slab = bytearray(SLAB_BYTES)
        slabs.append(slab)
        if len(slabs) > MAX_SPARE_SLABS:
            slabs.popleft()
        return slab


def _is_free(slab: bytearray) -> bool:
    try:
        slab.append(slab.pop())
    except BufferError:
        return False
    return True


class Records:
    """The TLS record layer of one connection.

    :param connection: a connection without a socket, already set to client or server mode.
    :ivar ended: whether the peer has sent close_notify.
    """

    def __init__(self, connection: SSL.Connection, slabs: Slabs) -> None:
        self.connection = connection
        self.ended = False
        self._slabs = slabs

    @property
    def resumed(self) -> bool:
        """Whether the connection may have resumed a session, which skips certificate checks."""
        return True  # the public API cannot rule it out

    @property
    def verdict(self) -> int:
        """The error in the peer's certificate (X509_V_ERR_...); 0 if none is known."""
        return 0

    def feed(self, ciphertext: Bytes) -> None:
        """Supply bytes from the peer to the handshake or to :meth:`decrypt`.

        The buffer must not change until :meth:`fed`, which has to follow.

        :raises MemoryError: if OpenSSL is out of memory; the connection is unusable then.
        """
        try:
            self.connection.bio_write(ciphertext)
        except SSL.Error as error:
            raise MemoryError("OpenSSL is out of memory") from error

    def fed(self) -> None:
        """Release the ciphertext buffer that was passed to :meth:`feed`, so that the caller may
        reuse it.
        """

    def decrypt(self, *, is_kept: bool = True) -> Iterator[Bytes]:
        """Yield the plaintext of the bytes passed to :meth:`feed`, in pieces of up to
        ``SLAB_BYTES``.

        :param is_kept: whether the caller may hold a piece after it has asked for the next.
        :raises OpenSSL.SSL.Error: after the last good byte, if the peer violates TLS.
        """
        pieces = []
        error = None
        try:
            while True:
                pieces.append(self.connection.recv(_RECORD_BYTES))
        except SSL.WantReadError:
            pass
        except SSL.ZeroReturnError:
            self.ended = True
        except SSL.Error as violation:
            error = violation
        if pieces:
            yield b"".join(pieces)
        if error is not None:
            raise error

    def encrypt(self, plaintext: memoryview) -> None:
        """Encrypt non-empty `plaintext` into the outgoing ciphertext. The handshake must be
        done.
        """
        self.connection.sendall(plaintext)

    @property
    def has_outgoing(self) -> bool:
        """Whether there may be ciphertext for the peer."""
        return True  # the public API cannot check without taking it

    def take_outgoing(self) -> memoryview:
        """Return up to ``SLAB_BYTES`` of ciphertext for the peer. Call this again until the result
        is empty.
        """
        try:
            return memoryview(self.connection.bio_read(SLAB_BYTES))
        except SSL.WantReadError:
            return memoryview(b"")
