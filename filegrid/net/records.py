"""TLS records: ciphertext in, plaintext out, and back, in as few copies and calls as can be.

OpenSSL works on memory here, whole batches at a time: one large read of the socket is decrypted
in a tight loop into one buffer, and a large piece is encrypted by one call into another. The
public methods of pyOpenSSL would copy every record of 16 KiB twice more and make an object of it,
which costs as much as the cipher; so the two inner loops call the functions beneath them.
"""

from __future__ import annotations

import ctypes
from collections import deque
from collections.abc import Iterator
from typing import Any

from cryptography.hazmat.bindings._rust import _openssl
from OpenSSL import SSL

from filegrid.runtime import Bytes

_ffi, _lib = SSL._ffi, SSL._lib  # type: ignore[attr-defined]  # what pyOpenSSL itself calls

_read = ctypes.PYFUNCTYPE(ctypes.c_int, ctypes.c_void_p, ctypes.c_void_p, ctypes.c_int)(
    int(_ffi.cast("uintptr_t", _ffi.addressof(_openssl.lib, "SSL_read")))
)
"""SSL_read, keeping Python's lock: it takes microseconds, and whoever gives the lock away for each
record of 16 KiB waits for it, where other threads work, longer than for the record."""

BATCH_BYTES = 512 * 1024
"""Read from a socket at once, and decrypted at once: less, and what Python does for each batch
costs more than the bytes; more, and they fall out of the processor's cache. 128 and 256 KiB, which
fit in the second-level cache, were no quicker."""

SLAB_BYTES = BATCH_BYTES + 32 * 1024
"""Holds a batch with what TLS adds to it, or takes from it."""

SEND_BYTES = 256 * 1024
"""Encrypted at once; more only waits for the socket."""

COPIED_BYTES = 8 * 1024
"""Less than this OpenSSL gets as a copy: to lend it the buffer takes eight calls instead of one."""

VIEW_BYTES = SLAB_BYTES // 2
"""Less than this is copied out, so that what is kept takes at most twice its size."""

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


def _no_memory() -> MemoryError:
    _lib.ERR_clear_error()  # the queue is the whole thread's: the next connection would fail for it
    return MemoryError("OpenSSL has no memory")


class Records:
    """OpenSSL's part of one connection.

    :param connection: made without a socket, its side set.
    :ivar ended: whether the peer has said that nothing more comes (close_notify).
    """

    def __init__(self, connection: SSL.Connection, slabs: Slabs) -> None:
        self.connection = connection
        self.ended = False
        self._ssl = connection._ssl
        self._outgoing = connection._from_ssl
        self._incoming = connection._into_ssl
        self._slabs = slabs
        self._fed: Any = None  # what OpenSSL reads now

    @property
    def resumed(self) -> bool:
        """Whether this connection goes on with the session of an earlier one."""
        return bool(_lib.SSL_session_reused(self._ssl))

    @property
    def verdict(self) -> int:
        """What is wrong with the peer's certificate (X509_V_ERR_...); 0 where nothing is.

        Read here, and not in a callback, since those need memory that is writable and executable at
        once, which systemd and SELinux may forbid.
        """
        return int(_lib.SSL_get_verify_result(self._ssl))

    def feed(self, ciphertext: Bytes) -> None:
        """Let the handshake or :meth:`decrypt` use up what came from the peer.

        OpenSSL may read it where it lies, until :meth:`fed`, which has to follow.

        :raises MemoryError: where OpenSSL has none; the connection is of no use then.
        """
        length = len(ciphertext)
        if length < COPIED_BYTES:
            if _lib.BIO_write(self._incoming, _ffi.from_buffer(ciphertext), length) != length:
                raise _no_memory()
            return
        self._fed = _ffi.from_buffer(ciphertext)
        self._read_from(_lib.BIO_new_mem_buf(self._fed, length))

    def fed(self) -> None:
        """The ciphertext is used up; its buffer is its owner's again."""
        if self._fed is None:
            return
        self._read_from(_lib.BIO_new(_lib.BIO_s_mem()))
        fed, self._fed = self._fed, None
        _ffi.release(fed)

    def decrypt(self, *, is_kept: bool = True) -> Iterator[Bytes]:
        """Plaintext of all that was fed, in pieces of up to a slab.

        :param is_kept: whether a piece may be held once the next is asked for.
        :raises OpenSSL.SSL.Error: after the last good byte, where the peer breaks TLS.
        """
        ssl = int(_ffi.cast("uintptr_t", self._ssl))
        error: SSL.Error | None = None
        full = True
        while full and error is None:
            slab = self._slabs.take()
            filled = 0
            with _ffi.from_buffer(slab) as data:
                target = int(_ffi.cast("uintptr_t", data))
                while (count := _read(ssl, target + filled, SLAB_BYTES - filled)) > 0:
                    filled += count
                    if filled == SLAB_BYTES:
                        break
            full = count > 0
            if not full:  # ask why at once: OpenSSL's error queue is the whole thread's
                error = self._reason(count)
            if filled >= (VIEW_BYTES if is_kept else COPIED_BYTES):
                yield memoryview(slab)[:filled].toreadonly()
            elif filled:
                yield bytes(memoryview(slab)[:filled])
        if error is not None:
            raise error

    def encrypt(self, plaintext: memoryview) -> None:
        """Add to the outgoing ciphertext; after the handshake, and not empty."""
        with _ffi.from_buffer(plaintext) as data:
            written = 0
            while written < len(plaintext):
                count = _lib.SSL_write(self._ssl, data + written, len(plaintext) - written)
                if count <= 0:
                    self.connection._raise_ssl_error(self._ssl, count)
                written += count

    @property
    def has_outgoing(self) -> bool:
        """Whether there is ciphertext for the peer."""
        return int(_lib.BIO_get_mem_data(self._outgoing, _ffi.NULL)) > 0

    def take_outgoing(self) -> memoryview:
        """Ciphertext for the peer; call it again until it is empty."""
        slab = self._slabs.take()
        with _ffi.from_buffer(slab) as target:
            count = _lib.BIO_read(self._outgoing, target, SLAB_BYTES)
        return memoryview(slab)[: max(0, count)]

    def _read_from(self, incoming: Any) -> None:
        if incoming == _ffi.NULL:
            raise _no_memory()
        _lib.BIO_set_mem_eof_return(incoming, -1)  # at its end there is more to come
        _lib.SSL_set_bio(self._ssl, incoming, self._outgoing)  # which frees the one before
        self._incoming = incoming

    def _reason(self, count: int) -> SSL.Error | None:
        """Why there is no more plaintext; None where there may be some later."""
        if _lib.SSL_get_error(self._ssl, count) == _lib.SSL_ERROR_WANT_READ:
            return None  # as nearly always: an exception would cost more than the record
        try:
            self.connection._raise_ssl_error(self._ssl, count)
        except SSL.ZeroReturnError:
            self.ended = True
        except SSL.Error as error:
            return error
        return None
