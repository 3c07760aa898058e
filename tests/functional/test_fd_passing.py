"""Tests for passing real file descriptors between two ends in one process."""

from __future__ import annotations

import os
from pathlib import Path
from unittest import mock

from twisted.internet import reactor
from twisted.internet.defer import Deferred
from twisted.internet.threads import deferToThread
from twisted.logger import capturedLogs, formatEvent
from twisted.trial.unittest import TestCase

from filegrid.errors import Busy
from filegrid.net.transport import fd_passing
from filegrid.net.transport.fd_passing import DescriptorLending
from filegrid.storage.disk import RealDisk, RealFile


class LendingTests(TestCase):
    timeout = 20

    def setUp(self) -> None:
        self.lending = DescriptorLending(reactor)
        self.path = Path(self.mktemp()).absolute()
        self.path.write_bytes(b"0123456789")
        self.addCleanup(lambda: Deferred.fromCoroutine(self.lending.stop()))

    def lend(self) -> tuple[str, bytes]:
        return self.lending.lend(RealDisk().open(str(self.path)))

    def borrow(self, where: str, token: bytes) -> Deferred[RealFile]:
        return deferToThread(self.lending.borrow, where, token)

    async def test_passes_descriptor(self) -> None:
        """The receiver can read the file directly, even after it is unlinked."""
        where, token = self.lend()
        self.path.unlink()
        file = await self.borrow(where, token)
        self.addCleanup(file.close)
        self.assertEqual(file.pread(4, 3), b"3456")
        self.assertIn(file.pread_cached(4, 3), (b"3456", None))
        self.assertIsNone(file.pread_cached(20, 0))  # past the end of the file

    async def test_log(self) -> None:
        """The log contains no NUL bytes, which would make `grep` treat it as binary."""
        with capturedLogs() as events:
            (await self.borrow(*self.lend())).close()
            await self.lending.stop()
        self.assertNotIn("\0", "".join(map(formatEvent, events)))

    async def test_token_is_single_use(self) -> None:
        """A token works only once, and a guessed token never works."""
        where, token = self.lend()
        (await self.borrow(where, token)).close()
        for wrong in (token, bytes(16)):
            with self.assertRaises(OSError):
                await self.borrow(where, wrong)

    async def test_expires(self) -> None:
        """A descriptor that is not fetched in time is closed."""
        with mock.patch.object(fd_passing, "LENT_SECONDS", 0.0):
            where, token = self.lend()
        with self.assertRaises(OSError):
            await self.borrow(where, bytes(16))  # lets the reactor run its timers
        with self.assertRaises(OSError):
            await self.borrow(where, token)

    async def test_only_files(self) -> None:
        """The receiver rejects a pipe, on which a read could block forever."""
        reading, writing = os.pipe()
        self.addCleanup(os.close, writing)
        where, token = self.lending.lend(RealFile(reading))
        with self.assertRaises(OSError):
            await self.borrow(where, token)

    def test_bounded(self) -> None:
        """Offering more than MAX_LENT pending descriptors raises Busy."""
        with mock.patch.object(fd_passing, "MAX_LENT", 1):
            self.lend()
            self.assertRaises(Busy, self.lend)
