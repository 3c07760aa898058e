"""Tests for :mod:`filegrid.auth.tickets`."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.auth.tickets import SECRET_BYTES, TicketKeyring, session_scope
from filegrid.errors import TicketRefused, Unavailable

CHUNK = bytes(range(16))


def secret(number: int) -> bytes:
    return bytes([number]) * SECRET_BYTES


def keys(period: int, newest: int) -> TicketKeyring:
    """Return the keyring that the heads hold after generating `newest` secrets."""
    numbers = range(max(1, newest - 2), newest + 1)
    return TicketKeyring(period=period, newest=newest, secrets=tuple(map(secret, numbers)))


class Tickets(SynchronousTestCase):
    def setUp(self) -> None:
        self.keys = keys(period=7, newest=3)
        self.ticket = self.keys.maker("ann")(CHUNK)

    def refusal(
        self, held: TicketKeyring, ticket: bytes, what: bytes = CHUNK, name: str = "ann"
    ) -> str:
        refused = self.assertRaises(TicketRefused, held.check, ticket, what, name)
        return str(refused)

    def test_scope(self) -> None:
        """A ticket is valid for one object and one client, and checking it returns its period."""
        self.assertEqual(self.keys.check(self.ticket, CHUNK, "ann"), 7)
        self.assertIn("another client", self.refusal(self.keys, self.ticket, name="bob"))
        self.assertIn(
            "not valid for this request", self.refusal(self.keys, self.ticket, what=bytes(16))
        )
        session = session_scope(CHUNK)
        self.assertIn(
            "not valid for this request", self.refusal(self.keys, self.ticket, what=session)
        )
        self.assertIn("is missing", self.refusal(self.keys, b""))

    def test_expiry(self) -> None:
        """A ticket is valid in its own period and the next, and in earlier periods on a server that
        lags.
        """
        for period in (1, 7, 8):
            self.keys.check(self.ticket, CHUNK, "ann")
            self.assertEqual(replace(self.keys, period=period).check(self.ticket, CHUNK, "ann"), 7)
        self.assertIn("has expired", self.refusal(replace(self.keys, period=9), self.ticket))

    def test_secrets(self) -> None:
        """The newest secret does not sign tickets yet, so a server that is one secret behind can
        still verify them.
        """
        for newest in (3, 4):
            keys(period=7, newest=newest).check(self.ticket, CHUNK, "ann")
        self.assertIn("has expired", self.refusal(keys(period=7, newest=5), self.ticket))
        keys(period=7, newest=2).check(self.ticket, CHUNK, "ann")
        behind = keys(period=7, newest=1)
        self.assertRaises(Unavailable, behind.check, self.ticket, CHUNK, "ann")

    def test_first_secret(self) -> None:
        """If there is only one secret, it signs tickets."""
        first = keys(period=1, newest=1)
        ticket = first.maker("ann")(CHUNK)
        first.check(ticket, CHUNK, "ann")
        keys(period=2, newest=3).check(ticket, CHUNK, "ann")

    @given(st.integers(0, 23), st.integers(1, 255))
    def test_tampered(self, place: int, change: int) -> None:
        """A ticket with any byte changed is rejected."""
        made_up = bytearray(self.ticket)
        made_up[place] ^= change
        with self.assertRaises((TicketRefused, Unavailable)):
            self.keys.check(bytes(made_up), CHUNK, "ann")

    @given(st.binary(max_size=40))
    def test_any_bytes(self, ticket: bytes) -> None:
        with self.assertRaises((TicketRefused, Unavailable)):
            self.keys.check(ticket, CHUNK, "ann")
