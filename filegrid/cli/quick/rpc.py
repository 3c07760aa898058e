"""Questions to the leading head by one blocking socket, for commands that end with the answer.

To import Twisted and the whole client takes several times as long as `filegrid ls` has to, and
protobuf alone half as long. Only Python's own TLS is needed here, and the few bytes of the protocol
that :mod:`filegrid.cli.complete` knows; the rules by which a head is judged are the client's. What
this does not know to handle it leaves to the client, which then asks anew: so nothing is changed
this way, and a question waits no longer than :data:`PATIENCE_SECONDS`.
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

PATIENCE_SECONDS = 1.0
"""A head that leads and has work to do answers within this; the client waits for others."""

CONNECT_SECONDS = 0.25
"""The client dials all heads at once: one whose machine is away holds this up no longer."""

LONG_VALID_SECONDS = 8 * 86400
"""A certificate that ends sooner is the client's to tell of and to renew, as is one in the last
part of its life."""

_LAST_PART = 0.4

_MONTHS = "JanFebMarAprMayJunJulAugSepOctNovDec"

MAX_REPLY_BYTES = 4 * 1024 * 1024
"""As :data:`filegrid.protocol.frames.MAX_CONTROL_BYTES`."""

BLOCK_BYTES = 64 * 1024
MAX_CHUNK_BYTES = 1024**3
"""As :mod:`filegrid.config.client` has them."""

Address: TypeAlias = tuple[str, int]
"""Host and port."""


class Unusual(Exception):
    """The client has to ask."""


class Questions:
    """One after the other, to the head that leads.

    :param config: the client's configuration file.
    :param timeout_seconds: that the client would wait; None for what is configured.
    :raises Unusual: where the client has something to say of it, or of the certificate.
    """

    def __init__(
        self, config: str, timeout_seconds: float | None = None, *, strict: bool = True
    ) -> None:
        try:
            said, tls = settings(config)
            # In ssl's own tests since Python 2.6; nothing else of the standard library reads one.
            own = ssl._ssl._test_decode_cert(tls["certificate"])  # type: ignore[attr-defined]
            grid, holder = f"filegrid://{said['grid']['id']}/", _holder(own)
            if strict and not _is_plain(said):
                _check(config)
            if not holder.startswith(grid) or (strict and not _lasts(own)):
                raise Unusual
            self._hello = framed(hello(holder))
            self._heads_begin = f"{grid}head/"
            self._known_heads = KnownHeads.beside(config, said["grid"]["id"])
            heads = [*said["grid"]["heads"], *self._known_heads.addresses]
            self._heads = list(dict.fromkeys(map(_address, heads)))
            self._context = _context(tls["certificate"], tls["authority"])
            wanted_seconds = timeout_seconds or said.get("client", {}).get("timeout_seconds", 30)
            self._patience_seconds = min(PATIENCE_SECONDS, wanted_seconds / 2)
        except (GridError, OSError, ValueError, LookupError, TypeError, AttributeError) as error:
            raise Unusual from error
        self._link: ssl.SSLSocket | None = None

    def ask(self, request: int, wanted: bytes, answer: int) -> bytes:
        """What the leader answers.

        :param request: the field of a call that asks, with `wanted` as its content.
        :param answer: the field of a reply that answers.
        :raises GridError: what the leader has against the request.
        :raises Unusual: where no head gave an answer for good.
        """
        deadline_at = time.monotonic() + self._patience_seconds
        question = framed(call(request, wanted, self._patience_seconds))
        for _ in range(2 * len(self._heads)):
            fault, leader = b"", None
            try:
                reply = self._exchange(question, deadline_at)
                found: bytes | None = first(reply, answer)
                if found is not None:
                    return found
                fault = first(reply, FAULT) or b""
                if said := first(fault, LEADER):
                    leader = _address(said.decode())
            except (OSError, ValueError, LookupError):
                pass  # the client finds out what it was
            if fault and not leader:
                _judge(fault)
            self.close()
            if time.monotonic() > deadline_at:
                break
            self._ask_next(leader)
        raise Unusual

    def close(self) -> None:
        if self._link is not None:
            self._link.close()
            self._link = None

    def _ask_next(self, leader: Address | None) -> None:
        """The leader, where the last one knew it, or another head."""
        last, *others = self._heads
        if leader:  # it may have come to the grid since
            others = [leader, *(one for one in others if one != leader)]
        self._heads = [*others, last]

    def _exchange(self, question: bytes, deadline_at: float) -> bytes:
        """:raises OSError, ValueError: where there is no reply."""
        if self._link is None:
            self._link = self._connect(self._heads[0], deadline_at)
            question = self._hello + question
        self._link.settimeout(_left(deadline_at))
        self._link.sendall(question)
        while True:  # its own hello comes first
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
        """Store the addresses of a ``CurrentHeads`` message, if a file can be written."""
        addresses = [value for number, value in fields(heads) if number == 1]
        with suppress(OSError):
            self._known_heads.update(one.decode() for one in addresses if isinstance(one, bytes))

    def _connect(self, head: Address, deadline_at: float) -> ssl.SSLSocket:
        plain = _dial(head, deadline_at)
        plain.settimeout(_left(deadline_at))
        link = self._context.wrap_socket(plain)
        if not _holder(link.getpeercert() or {}).startswith(self._heads_begin):
            link.close()
            raise Unusual
        return link


def _is_plain(config: dict[str, Any]) -> bool:
    """Whether it says no more than `filegrid up` and `filegrid join` write."""
    chunk_bytes = config["grid"].get("chunk_bytes", BLOCK_BYTES)
    return (
        config.keys() == {"grid", "tls"}
        and config["grid"].keys() <= {"id", "heads", "chunk_bytes"}
        and config["tls"].keys() == {"certificate", "authority"}
        and 0 < chunk_bytes <= MAX_CHUNK_BYTES
        and chunk_bytes % BLOCK_BYTES == 0
    )


def _check(config: str) -> None:
    """With all rules, which take as long to load as protobuf, on which they rest.

    :raises GridError: of which the client tells.
    """
    from pathlib import Path

    from filegrid.config.client import load_client

    load_client(Path(config))


def _lasts(certificate: dict[str, Any]) -> bool:
    first_at, last_at = (_seconds_of(certificate[key]) for key in ("notBefore", "notAfter"))
    least_seconds = max(LONG_VALID_SECONDS, _LAST_PART * (last_at - first_at))
    return first_at <= time.time() <= last_at - least_seconds


def _seconds_of(text: str) -> float:
    """Of ``Jan  5 09:34:43 2018 GMT``, as :func:`ssl.cert_time_to_seconds`, which loads Python's
    parser of dates for it."""
    month, day, clock, year, _ = text.split()
    number = _MONTHS.index(month) // 3 + 1
    hour, minute, second = (int(part) for part in clock.split(":"))
    at = datetime(int(year), number, int(day), hour, minute, second, tzinfo=timezone.utc)
    return at.timestamp()


def _address(text: str) -> Address:
    """:raises ValueError: where it is none."""
    host, _, port = text.rpartition(":")
    if not host or int(port) > 65535:
        raise ValueError
    return host.strip("[]"), int(port)


def _judge(fault: bytes) -> None:
    """:raises GridError: where nobody but the caller can mend it."""
    from filegrid.protocol.wire.values_pb2 import Fault

    error = from_fault(Fault.FromString(fault))
    if error.blame is Blame.CALLER:
        raise error


def _receive(link: ssl.SSLSocket, length: int, deadline_at: float) -> bytes:
    """:raises OSError: where not all of it comes, or not in time."""
    data = bytearray()
    while len(data) < length:
        link.settimeout(_left(deadline_at))
        piece = link.recv(length - len(data))
        if not piece:
            raise ConnectionError
        data += piece
    return bytes(data)


def _left(deadline_at: float) -> float:
    """:raises TimeoutError: where nothing is left."""
    left_seconds = deadline_at - time.monotonic()
    if left_seconds <= 0:
        raise TimeoutError
    return left_seconds


def _dial(head: Address, deadline_at: float) -> socket:
    """Beside this thread: the system may look for a host for half a minute, and hears no Ctrl-C.

    :raises TimeoutError: where it cannot be reached, or not in time.
    """
    made: list[socket] = []
    host, port = head
    name: Any = host.encode() if host.isascii() else host  # text would load IDNA

    def dial() -> None:
        with suppress(OSError, ValueError):
            made.append(create_connection((name, port), CONNECT_SECONDS))

    dialling = Thread(target=dial, daemon=True)
    dialling.start()
    dialling.join(_left(deadline_at))
    if not made:
        raise TimeoutError
    return made[0]


def _context(certificate: str, authority: str) -> ssl.SSLContext:
    """As :func:`filegrid.net.pki.credentials.make_context` makes it."""
    with open(authority, encoding="ascii", errors="ignore") as file:
        trusted = file.read()  # around it may stand anything
    if trusted.count(ssl.PEM_HEADER) != 1:
        raise ValueError("the client takes the first certificate alone")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False  # who it is stands in a URI
    context.load_verify_locations(cadata=trusted)
    context.load_cert_chain(certificate, password="")  # nobody is asked for one
    return context


def _holder(certificate: Mapping[str, Any]) -> str:
    """The one address in it.

    :raises ValueError: where there is none, or more than one.
    """
    (uri,) = [name for kind, name in certificate.get("subjectAltName", ()) if kind == "URI"]
    return str(uri)
