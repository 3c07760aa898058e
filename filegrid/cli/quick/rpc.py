"""Send read-only requests to the leader over one blocking socket.

Heads are authenticated by the same rules as in the full client. Any case that this module cannot
handle raises :class:`NeedsFullClient`, and the caller repeats the request with the full client.
Requests must therefore be idempotent.
"""

from __future__ import annotations

import ssl
import time
from collections.abc import Mapping
from contextlib import suppress
from datetime import datetime, timezone
from socket import create_connection, socket
from threading import Thread
from typing import Any, TypeAlias

from filegrid.cli.quick.config import settings
from filegrid.cli.quick.wire import (
    CALL,
    CURRENT_HEADS,
    FAULT,
    LEADER,
    REPLY,
    call,
    fields,
    first,
    framed,
    hello,
)
from filegrid.config.known_heads import KnownHeads
from filegrid.errors import Blame, GridError, from_fault

TIMEOUT_SECONDS = 1.0
"""The timeout of one request. Even a busy leader answers sooner. After it, the request is repeated
with the full client.
"""

CONNECT_SECONDS = 0.25
"""The timeout for connecting to one head, so that an unreachable head leaves time for the
others.
"""

LONG_VALID_SECONDS = 8 * 86400
"""The minimum remaining validity of a certificate that the quick client uses. A certificate that
expires sooner, or is in the last 40% of its life, is left to the full client, which warns about it
and renews it.
"""

_LAST_PART = 0.4

_MONTHS = "JanFebMarAprMayJunJulAugSepOctNovDec"

MAX_REPLY_BYTES = 4 * 1024 * 1024
"""A copy of :data:`filegrid.protocol.frames.MAX_CONTROL_BYTES`."""

BLOCK_BYTES = 64 * 1024
MAX_CHUNK_BYTES = 1024**3
"""Copies of the chunk size limits in :mod:`filegrid.config.client`."""

Address: TypeAlias = tuple[str, int]
"""Host and port."""


class NeedsFullClient(Exception):
    """The quick client cannot handle this case; the caller must use the full client."""


class LeaderConnection:
    """A connection to the leading head that carries one request at a time.

    :param config: the client's configuration file.
    :param timeout_seconds: the full client's timeout; None uses the configured one.
    :param strict: also refuse an invalid configuration or a certificate that expires soon, so that
        the full client reports them.
    :raises NeedsFullClient: if the configuration or the certificate cannot be used.
    """

    def __init__(
        self, config: str, timeout_seconds: float | None = None, *, strict: bool = True
    ) -> None:
        try:
            parsed, tls = settings(config)
            # A private function, stable since Python 2.6: nothing public parses a certificate.
            own = ssl._ssl._test_decode_cert(tls["certificate"])  # type: ignore[attr-defined]
            grid, holder = f"filegrid://{parsed['grid']['id']}/", _holder(own)
            if strict and not _has_only_standard_keys(parsed):
                _check(config)
            if not holder.startswith(grid) or (strict and not _is_far_from_expiry(own)):
                raise NeedsFullClient
            self._hello = framed(hello(holder))
            self._heads_begin = f"{grid}head/"
            self._known_heads = KnownHeads.beside(config, parsed["grid"]["id"])
            heads = [*parsed["grid"]["heads"], *self._known_heads.addresses]
            self._heads = list(dict.fromkeys(map(_address, heads)))
            self._context = _context(tls["certificate"], tls["authority"])
            wanted_seconds = timeout_seconds or parsed.get("client", {}).get("timeout_seconds", 30)
            self._timeout_seconds = min(TIMEOUT_SECONDS, wanted_seconds / 2)
        except (GridError, OSError, ValueError, LookupError, TypeError, AttributeError) as error:
            raise NeedsFullClient from error
        self._link: ssl.SSLSocket | None = None

    def ask(self, request: int, wanted: bytes, answer: int) -> bytes:
        """Send a request to the leader and return the encoded reply.

        :param request: the protobuf field number that selects the request type, such as stat or
            list.
        :param wanted: the encoded request message.
        :param answer: the protobuf field number of the expected result in the reply.
        :raises GridError: if the leader rejects the request.
        :raises NeedsFullClient: if no head gives a final answer in time.
        """
        deadline_at = time.monotonic() + self._timeout_seconds
        frame_out = framed(call(request, wanted, self._timeout_seconds))
        for _ in range(2 * len(self._heads)):
            fault, leader = b"", None
            try:
                reply = self._exchange(frame_out, deadline_at)
                found: bytes | None = first(reply, answer)
                if found is not None:
                    return found
                fault = first(reply, FAULT) or b""
                if parsed := first(fault, LEADER):
                    leader = _address(parsed.decode())
            except (OSError, ValueError, LookupError):
                pass  # the full client diagnoses the failure
            if fault and not leader:
                _raise_caller_error(fault)
            self.close()
            if time.monotonic() > deadline_at:
                break
            self._choose_next_head(leader)
        raise NeedsFullClient

    def close(self) -> None:
        if self._link is not None:
            self._link.close()
            self._link = None

    def _choose_next_head(self, leader: Address | None) -> None:
        """Choose the next head to try: the leader if the last head named it, otherwise another
        one.
        """
        last, *others = self._heads
        if leader:  # it may be newer than the configuration
            others = [leader, *(one for one in others if one != leader)]
        self._heads = [*others, last]

    def _exchange(self, frame_out: bytes, deadline_at: float) -> bytes:
        """Send one frame to the current head and return its reply.

        :raises OSError, ValueError: if no valid reply arrives.
        """
        if self._link is None:
            self._link = self._connect(self._heads[0], deadline_at)
            frame_out = self._hello + frame_out
        self._link.settimeout(_seconds_left(deadline_at))
        self._link.sendall(frame_out)
        while True:  # the head's HELLO comes first
            length = int.from_bytes(_receive(self._link, 4, deadline_at), "big")
            if length > MAX_REPLY_BYTES:
                raise ValueError
            frame = _receive(self._link, length, deadline_at)
            reply: bytes | None = first(frame, REPLY)
            if reply is not None:
                return reply
            if heads := first(first(frame, CALL) or b"", CURRENT_HEADS):
                self._remember(heads)

    def _remember(self, heads: bytes) -> None:
        """Save the head addresses in a ``CurrentHeads`` message for later runs, ignoring write
        errors.
        """
        addresses = [value for number, value in fields(heads) if number == 1]
        with suppress(OSError):
            self._known_heads.update(one.decode() for one in addresses if isinstance(one, bytes))

    def _connect(self, head: Address, deadline_at: float) -> ssl.SSLSocket:
        plain = _dial(head, deadline_at)
        plain.settimeout(_seconds_left(deadline_at))
        link = self._context.wrap_socket(plain)
        if not _holder(link.getpeercert() or {}).startswith(self._heads_begin):
            link.close()
            raise NeedsFullClient
        return link


