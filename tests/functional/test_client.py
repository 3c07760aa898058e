"""Test the asynchronous client on an application's own reactor."""

from __future__ import annotations

import random
from typing import Any

from twisted.internet import reactor
from twisted.internet.defer import Deferred, gatherResults
from twisted.internet.task import deferLater
from twisted.trial.unittest import TestCase

from filegrid.client import GridClient
from filegrid.errors import WrongGrid
from tests.functional.case import RealGrid


def held() -> set[object]:
    """Return the reactor's readers, writers and timers."""
    loop: Any = reactor
    return {*loop.getReaders(), *loop.getWriters(), *loop.getDelayedCalls()}


class Guest(RealGrid, TestCase):
    shape = ("--heads", "1", "--health", "0", "--chunk-servers", "3")

    def test_leaves_nothing(self) -> None:
        """A closed client leaves no connections or timers."""
        self.filegrid("up", "--home", str(self.home), *self.shape)
        return Deferred.fromCoroutine(self.use())  # type: ignore[return-value]  # trial waits

    async def use(self) -> None:
        grid_file = self.home / "grid.toml"
        await deferLater(reactor, 0)  # the reactor is running from here on
        before = held()
        client = await GridClient.connect(reactor, grid_file)
        data = random.Random(1).randbytes(400_000)
        sizes = (100, 400_000) * 8  # some are batched, others use a pipeline
        writing = [client.write_bytes(f"/{n}", data[:size]) for n, size in enumerate(sizes)]
        await gatherResults([Deferred.fromCoroutine(one) for one in writing])
        writer = await client.open("/0", "ab")
        await writer.write(b"more")
        await writer.publish()
        self.assertEqual(await (await client.open("/0")).pread(90, 100), data[90:100] + b"more")

        other = self.home / "other.toml"
        other.write_text(grid_file.read_text().replace('id = "', 'id = "not-'))
        with self.assertRaises(WrongGrid):
            await GridClient.connect(reactor, other)
        await client.close()
        self.assertEqual(held() - before, set())
