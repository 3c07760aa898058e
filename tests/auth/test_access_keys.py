"""Tests for :mod:`filegrid.auth.access_keys`."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from filegrid.auth.access_keys import make_key, signing_key


class Signing(SynchronousTestCase):
    def test_published(self) -> None:
        """The signing key matches the example in the "Signature Version 4" documentation."""
        secret_key = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY"
        self.assertEqual(
            signing_key(secret_key, "20120215", "us-east-1", "iam").hex(),
            "f4780e2d9f65fa895f9c67b32ce1baf0b0d8a43505a000a1a9e090d414db404d",
        )

    def test_generated_keys(self) -> None:
        """Generated keys are unique and contain no characters that need quoting."""
        one, other = make_key("ada"), make_key("ada")
        self.assertNotEqual(one.access_key, other.access_key)
        self.assertNotEqual(one.secret_key, other.secret_key)
        self.assertTrue((one.access_key + one.secret_key).isalnum())
