"""Tests for the chunk server's ticket check and its persisted keys."""

from __future__ import annotations

import errno
import random
from unittest import mock

from twisted.trial.unittest import SynchronousTestCase

from filegrid.auth.tickets import TicketKeyring
from filegrid.chunk import ticket_check as gate_module
from filegrid.chunk.ticket_check import TicketChecker
from filegrid.errors import DiskFailed, IntegrityError, TicketRefused, UnsupportedVersion
from filegrid.model import Identity, Role
from filegrid.protocol.wire.values_pb2 import TicketKeys
from filegrid.simulation.machine.disk import SimulatedDisk
from filegrid.storage.disk import read_file

CHUNK = bytes(16)
KEYS = TicketKeyring(period=5, newest=1, secrets=(bytes(32),))
CLIENT = Identity("g", Role.CLIENT, "ann")


class GateTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.now = 0.0
        self.disk = SimulatedDisk(random.Random(1))
        self.disk.make_folders("/d")
        self.disk.create("/d/node").close()
        self.gate = self.load()

    def load(self) -> TicketChecker:
        gate = TicketChecker(self.disk, "/d/tickets", lambda: self.now)
        gate.load()
        return gate

    def is_open(self, gate: TicketChecker, ticket: bytes = b"", peer: Identity = CLIENT) -> bool:
        try:
            gate.check_reader(peer, CHUNK, ticket)
        except TicketRefused:
            return False
        return True

    def close_gate(self) -> None:
        self.assertTrue(self.gate.learn(KEYS.to_wire()))
        self.gate.store()

    def test_follows_leader_keys(self) -> None:
        """No ticket is needed at first; then the leader's latest keys apply, even after a crash."""
        self.assertTrue(self.is_open(self.gate))
        self.assertFalse(self.gate.learn(TicketKeys()))
        self.close_gate()
        self.assertFalse(self.gate.learn(KEYS.to_wire()))
        self.disk.crash()
        gate = self.load()
        self.assertFalse(self.is_open(gate))
        self.assertTrue(self.is_open(gate, KEYS.maker("ann")(CHUNK)))
        self.assertTrue(gate.learn(TicketKeys()))
        self.assertTrue(self.is_open(gate))
        gate.store()
        self.disk.crash()
        self.assertTrue(self.is_open(self.load()))

    def test_nodes(self) -> None:
        """Heads and chunk servers need no tickets; operators do, as all clients."""
        self.close_gate()
        roles = {role: self.is_open(self.gate, peer=Identity("g", role, "x")) for role in Role}
        self.assertEqual({role for role in Role if roles[role]}, {Role.HEAD, Role.CHUNK})

    def test_failed_store(self) -> None:
        """New keys apply even if storing them fails, and the next update stores them again."""
        self.disk.fail_next("datasync", errno.EIO)
        self.assertTrue(self.gate.learn(KEYS.to_wire()))
        self.assertRaises(DiskFailed, self.gate.store)
        self.assertFalse(self.is_open(self.gate))
        self.close_gate()
        self.assertFalse(self.is_open(self.load()))

    def test_damage(self) -> None:
        """Corruption of any byte of the key file raises an error that suggests a fix."""
        self.close_gate()
        for offset in range(len(read_file(self.disk, "/d/tickets"))):
            self.disk.flip_bits("/d/tickets", offset)
            refused = self.assertRaises(IntegrityError, self.load)
            self.assertIn("move this file aside", str(refused))
            self.disk.flip_bits("/d/tickets", offset)

    def test_newer_version(self) -> None:
        with mock.patch.object(gate_module, "_FORMAT_VERSION", 2):
            self.close_gate()
        self.assertIn("format 2", str(self.assertRaises(UnsupportedVersion, self.load)))

    def test_refusal_log_is_rate_limited(self) -> None:
        """Repeated refusals are logged once per reason and interval."""
        self.close_gate()
        told: list[str] = []
        self.patch(gate_module._log, "info", lambda *_, reason, **__: told.append(reason))
        for _ in range(100):
            self.is_open(self.gate)
        self.is_open(self.gate, KEYS.maker("bob")(CHUNK))
        self.assertEqual(
            told, ["the access ticket is missing", "the access ticket was issued to another client"]
        )
        self.now += gate_module.LOG_INTERVAL_SECONDS
        self.is_open(self.gate)
        self.assertEqual(len(told), 3)
