"""Tests for the log commands that change ticket secrets and periods."""

from __future__ import annotations

from filegrid.auth.tickets import TicketKeyring
from filegrid.errors import TicketRefused
from filegrid.levels import Level
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from tests.head.entries import NamespaceTestCase


class TicketKeys(NamespaceTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.grid.does(raise_level=journal.RaiseLevel(level=Level.RIGHTS))

    def begin(self, secret: bytes = b"") -> None:
        self.grid.does(begin_ticket_period=journal.BeginTicketPeriod(secret=secret))

    @property
    def keys(self) -> TicketKeyring:
        return TicketKeyring.from_wire(self.grid.namespace.ticket_keys()[0])

    def test_periods(self) -> None:
        """Each period starts at the log time of its command, and the last three secrets are
        kept.
        """
        self.assertFalse(self.keys)
        for number in range(1, 5):
            self.grid.now_ms += 1000
            self.begin(bytes([number]) * 32)
            self.assertEqual(self.grid.namespace.ticket_keys()[1], self.grid.now_ms)
        self.begin()
        secrets = tuple(bytes([number]) * 32 for number in (2, 3, 4))
        self.assertEqual(self.keys, TicketKeyring(period=5, newest=4, secrets=secrets))

    def test_permission_revoked(self) -> None:
        """Revoking a permission invalidates earlier tickets from the next period on; granting one
        does not.
        """
        self.begin(bytes(32))
        ticket = self.keys.maker("ann")(b"chunk")
        for right in (wire.RIGHT_READ, wire.RIGHT_CHANGE):
            self.grid.once(set_grant=wire.SetGrant(path="/", who="ann", right=right))
        self.begin()
        self.keys.check(ticket, b"chunk", "ann")
        self.grid.once(set_grant=wire.SetGrant(path="/", who="ann"))
        self.begin()
        self.assertRaises(TicketRefused, self.keys.check, ticket, b"chunk", "ann")
