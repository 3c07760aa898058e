"""Tests for systemd readiness and watchdog notifications."""

from __future__ import annotations

import os
import socket
import tempfile
from pathlib import Path

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from filegrid.net.systemd import Supervisor


class SupervisorTests(SynchronousTestCase):
    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()  # trial's paths are too long for a socket
        self.addCleanup(folder.cleanup)
        self.address = str(Path(folder.name) / "notify")
        self.clock = Clock()

    def listen(self, address: str) -> socket.socket:
        listener = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self.addCleanup(listener.close)
        listener.bind(address)
        listener.setblocking(False)
        return listener

    def heard(self, listener: socket.socket) -> list[bytes]:
        messages = []
        while True:
            try:
                messages.append(listener.recv(4096))
            except BlockingIOError:
                return messages

    def test_watchdog(self) -> None:
        """Watchdog pings are sent at half the interval, from readiness until the service stops."""
        listener = self.listen(self.address)
        supervisor = Supervisor(
            self.clock,
            {
                "NOTIFY_SOCKET": self.address,
                "WATCHDOG_USEC": "60000000",
                "WATCHDOG_PID": str(os.getpid()),
            },
        )
        self.clock.advance(60)
        self.assertEqual(self.heard(listener), [])
        supervisor.ready()
        self.assertEqual(self.heard(listener), [b"READY=1", b"WATCHDOG=1"])
        self.clock.advance(29)
        self.assertEqual(self.heard(listener), [])
        self.clock.advance(1)
        self.assertEqual(self.heard(listener), [b"WATCHDOG=1"])
        supervisor.stopping()
        self.clock.advance(30)
        self.assertEqual(self.heard(listener), [b"STOPPING=1", b"WATCHDOG=1"])
        supervisor.stopped()
        self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_no_watchdog(self) -> None:
        """No pings are sent if the watchdog is off or for another process. Abstract sockets
        work.
        """
        name = f"filegrid-test-{os.getpid()}"
        listener = self.listen(f"\0{name}")
        for watchdog in (
            {},
            {"WATCHDOG_USEC": "0"},
            {"WATCHDOG_USEC": "soon"},
            {"WATCHDOG_USEC": "60000000", "WATCHDOG_PID": "1"},
        ):
            supervisor = Supervisor(self.clock, {"NOTIFY_SOCKET": f"@{name}", **watchdog})
            supervisor.ready()
            self.assertEqual(self.heard(listener), [b"READY=1"])
            self.assertEqual(self.clock.getDelayedCalls(), [])

    def test_no_listener(self) -> None:
        """The service keeps running if systemd is absent or its socket is gone."""
        for environment in ({}, {"NOTIFY_SOCKET": self.address, "WATCHDOG_USEC": "60000000"}):
            supervisor = Supervisor(self.clock, environment)
            supervisor.ready()
            self.clock.advance(30)
            supervisor.stopping()
            supervisor.stopped()
        listener = self.listen(self.address)
        supervisor.ready()
        self.assertEqual(self.heard(listener), [b"READY=1", b"WATCHDOG=1"])
        supervisor.stopped()
