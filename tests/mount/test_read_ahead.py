"""Tests for :mod:`filegrid.mount.read_ahead`."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any, cast

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.read.content import Content
from filegrid.mount.read_ahead import MAX_RUNS, ReadAhead

MIB = 1024 * 1024


class _Slow:
    """A fake file whose reads complete when the test calls `come`."""

    stat = SimpleNamespace(size=100 * MIB)

    def __init__(self) -> None:
        self.coming: list[Deferred[None]] = []

    async def pieces(self, offset: int, length: int) -> list[memoryview]:
        coming: Deferred[None] = Deferred()
        self.coming.append(coming)
        await coming
        return [memoryview(bytes(length))]

    def come(self) -> None:
        while self.coming:
            coming = self.coming.pop(0)
            if not coming.called:
                coming.callback(None)


class Reading(SynchronousTestCase):
    def test_many_readers(self) -> None:
        """A read still returns all of its bytes if many other readers evict its read-ahead."""
        ahead, file = ReadAhead(), _Slow()

        def read(one: _Slow, offset: int) -> Deferred[Any]:
            return Deferred.fromCoroutine(ahead.read(cast(Content, one), offset, MIB))

        for offset in (0, MIB):
            reading = read(file, offset)
            if offset:
                for _ in range(MAX_RUNS):
                    read(_Slow(), 0)
            file.come()
            self.assertEqual(sum(map(len, self.successResultOf(reading))), MIB)
