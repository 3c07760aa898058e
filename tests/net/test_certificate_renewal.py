"""Tests for automatic certificate renewal."""

from __future__ import annotations

import time
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from pathlib import Path

from cryptography.hazmat.primitives.serialization import Encoding
from twisted.internet.defer import Deferred
from twisted.logger import capturedLogs
from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import NotPermitted
from filegrid.model import Role
from filegrid.net.certificate_renewal import Renewal
from filegrid.net.pki.authority import Authority
from filegrid.net.pki.certificates import from_point
from filegrid.net.pki.credentials import Credentials
from filegrid.protocol.wire.joining_pb2 import Renew, Renewed
from tests.client.fake_head import World
from tests.net.pki_fixtures import DAY, folder

STEP_SECONDS = 600.0


class Renewing(SynchronousTestCase):
    def setUp(self) -> None:
        self.born = time.time()
        self.world = World()
        self.clock = self.world.clock
        self.authority = Authority.load(folder() / "ours")
        self.asked: list[Renew] = []
        self.refusal: NotPermitted | None = None
        self.ahead = timedelta()

    def begin(self, days: int) -> None:
        """Start renewal with a new certificate that is valid for `days` days."""
        self.days = days
        self.file = Path(self.mktemp())
        self.authority.issue(Role.CHUNK, "chunk-1", days=days).write(self.file)
        self.credentials = Credentials(self.file, self.authority.certificate_file, self.wall)
        runtime = replace(self.world.runtime(self.credentials.identity), wall_seconds=self.wall)
        self.renewal = Renewal(runtime, self.credentials, self.answer)
        self.renewal.start()

    def wall(self) -> float:
        return self.born + self.clock.seconds()

    async def answer(self, request: Renew) -> Renewed:
        """Sign a renewal request as a head would."""
        self.asked.append(request)
        if self.refusal is not None:
            raise self.refusal
        now = datetime.fromtimestamp(round(self.wall()), timezone.utc) + self.ahead
        chain = self.authority.delegate().certify(
            self.credentials.identity,
            from_point(request.public_key),
            now=now,
            last=now + timedelta(days=self.days),
        )
        return Renewed(certificates=[one.public_bytes(Encoding.DER) for one in chain])

    def pass_days(self, days: float) -> None:
        """Advance the clock by `days` days in small steps."""
        for _ in range(round(days * DAY / STEP_SECONDS)):
            self.clock.advance(STEP_SECONDS)

    def test_renews_at_two_thirds_of_lifetime(self) -> None:
        """Each certificate is replaced and reloaded after two thirds of its lifetime."""
        self.begin(days=30)
        self.pass_days(19)
        self.assertEqual(len(self.asked), 0)
        before = self.credentials.chain(self.clock.seconds())
        self.pass_days(2)
        self.assertEqual(len(self.asked), 1)
        shown = [one.public_bytes(Encoding.DER) for one in before]
        self.assertEqual([*self.asked[0].certificates], shown)
        left_ms = self.credentials.expires_ms(self.clock.seconds()) - self.wall() * 1000
        self.assertGreater(left_ms, 28 * DAY * 1000)
        after = self.credentials.chain(self.clock.seconds())
        self.assertNotEqual(after[0].public_key(), before[0].public_key())
        self.pass_days(60)
        self.assertEqual(len(self.asked), 4)
        self.assertEqual(self.file.stat().st_mode & 0o777, 0o600)

    def test_one_day_certificate(self) -> None:
        """A one-day certificate is renewed every sixteen hours, not continuously."""
        self.begin(days=1)
        self.pass_days(0.6)
        self.assertEqual(len(self.asked), 0)
        self.pass_days(2)
        self.assertEqual(len(self.asked), 3)

    def test_refused(self) -> None:
        """If the heads refuse, the old certificate is kept, one event is logged, and retries go
        on.
        """
        self.refusal = NotPermitted("the heads of this grid sign no certificates")
        with capturedLogs() as logs:
            self.begin(days=30)
            before = self.file.read_bytes()
            self.pass_days(21)
        self.assertIn(len(self.asked), range(22, 27))  # in one day
        self.assertEqual(len([one for one in logs if one["log_namespace"].endswith("renewal")]), 1)
        self.assertEqual(self.file.read_bytes(), before)

    def test_head_clock_ahead(self) -> None:
        """A certificate that is not yet valid does not replace a valid one."""
        self.ahead = timedelta(days=3)
        self.begin(days=30)
        before = self.file.read_bytes()
        self.pass_days(20.5)
        self.assertEqual(self.file.read_bytes(), before)
        self.assertIn(len(self.asked), range(10, 14))
        self.ahead = timedelta()
        self.pass_days(0.1)
        self.assertNotEqual(self.file.read_bytes(), before)

    def test_expired(self) -> None:
        """No renewal is requested once the certificate has expired."""
        self.begin(days=30)
        self.clock.advance(31 * DAY)
        self.assertEqual(self.asked, [])

    def test_stopped(self) -> None:
        """Stopping leaves no timers."""
        self.begin(days=30)
        self.successResultOf(Deferred.fromCoroutine(self.renewal.stop()))
        self.assertEqual(self.clock.getDelayedCalls(), [])
