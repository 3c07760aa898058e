"""Tests for the text form of invitations and for certificates signed by a delegated authority."""

from __future__ import annotations

import time
from datetime import datetime, timedelta, timezone
from functools import cache
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import InvalidRequest, NotPermitted
from filegrid.model import Address, Identity, Role
from filegrid.net.pki.authority import Authority, Certificate
from filegrid.net.pki.certificates import is_chain, key_to_pem, to_pem
from filegrid.net.pki.credentials import Credentials
from filegrid.net.pki.intermediate_ca import Delegate
from filegrid.net.pki.invitation import Invitation
from tests.net.pki_fixtures import GRID_ID, folder

HEADS = (Address("10.0.0.1", 7101), Address("head-2.example.org", 7101), Address("fd00::3", 7101))


@cache
def delegate() -> Delegate:
    return Authority.load(folder() / "ours").delegate()


@cache
def invitation() -> Invitation:
    signer, key = delegate(), ec.generate_private_key(ec.SECP256R1())
    authority = signer.authority.public_key()
    assert isinstance(authority, ec.EllipticCurvePublicKey)
    last = datetime.fromtimestamp(int(time.time()), timezone.utc) + timedelta(days=1, hours=1)
    return Invitation(
        role=Role.CHUNK,
        certificate=signer.invite(key.public_key(), last),
        key=key,
        delegate=signer.certificate,
        authority=authority,
        heads=HEADS,
    )


class Text(SynchronousTestCase):
    def test_round_trip(self) -> None:
        """An invitation encodes as one alphanumeric word, and decodes despite added whitespace."""
        text = invitation().to_text()
        self.assertTrue(text.isalnum())
        self.assertLess(len(text), 600)
        again = Invitation.from_text(f"\n {text[:100]}\n{text[100:]} ")
        self.assertEqual(again, invitation())
        self.assertEqual(again.grid_id, GRID_ID)
        self.assertEqual(again.heads, HEADS)

    @settings(max_examples=50, deadline=None)
    @given(st.data())
    def test_damaged(self, data: st.DataObject) -> None:
        """A wrong, missing or extra character is detected at any position."""
        text = invitation().to_text()
        place = data.draw(st.integers(0, len(text) - 1))
        letters = data.draw(
            st.text("123xyzIO0_é", max_size=2).filter(lambda one: one != text[place])
        )
        damaged = text[:place] + letters + text[place + 1 :]
        self.assertRaises(InvalidRequest, Invitation.from_text, damaged)

    def test_not_an_invitation(self) -> None:
        """Text that is not an invitation raises InvalidRequest."""
        for text in ("", "fg1", "fg2abc", "hello", "fg1" + "z" * 5000):
            self.assertRaises(InvalidRequest, Invitation.from_text, text)


class Papers(SynchronousTestCase):
    def load(self, pem: bytes, authority: bytes) -> Credentials:
        root = Path(self.mktemp())
        root.mkdir()
        (root / "me.pem").write_bytes(pem)
        (root / "ca.pem").write_bytes(authority)
        return Credentials(root / "me.pem", root / "ca.pem")

    def test_invited(self) -> None:
        """An invitation alone provides usable credentials and the grid's authority."""
        found = Invitation.from_text(invitation().to_text())
        credentials = self.load(found.certificate_pem, found.authority_pem())
        self.assertIs(credentials.identity.role, Role.INVITED)
        self.assertEqual(credentials.identity.grid_id, GRID_ID)

    def test_certified(self) -> None:
        """A certificate signed by the heads is accepted under their root authority only."""
        key, now = ec.generate_private_key(ec.SECP256R1()), datetime.now(timezone.utc)
        identity = Identity(GRID_ID, Role.CHUNK, "chunk-9")
        chain = delegate().certify(
            identity, key.public_key(), now=now, last=now + timedelta(days=30)
        )
        self.assertTrue(is_chain(chain, delegate().authority))
        pem = Certificate(b"".join(map(to_pem, chain)), key_to_pem(key))
        ours = (folder() / "ours" / "ca.pem").read_bytes()
        self.assertEqual(self.load(pem.pem + pem.key_pem, ours).identity, identity)
        theirs = (folder() / "theirs" / "ca.pem").read_bytes()
        self.assertRaises(NotPermitted, self.load, pem.pem + pem.key_pem, theirs)

    def test_leaf_cannot_sign(self) -> None:
        """A leaf certificate is not accepted as the issuer of another certificate."""
        alice = x509.load_pem_x509_certificate((folder() / "alice.pem").read_bytes())
        self.assertTrue(is_chain([alice], delegate().authority))
        self.assertFalse(is_chain([alice, alice], delegate().authority))
        self.assertFalse(is_chain([invitation().certificate, alice], delegate().authority))

    def test_damaged_delegate(self) -> None:
        """A delegate with an empty, corrupt or mismatched field is rejected when it is decoded."""
        whole = delegate().to_wire()
        stranger = Authority.load(folder() / "theirs").delegate().to_wire()
        for field in ("authority", "certificate", "key"):
            for value in (b"", b"nonsense", getattr(stranger, field)):
                wrong = type(whole)()
                wrong.CopyFrom(whole)
                setattr(wrong, field, value)
                self.assertRaises(InvalidRequest, Delegate.from_wire, wrong)
