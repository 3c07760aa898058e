"""Certificates that renew themselves, long before they end.

The heads sign the next one for the same holder, where the grid's authority has delegated that to
them; its key is made here. The file is replaced in one step, and :class:`Credentials` takes it up.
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

LAST_PART = 1 / 3
"""Of its life: four months of a year's certificate, so that a grid may stand still for a while."""

LOOK_SECONDS = 60.0
"""Between two looks at the dates; also between two tries while no head can be reached."""

REFUSED_SECONDS = 3600.0
"""After which a head that refused is asked again: somebody may have let it sign meanwhile. A
certificate of one day has eight such tries."""

ASK_SECONDS = 10.0

Ask = Callable[[wire.Renew], Coroutine[Deferred[Any], Any, wire.Renewed]]

_log = Logger()


class Renewal:
    """Of the certificate of this process.

    :param ask: has a head answer.
    """

    def __init__(self, runtime: Runtime, credentials: Credentials, ask: Ask) -> None:
        self._runtime = runtime
        self._credentials = credentials
        self._ask = ask
        self._tasks = Tasks("renewing the certificate")
        self._trouble = ""
        self._ask_at = -math.inf
        self._loop = Loop(
            runtime.clock, self._turn, seconds=LOOK_SECONDS, what="looking at the certificate"
        )

    def start(self) -> None:
        self._loop.start()

    async def stop(self, patience_seconds: float = 0) -> None:
        """Let what was begun come to its end, if that is soon."""
        self._loop.stop()
        if patience_seconds and len(self._tasks):
            finishing = Deferred.fromCoroutine(self._tasks.finish())
            finishing.addTimeout(patience_seconds, self._runtime.clock)
            finishing.addErrback(lambda _: None)
            await finishing
        await self._tasks.stop()

    def _turn(self) -> None:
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
            if first.timestamp() > self._runtime.wall_seconds():  # the old one is good meanwhile
                raise NotPermitted(
                    f"the next one is good only from {first:%Y-%m-%d} on",
                    advice="set this machine's clock, or that of the leading head",
                )
            certificate = Certificate(b"".join(map(to_pem, chain)), key_to_pem(key))
            await self._runtime.threads.run(certificate.write, self._credentials.certificate_file)
        except GridError as error:
            if not isinstance(error, Unavailable):
                self._ask_at = self._runtime.clock.seconds() + REFUSED_SECONDS
            if str(error) != self._trouble:  # or it is told again and again
                self._trouble = str(error)
                _log.warn("the certificate is not renewed: {error}", error=error)


def is_due(certificate: x509.Certificate, now: float) -> bool:
    """Whether it is in the last part of its life; one that has ended opens nothing any more."""
    last = certificate.not_valid_after_utc
    life = last - certificate.not_valid_before_utc - SKEW
    left_seconds = last.timestamp() - now
    return 0 < left_seconds < life.total_seconds() * LAST_PART


def renews_itself(credentials: Credentials, now: float) -> bool:
    """Of a person's certificate: whether it came by an invitation, and is this user's to replace.

    How long others are good was said by hand.

    :param now: the runtime clock's seconds.
    """
    folder = credentials.certificate_file.parent
    return len(credentials.chain(now)) > 1 and os.access(folder, os.W_OK)


async def ask_heads(
    runtime: Runtime, heads: Iterable[Address], hello: frame_pb2.Hello, request: wire.Renew
) -> wire.Renewed:
    """Have the leading head answer, whichever it is.

    :raises Unavailable: where it cannot be reached.
    :raises GridError: what it says.
    """
    trouble = Unavailable("no head is configured")
    left = list(dict.fromkeys([*heads, *remembered_heads(runtime)]))
    for address in left:  # which grows where a head names a leader that was not configured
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
