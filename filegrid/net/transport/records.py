"""TLS records in memory: ciphertext in, plaintext out, and back, a batch at a time.

:class:`Records` uses only the public API of pyOpenSSL. It is the fallback for its faster subclass
in :mod:`filegrid.net.transport.native_records`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

from OpenSSL import SSL

from filegrid.runtime import Bytes

BATCH_BYTES = 512 * 1024
"""Read from a socket at once, and decrypted at once: less, and what Python does for each batch
costs more than the bytes; more, and they fall out of the processor's cache. 128 and 256 KiB, which
fit in the second-level cache, were no quicker."""

SLAB_BYTES = BATCH_BYTES + 32 * 1024
"""Holds a batch with what TLS adds to it, or takes from it."""

SEND_BYTES = 256 * 1024
"""Encrypted at once; more only waits for the socket."""

_RECORD_BYTES = 16 * 1024
"""The most plaintext that a TLS record holds."""

MAX_SPARE_SLABS = 32
"""Kept to be used again; what is taken above that number is made and dropped."""


class Slabs:
    """Buffers that are used again once nobody holds a view of them.

    A bytearray refuses to change its length while a view of it is alive, and that tells.
    """

    def __init__(self) -> None:
        self._slabs: deque[bytearray] = deque()
        self.raw = bytearray(BATCH_BYTES)  # what one read of a socket fills, and is used up at once

    def take(self) -> bytearray:
        """A slab of which nobody has a view; whoever takes no view leaves it to the next."""
        slabs = self._slabs
        if slabs and _is_free(slabs[-1]):
            return slabs[-1]  # used last, and still in the processor's cache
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
    """OpenSSL's part of one connection.

    :param connection: made without a socket, its side set.
    :ivar ended: whether the peer has said that nothing more comes (close_notify).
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
            raise MemoryError("OpenSSL has no memory") from error

    def fed(self) -> None:
        """Release the buffer that was passed to :meth:`feed`."""

    def decrypt(self, *, is_kept: bool = True) -> Iterator[Bytes]:
        """Yield the plaintext of all fed bytes, in pieces of up to a slab.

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
        """Add to the outgoing ciphertext; after the handshake, and not empty."""
        self.connection.sendall(plaintext)

    @property
    def has_outgoing(self) -> bool:
        """Whether there may be ciphertext for the peer."""
        return True  # the public API cannot check without taking it

    def take_outgoing(self) -> memoryview:
        """Return up to a slab of ciphertext for the peer; call it again until it is empty."""
        try:
            return memoryview(self.connection.bio_read(SLAB_BYTES))
        except SSL.WantReadError:
            return memoryview(b"")
