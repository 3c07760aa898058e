"""Tests for loading credentials and for reloading them after renewal."""

from __future__ import annotations

import shutil
import time
from pathlib import Path

from twisted.logger import capturedLogs
from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import NoSuchPath, NotPermitted
from filegrid.model import Identity, Role
from filegrid.net.pki.authority import Authority
from filegrid.net.pki.credentials import Credentials
from tests.net.pki_fixtures import DAY, GRID_ID, folder, last_year


class CredentialsTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.file = Path(self.mktemp())
        self.authority_file = folder() / "ours" / "ca.pem"
        self.use("alice")

    def use(self, name: str) -> None:
        shutil.copyfile(folder() / f"{name}.pem", self.file)

    def load(self) -> Credentials:
        return Credentials(self.file, self.authority_file)

    def refusal(self) -> str:
        text = str(self.assertRaises(NotPermitted, self.load))
        self.assertNotIn("\n", text)
        self.assertIn(str(self.file), text)
        return text

    def test_good(self) -> None:
        """Valid files provide the identity and the expiry time."""
        credentials = self.load()
        self.assertEqual(credentials.identity, Identity(GRID_ID, Role.CLIENT, "alice"))
        left = credentials.expires_at.timestamp() - time.time()
        self.assertTrue(364 * DAY < left <= 365 * DAY)

    def test_missing(self) -> None:
        """The error for a missing file names the file and the fix."""
        self.file.unlink()
        text = str(self.assertRaises(NoSuchPath, self.load))
        self.assertIn(f"{self.file}: does not exist; copy the certificate", text)

    def test_damaged(self) -> None:
        """The error states whether the certificate or the private key is missing."""
        whole = self.file.read_bytes()
        self.file.write_bytes(whole[:100])
        self.assertIn("no certificate", self.refusal())
        self.file.write_bytes(whole[: whole.index(b"-----BEGIN PRIVATE")])
        self.assertIn("no readable private key", self.refusal())

    def test_expired(self) -> None:
        """The error for an expired certificate gives the date and the renewal command."""
        self.use("old")
        text = self.refusal()
        self.assertIn("expired on 20", text)
        self.assertIn(f"filegrid ca renew {self.file}", text)

    def test_not_yet_valid(self) -> None:
        """The error for a certificate that is not yet valid mentions the machine's clock."""
        error = self.assertRaises(
            NotPermitted, Credentials, self.file, self.authority_file, last_year
        )
        self.assertIn("clock", str(error))

    def test_other_authority(self) -> None:
        """A certificate of another authority is refused before any connection is made."""
        self.use("stranger")
        self.assertIn("not issued by the authority", self.refusal())

    def test_other_key(self) -> None:
        """A certificate with a mismatched private key is rejected."""
        pem, _, _ = self.file.read_bytes().partition(b"-----BEGIN PRIVATE")
        _, dashes, key = (folder() / "head-1.pem").read_bytes().partition(b"-----BEGIN PRIVATE")
        self.file.write_bytes(pem + dashes + key)
        self.assertIn("private key does not match", self.refusal())

    def test_authority_is_no_identity(self) -> None:
        """The authority's own certificate cannot be used as credentials."""
        ours = folder() / "ours"
        self.file.write_bytes((ours / "ca.pem").read_bytes() + (ours / "ca.key").read_bytes())
        self.assertRaises(NotPermitted, self.load)


class ReloadTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.file = Path(self.mktemp())
        shutil.copyfile(folder() / "alice.pem", self.file)
        self.authority = Authority.load(folder() / "ours")
        self.credentials = Credentials(self.file, folder() / "ours" / "ca.pem")
        self.first = self.credentials.context(0.0)

    def test_unchanged(self) -> None:
        """The TLS context is reused while the files are unchanged."""
        self.assertIs(self.credentials.context(100.0), self.first)

    def test_renewed(self) -> None:
        """A renewed file is loaded within a second, and is checked at most once a second."""
        before = self.credentials.expires_at
        self.authority.renew(self.file, days=30)
        self.assertIs(self.credentials.context(0.9), self.first)
        self.assertIsNot(self.credentials.context(1.0), self.first)
        self.assertLess(self.credentials.expires_at, before)

    def test_renewed_while_idle(self) -> None:
        """Querying the expiry time reloads a renewed certificate, as connecting does."""
        before = self.credentials.expires_ms(1.0)
        self.authority.renew(self.file, days=30)
        self.assertLess(self.credentials.expires_ms(2.0), before)

    def test_broken(self) -> None:
        """If the new file is unusable, the old context is kept and the reason is logged once."""
        whole = self.file.read_bytes()
        self.file.write_bytes(whole[:50])
        with capturedLogs() as events:
            self.assertIs(self.credentials.context(1.0), self.first)
            self.assertIs(self.credentials.context(2.0), self.first)
        (event,) = events
        self.assertIn("contains no certificate", event["reason"])
        self.authority.issue(Role.CLIENT, "alice").write(self.file)
        self.assertIsNot(self.credentials.context(3.0), self.first)

    def test_removed(self) -> None:
        """A removed file does not stop a running service."""
        self.file.unlink()
        self.assertIs(self.credentials.context(1.0), self.first)

    def test_other_holder(self) -> None:
        """A replacement certificate with a different identity is not loaded."""
        self.authority.issue(Role.CLIENT, "mallory").write(self.file)
        with capturedLogs() as events:
            self.assertIs(self.credentials.context(1.0), self.first)
        self.assertIn("is for client mallory", events[0]["reason"])
