"""Test clients that are stopped, or whose machine sleeps, in the middle of an operation."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

from twisted.internet.defer import Deferred

from filegrid.client.grid import GridClient
from filegrid.model import Role
from filegrid.simulation.machine.connection import BYTES_PER_SECOND
from filegrid.simulation.machine.process import ProcessClock
from tests.grid.case import CHUNK, GridCase, T, content


class Asleep(GridCase):
    def new_client(
        self, name: str, timeout_seconds: float = 30.0, role: Role = Role.CLIENT
    ) -> GridClient:
        runtime, identity = self.grid.client_runtime(name, role)
        assert isinstance(runtime.clock, ProcessClock)
        self.clock = runtime.clock
        return GridClient(
            runtime, identity, [*self.grid.head_addresses], timeout_seconds=timeout_seconds
        )

    def set_speed(self, bytes_per_second: float) -> None:
        for machine in self.grid.chunk_servers:
            for way in ((machine.name, "client-1"), ("client-1", machine.name)):
                self.grid.network.conditions(*way).bytes_per_second = bytes_per_second

    def sleep_in(self, transfer: Coroutine[Deferred[Any], Any, T], seconds: float) -> T:
        """Suspend the client for ``seconds`` during a transfer, and return the transfer's
        result.
        """
        self.set_speed(1e6)
        work = self.begin(transfer)
        self.grid.advance(0.5)
        self.assertFalse(work.called)
        self.clock.pause()
        self.grid.network.pause("client-1")
        self.grid.advance(seconds)
        self.assertFalse(work.called)
        self.grid.network.resume("client-1")
        self.grid.clock.callLater(0.001, self.clock.resume)  # so that pending data is read first
        self.set_speed(BYTES_PER_SECOND)
        return self.grid.wait(work, seconds=20)

    def test_upload(self) -> None:
        """An upload resumes after the client was suspended for 20 or 70 seconds."""
        for number, seconds in enumerate((20, 70)):
            data = content(12 * CHUNK, number)
            self.sleep_in(self.client.write_bytes(f"/{number}", data), seconds)
            self.assertEqual(self.read(f"/{number}"), data)

    def test_with_the_whole_grid(self) -> None:
        """An upload resumes after the client and the whole grid were suspended, as on a laptop."""
        self.set_speed(1e6)
        writing = self.begin(self.client.write_bytes("/f", content(12 * CHUNK)))
        self.grid.advance(0.5)
        self.assertFalse(writing.called)
        for machine in self.grid.machines:
            machine.pause()
        self.clock.pause()
        self.grid.network.pause("client-1")
        self.grid.advance(1200)
        for machine in self.grid.machines:
            machine.resume()
        self.clock.resume()
        self.grid.network.resume("client-1")
        self.set_speed(BYTES_PER_SECOND)
        self.grid.wait(writing, seconds=20)

    def test_download(self) -> None:
        """A download resumes after the client was suspended for 20 or 200 seconds."""
        data = content(12 * CHUNK)
        self.put("/f", data)
        for seconds in (20, 200):
            self.assertEqual(self.sleep_in(self.client.read_bytes("/f"), seconds), data)

    def test_waiting_for_a_head(self) -> None:
        """Time spent suspended does not count towards a request's timeout."""
        for head in self.grid.heads:
            self.grid.network.cut("client-1", head.name)
        asked = self.begin(self.client.stat("/"))
        self.grid.advance(10)
        self.clock.pause()
        self.grid.network.pause("client-1")
        self.grid.advance(100)
        for head in self.grid.heads:
            self.grid.network.reconnect("client-1", head.name)
        self.clock.resume()
        self.grid.network.resume("client-1")
        self.assertTrue(self.grid.wait(asked, seconds=20).is_folder)
