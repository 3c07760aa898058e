"""Process TLS records with the OpenSSL functions beneath pyOpenSSL, to minimize copying.

One large socket read is decrypted into one buffer in a tight loop, and a large piece is encrypted
with one call. pyOpenSSL's public methods make two extra copies and an object for every 16 KiB
record, which costs as much as the cipher.

This is the only module that uses private names of pyOpenSSL and cryptography. Any of their releases
may break it, so import it only through :func:`filegrid.net.transport.socket_tls.records_class`.
"""

from __future__ import annotations

import ctypes
from collections.abc import Iterator
from contextlib import suppress
from typing import Any

from cryptography.hazmat.bindings._rust import _openssl
from OpenSSL import SSL

from filegrid.net.transport.records import SLAB_BYTES, Records, Slabs
from filegrid.runtime import Bytes

_ffi, _lib = SSL._ffi, SSL._lib  # type: ignore[attr-defined]  # pyOpenSSL's own bindings

_read = ctypes.PYFUNCTYPE(ctypes.c_int, ctypes.c_void_p, ctypes.c_void_p, ctypes.c_int)(
    int(_ffi.cast("uintptr_t", _ffi.addressof(_openssl.lib, "SSL_read")))
)
"""SSL_read, called without releasing the GIL. A 16 KiB record takes microseconds, and reacquiring
the GIL from busy threads would take longer.
"""

COPIED_BYTES = 8 * 1024
"""Smaller inputs are copied into OpenSSL, because sharing the buffer takes eight calls, not one."""

VIEW_BYTES = SLAB_BYTES // 2
"""Decrypted data shorter than this is copied out of its pooled buffer, so that retained data pins
at most twice its size.
"""


def _no_memory() -> MemoryError:
    _lib.ERR_clear_error()  # the queue is per thread, and would fail the next connection
    return MemoryError("OpenSSL is out of memory")


class NativeRecords(Records):
    """The fast implementation of :class:`Records`."""

    def __init__(self, connection: SSL.Connection, slabs: Slabs) -> None:
        super().__init__(connection, slabs)
        self._ssl = connection._ssl
        self._outgoing = connection._from_ssl
        self._incoming = connection._into_ssl
        self._fed: Any = None  # the buffer that OpenSSL is reading

    @property
    def resumed(self) -> bool:
        return bool(_lib.SSL_session_reused(self._ssl))

    @property
    def verdict(self) -> int:
        # Not a verify callback: callbacks need memory that is both writable and executable, which
        # systemd and SELinux may forbid.
        return int(_lib.SSL_get_verify_result(self._ssl))

    def feed(self, ciphertext: Bytes) -> None:
        length = len(ciphertext)
        if length < COPIED_BYTES:
            if _lib.BIO_write(self._incoming, _ffi.from_buffer(ciphertext), length) != length:
                raise _no_memory()
            return
        self._fed = _ffi.from_buffer(ciphertext)
        self._read_from(_lib.BIO_new_mem_buf(self._fed, length))

    def fed(self) -> None:
        if self._fed is None:
            return
        self._read_from(_lib.BIO_new(_lib.BIO_s_mem()))
        fed, self._fed = self._fed, None
        _ffi.release(fed)

    def decrypt(self, *, is_kept: bool = True) -> Iterator[Bytes]:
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
            if not full:  # check at once, since OpenSSL's error queue is per thread
                error = self._reason(count)
            if filled >= (VIEW_BYTES if is_kept else COPIED_BYTES):
                yield memoryview(slab)[:filled].toreadonly()
            elif filled:
                yield bytes(memoryview(slab)[:filled])
        if error is not None:
            raise error

    def encrypt(self, plaintext: memoryview) -> None:
        with _ffi.from_buffer(plaintext) as data:
            written = 0
            while written < len(plaintext):
                count = _lib.SSL_write(self._ssl, data + written, len(plaintext) - written)
                if count <= 0:
                    self.connection._raise_ssl_error(self._ssl, count)
                written += count

    @property
    def has_outgoing(self) -> bool:
        return int(_lib.BIO_get_mem_data(self._outgoing, _ffi.NULL)) > 0

    def take_outgoing(self) -> memoryview:
        slab = self._slabs.take()
        with _ffi.from_buffer(slab) as target:
            count = _lib.BIO_read(self._outgoing, target, SLAB_BYTES)
        return memoryview(slab)[: max(0, count)]

    def _read_from(self, incoming: Any) -> None:
        if incoming == _ffi.NULL:
            raise _no_memory()
        _lib.BIO_set_mem_eof_return(incoming, -1)  # the end of the buffer means "retry", not EOF
        _lib.SSL_set_bio(self._ssl, incoming, self._outgoing)  # frees the previous BIO
        self._incoming = incoming

    def _reason(self, count: int) -> SSL.Error | None:
        """Return the TLS error for which SSL_read returned `count`, or None if it only needs more
        input or the peer closed cleanly.
        """
        if _lib.SSL_get_error(self._ssl, count) == _lib.SSL_ERROR_WANT_READ:
            return None  # the common case; an exception would cost more than the record
        try:
            self.connection._raise_ssl_error(self._ssl, count)
        except SSL.ZeroReturnError:
            self.ended = True
        except SSL.Error as error:
            return error
        return None


def self_test() -> None:
    """Check that the private APIs of pyOpenSSL and cryptography still work, by using each one on a
    connection that receives garbage.

    :raises Exception: of any type, if the installed libraries no longer fit this module.
    """
    connection = SSL.Connection(SSL.Context(SSL.TLS_METHOD))
    connection.set_accept_state()
    records = NativeRecords(connection, Slabs())
    records.feed(b"\xff")
    records.feed(b"\xff" * COPIED_BYTES)
    try:
        list(records.decrypt())
    except SSL.Error:
        records.fed()
    else:
        raise AssertionError("OpenSSL did not read the ciphertext")
    with suppress(SSL.Error):
        records.encrypt(memoryview(b"x"))
    assert records.has_outgoing == bool(records.take_outgoing())
    assert not (records.resumed or records.verdict)
    _lib.ERR_clear_error()
