"""Tests for the buffers that hold chunk data until it is sent."""

from __future__ import annotations

import shutil
import tempfile
from types import SimpleNamespace
from unittest import mock

from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.local import payload as payload_module
from filegrid.client.local.payload import SPOOL_BYTES, BytesPayload, Spool, SpooledPayload
from filegrid.errors import Busy


class PayloadTests(SynchronousTestCase):
    def test_bytes(self) -> None:
        """An in-memory payload is sliced without copying."""
        data = b"0123456789"
        payload = BytesPayload(memoryview(data)[2:])
        self.assertEqual((payload.length, bytes(payload.read(1, 3))), (8, b"345"))
        self.assertIs(payload.read(0, 8).obj, data)

    def without_folder(self) -> None:

        def gettempdir() -> str:
            raise FileNotFoundError(2, "No usable temporary directory found")

        self.patch(tempfile, "gettempdir", gettempdir)
        self.patch(tempfile, "TemporaryFile", lambda **_: gettempdir())

    def test_no_folder(self) -> None:
        """Without a writable temporary folder, a payload is kept in memory."""
        self.without_folder()
        payload = SpooledPayload()
        payload.append(bytes(SPOOL_BYTES) + b"ab")
        self.assertEqual(payload.read(SPOOL_BYTES, 4), b"ab")

    def test_memory_fallback_is_bounded(self) -> None:
        """Without a temporary folder, a bounded spool limits memory use, and a released payload
        frees its share.
        """
        self.without_folder()
        self.patch(payload_module, "MEMORY_FALLBACK_BYTES", 3 * SPOOL_BYTES)
        spool = Spool()
        spool.bound(0)
        first, second = SpooledPayload(spool), SpooledPayload(spool)
        first.append(bytes(2 * SPOOL_BYTES))
        with self.assertRaises(Busy):
            second.append(bytes(2 * SPOOL_BYTES))
        first.release()
        second.append(bytes(2 * SPOOL_BYTES))
        self.assertEqual(second.read(2 * SPOOL_BYTES - 1, 5), b"\0")

    def test_spooled(self) -> None:
        """Appended data can be read repeatedly at any offset, even after it has spilled to disk."""
        payload = SpooledPayload()
        self.addCleanup(payload.release)
        payload.append(b"ab")
        payload.append(memoryview(b"cd"))
        self.assertTrue(payload.in_memory)
        payload.append(bytes(SPOOL_BYTES))
        self.assertFalse(payload.in_memory)
        self.assertEqual(payload.length, SPOOL_BYTES + 4)
        for _ in range(2):
            self.assertEqual(payload.read(1, 4), b"bcd\0")

    def test_several_pipelines(self) -> None:
        """The seek and the read happen under one lock, because each pipeline reads in its own
        thread.
        """
        payload = SpooledPayload()
        self.addCleanup(payload.release)
        payload.append(bytes(SPOOL_BYTES) + b"ab")
        alone: list[bool] = []

        def look(_: int) -> object:
            alone.append(payload._reading.locked())
            return mock.DEFAULT

        with mock.patch.object(payload, "_spool", wraps=payload._spool) as spool:
            spool.seek.side_effect = spool.read.side_effect = look
            self.assertEqual(payload.read(SPOOL_BYTES, 2), b"ab")
        self.assertEqual(alone, [True, True])
        self.assertFalse(payload._reading.locked())

    def test_memory_budget(self) -> None:
        """A large payload stays in memory while half of the budget is free, and returns its share
        when released.
        """
        spool = Spool()
        spool.bound(6 * SPOOL_BYTES)
        payloads = [SpooledPayload(spool) for _ in range(2)]
        for payload in payloads:
            payload.append(bytes(SPOOL_BYTES))
            payload.append(bytes(2 * SPOOL_BYTES))
        self.assertEqual([one.in_memory for one in payloads], [True, False])
        for payload in payloads:
            self.assertEqual(len(payload.read(1, 4 * SPOOL_BYTES)), 3 * SPOOL_BYTES - 1)
            payload.release()
        self.assertTrue(spool.reserve_memory(0, 3 * SPOOL_BYTES))

    def test_many_short(self) -> None:
        """Small payloads spill to disk once the memory budget is used up."""
        spool = Spool()
        spool.bound(3 * SPOOL_BYTES)
        payloads = [SpooledPayload(spool) for _ in range(5)]
        for payload in payloads:
            self.addCleanup(payload.release)
            payload.append(bytes(SPOOL_BYTES))
        self.assertEqual([one.in_memory for one in payloads], [True] * 3 + [False] * 2)

    def test_bounded_files(self) -> None:
        """A bounded spool raises Busy rather than fill the disk, and accepts data again once
        another upload has ended.
        """
        usage = SimpleNamespace(free=5 * SPOOL_BYTES)
        self.patch(shutil, "disk_usage", lambda _: usage)
        spool = Spool()
        spool.bound(0)
        first, second = SpooledPayload(spool), SpooledPayload(spool)
        self.addCleanup(second.release)
        first.append(bytes(2 * SPOOL_BYTES))
        usage.free -= 2 * SPOOL_BYTES
        with self.assertRaises(Busy):
            second.append(bytes(SPOOL_BYTES + 1))
        first.release()
        usage.free += 2 * SPOOL_BYTES
        second.append(bytes(SPOOL_BYTES + 1))
        self.assertFalse(second.in_memory)
