"""Tests for storing the health node's event log on disk."""

from __future__ import annotations

import errno
import random

from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import DiskFailed
from filegrid.health.event_log_file import EventLogFile
from filegrid.protocol.wire.health_pb2 import Event, Evidence
from filegrid.simulation.machine.disk import SimulatedDisk
from filegrid.storage.disk import read_file, replace_file

EVENTS = [
    Event(kind=Event.KIND_ELECTION, epoch=4, node="head-1", at_ms=1_700_000_000_000),
    Event(
        kind=Event.KIND_VERDICT,
        epoch=4,
        node="head-1",
        incarnation=bytes(range(16)),
        at_ms=1_700_000_001_000,
        evidence=[Evidence(health_node="health-2", text="no answer for 0.8 s\nor more")],
    ),
]


class Files(SynchronousTestCase):
    def setUp(self) -> None:
        self.disk = SimulatedDisk(random.Random(1))
        self.disk.make_folders("/data")
        self.file = EventLogFile(self.disk, "/data/events")

    def test_kept(self) -> None:
        """The log starts empty, and written events survive a power loss."""
        self.assertEqual(self.file.read(), [])
        self.file.write(EVENTS)
        self.disk.crash()
        self.assertEqual(self.file.read(), EVENTS)

    def test_damaged(self) -> None:
        """A corrupt line is skipped so that the node can still start."""
        self.file.write(EVENTS)
        lines = read_file(self.disk, "/data/events").splitlines(keepends=True)
        for damage in (b"\xff\xfe garbage\n", b'{"kind": "KIND_ELEC\n', b"[1]\n", b"\n"):
            replace_file(self.disk, "/data/events", damage + lines[1] + damage)
            self.assertEqual(self.file.read(), EVENTS[1:])

    def test_of_a_later_release(self) -> None:
        """Fields added by a newer release are ignored."""
        replace_file(self.disk, "/data/events", b'{"epoch": "4", "weather": "fine"}\n')
        self.assertEqual(self.file.read(), [Event(epoch=4)])

    def test_disk_fails(self) -> None:
        """A failed write raises DiskFailed."""
        self.disk.fail_next("datasync", errno.EIO)
        self.assertRaises(DiskFailed, self.file.write, EVENTS)
