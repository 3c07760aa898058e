"""Renew this process's certificate automatically, well before it expires.

If the grid's certificate authority has delegated signing to the heads, the leader signs a new
certificate for the same holder. The private key is generated locally. The file is replaced
atomically, and :class:`Credentials` reloads it.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Coroutine, Iterable, Sequence
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from filegrid.errors import GridError, NotLeader, NotPermitted, Unavailable
from filegrid.model import Address, Role
from filegrid.net.known_heads import remembered_heads
from filegrid.net.pki.authority import Certificate
from filegrid.net.pki.certificates import SKEW, key_to_pem, to_pem, to_point
from filegrid.net.pki.credentials import Credentials
from filegrid.net.rpc.dial import dial
from filegrid.net.tasks import Loop, Tasks
from filegrid.protocol.frames import Plane
from filegrid.protocol.wire import frame_pb2
from filegrid.protocol.wire import joining_pb2 as wire
from filegrid.runtime import Runtime

RENEWAL_FRACTION = 1 / 3
"""Renewal starts when this fraction of the lifetime remains. That is four months of a one-year
certificate, so a grid can be shut down for a while.
"""

CHECK_SECONDS = 60.0
"""The interval between expiry checks, and between attempts while no head is reachable."""

REFUSED_SECONDS = 3600.0
"""The delay before retrying after a refusal, since signing may have been delegated meanwhile. A
one-day certificate gets eight attempts.
"""

ASK_SECONDS = 10.0

Ask = Callable[[wire.Renew], Coroutine[Deferred[Any], Any, wire.Renewed]]

_log = Logger()


class Renewal:
    """The background task that renews this process's certificate.

    :param ask: sends a renewal request to the leader.
    """

    def __init__(self, runtime: Runtime, credentials: Credentials, ask: Ask) -> None:
        self._runtime = runtime
        self._credentials = credentials
        self._ask = ask
        self._tasks = Tasks("renewing the certificate")
        self._trouble = ""
        self._ask_at = -math.inf
        self._loop = Loop(
            runtime.clock,
            self._tick,
            seconds=CHECK_SECONDS,
            what="checking the certificate's expiry",
        )

    def start(self) -> None:
        self._loop.start()

    async def stop(self, wait_seconds: float = 0) -> None:
        """Stop renewing the certificate, after waiting up to `wait_seconds` for a renewal in
        progress.
        """
        self._loop.stop()
        if wait_seconds and len(self._tasks):
            finishing = Deferred.fromCoroutine(self._tasks.finish())
            finishing.addTimeout(wait_seconds, self._runtime.clock)
            finishing.addErrback(lambda _: None)
            await finishing
        await self._tasks.stop()

    def _tick(self) -> None:
        now = self._runtime.clock.seconds()
        chain = self._credentials.chain(now)
        if (
            now >= self._ask_at
            and not len(self._tasks)
            and is_due(chain[0], self._runtime.wall_seconds())
        ):
            self._tasks.begin(self._renew(chain))

    async def _renew(self, old: Sequence[x509.Certificate]) -> None:
        key = ec.generate_private_key(ec.SECP256R1())
        shown = [one.public_bytes(Encoding.DER) for one in old]
        request = wire.Renew(certificates=shown, public_key=to_point(key.public_key()))
        try:
            renewed = await self._ask(request)
            chain = [x509.load_der_x509_certificate(one) for one in renewed.certificates]
            first = chain[0].not_valid_before_utc
            if first.timestamp() > self._runtime.wall_seconds():  # keep using the old one
                raise NotPermitted(
                    f"the new certificate is not valid until {first:%Y-%m-%d}",
                    advice="correct the clock of this machine or of the leader",
                )
            certificate = Certificate(b"".join(map(to_pem, chain)), key_to_pem(key))
            await self._runtime.threads.run(certificate.write, self._credentials.certificate_file)
        except GridError as error:
            if not isinstance(error, Unavailable):
                self._ask_at = self._runtime.clock.seconds() + REFUSED_SECONDS
            if str(error) != self._trouble:  # log each distinct error only once
                self._trouble = str(error)
                _log.warn("could not renew the certificate: {error}", error=error)


def is_due(certificate: x509.Certificate, now: float) -> bool:
    """Return whether a certificate is due for renewal. An expired one cannot be renewed."""
    last = certificate.not_valid_after_utc
    life = last - certificate.not_valid_before_utc - SKEW
    left_seconds = last.timestamp() - now
    return 0 < left_seconds < life.total_seconds() * RENEWAL_FRACTION


def renews_itself(credentials: Credentials, now: float) -> bool:
    """Return whether a user's certificate is renewed automatically: it must have been obtained by
    joining the grid with an invitation, and its folder must be writable.

    Other certificates are not renewed, because the operator chose their lifetime.

    :param now: the time on the runtime's clock.
    """
    folder = credentials.certificate_file.parent
    return len(credentials.chain(now)) > 1 and os.access(folder, os.W_OK)


async def ask_heads(
    runtime: Runtime, heads: Iterable[Address], hello: frame_pb2.Hello, request: wire.Renew
) -> wire.Renewed:
    """Ask the leader to renew this process's certificate, trying each head until the leader is
    found.

    :raises Unavailable: if the leader cannot be reached.
    :raises GridError: if the leader rejects the request.
    """
    trouble = Unavailable("no head is configured")
    left = list(dict.fromkeys([*heads, *remembered_heads(runtime)]))
    for address in left:  # the list grows if a head redirects to an unlisted leader
        try:
            link = await dial(runtime, address, plane=Plane.CONTROL, role=Role.HEAD, hello=hello)
        except Unavailable as error:
            trouble = error
            continue
        try:
            return await link.call(request, wire.Renewed, timeout_seconds=ASK_SECONDS)
        except NotLeader as error:
            trouble = error
            if error.leader and Address.parse(error.leader) not in left:
                left.append(Address.parse(error.leader))
        except Unavailable as error:
            trouble = error
        finally:
            link.close()
    raise trouble