def _has_only_standard_keys(config: dict[str, Any]) -> bool:
    """Return whether the client configuration has only the settings that `filegrid up` and
    `filegrid join` write, so that the slow schema validation can be skipped.
    """
    chunk_bytes = config["grid"].get("chunk_bytes", BLOCK_BYTES)
    return (
        config.keys() == {"grid", "tls"}
        and config["grid"].keys() <= {"id", "heads", "chunk_bytes"}
        and config["tls"].keys() == {"certificate", "authority"}
        and 0 < chunk_bytes <= MAX_CHUNK_BYTES
        and chunk_bytes % BLOCK_BYTES == 0
    )


def _check(config: str) -> None:
    """Validate the configuration with the full schema, which is slow to import.

    :raises GridError: if the configuration is invalid.
    """
    from pathlib import Path

    from filegrid.config.client import load_client

    load_client(Path(config))


def _is_far_from_expiry(certificate: dict[str, Any]) -> bool:
    first_at, last_at = (_seconds_of(certificate[key]) for key in ("notBefore", "notAfter"))
    min_seconds = max(LONG_VALID_SECONDS, _LAST_PART * (last_at - first_at))
    return first_at <= time.time() <= last_at - min_seconds


def _seconds_of(text: str) -> float:
    """Convert a time such as ``Jan  5 09:34:43 2018 GMT`` to Unix time.
    :func:`ssl.cert_time_to_seconds` does the same, but imports Python's slow date parser.
    """
    month, day, clock, year, _ = text.split()
    number = _MONTHS.index(month) // 3 + 1
    hour, minute, second = (int(part) for part in clock.split(":"))
    at = datetime(int(year), number, int(day), hour, minute, second, tzinfo=timezone.utc)
    return at.timestamp()


def _address(text: str) -> Address:
    """Parse ``HOST:PORT``, raising ValueError if it is malformed."""
    host, _, port = text.rpartition(":")
    if not host or int(port) > 65535:
        raise ValueError
    return host.strip("[]"), int(port)


def _raise_caller_error(fault: bytes) -> None:
    """Raise the error encoded in `fault` if the request itself caused it, because a retry cannot
    succeed then.
    """
    from filegrid.protocol.wire.values_pb2 import Fault

    error = from_fault(Fault.FromString(fault))
    if error.blame is Blame.CALLER:
        raise error


def _receive(link: ssl.SSLSocket, length: int, deadline_at: float) -> bytes:
    """Read exactly `length` bytes, raising OSError if the connection ends or the deadline
    passes.
    """
    data = bytearray()
    while len(data) < length:
        link.settimeout(_seconds_left(deadline_at))
        piece = link.recv(length - len(data))
        if not piece:
            raise ConnectionError
        data += piece
    return bytes(data)


def _seconds_left(deadline_at: float) -> float:
    """Return the seconds until the deadline, raising TimeoutError if it has passed."""
    left_seconds = deadline_at - time.monotonic()
    if left_seconds <= 0:
        raise TimeoutError
    return left_seconds


def _dial(head: Address, deadline_at: float) -> socket:
    """Connect to a head in another thread, because a DNS lookup can block Ctrl-C for 30 seconds.

    :raises TimeoutError: if the head cannot be reached in time.
    """
    made: list[socket] = []
    host, port = head
    name: Any = host.encode() if host.isascii() else host  # a str would import the IDNA codec

    def dial() -> None:
        with suppress(OSError, ValueError):
            made.append(create_connection((name, port), CONNECT_SECONDS))

    dialling = Thread(target=dial, daemon=True)
    dialling.start()
    dialling.join(_seconds_left(deadline_at))
    if not made:
        raise TimeoutError
    return made[0]


def _context(certificate: str, authority: str) -> ssl.SSLContext:
    """Build a TLS context equivalent to the one that the full client uses."""
    with open(authority, encoding="ascii", errors="ignore") as file:
        trusted = file.read()  # text around the PEM block may be in any encoding
    if trusted.count(ssl.PEM_HEADER) != 1:
        raise ValueError("the authority file must contain exactly one certificate")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False  # the peer's identity is a URI, checked after the handshake
    context.load_verify_locations(cadata=trusted)
    context.load_cert_chain(certificate, password="")  # never prompt for a password
    return context


def _holder(certificate: Mapping[str, Any]) -> str:
    """Return the identity URI of a certificate.

    :raises ValueError: unless the certificate has exactly one URI.
    """
    (uri,) = [name for kind, name in certificate.get("subjectAltName", ()) if kind == "URI"]
    return str(uri)
