"""A base class for tests that run a simulated grid, and a generator of test data."""

from __future__ import annotations

import gc
import itertools
import random
from collections.abc import Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any, TypeVar
from unittest import TestResult

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from filegrid.chunk.service import ChunkServer
from filegrid.client.grid import GridClient
from filegrid.errors import GridError
from filegrid.head.api import files
from filegrid.head.servers import internal_session
from filegrid.head.state import sessions, view
from filegrid.model import Chunk, Role
from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire.head_pb2 import ManifestPage, Status
from filegrid.protocol.wire.values_pb2 import Node
from filegrid.simulation.disk_contents import stored_chunks
from filegrid.simulation.grid import SIMULATED_SIZES, Machine, SimulatedGrid

T = TypeVar("T")

CHUNK = 256 * 1024


def content(length: int, seed: int = 1) -> bytes:
    """Return pseudo-random bytes in which no two blocks are equal."""
    return random.Random(seed).randbytes(length)


TESTS_PER_LOOK = 20
"""The number of tests between full garbage collections, which include frozen objects."""

_tests = itertools.count()


def _pass_over_what_is_there() -> None:
    """Freeze existing objects so that the garbage collector skips them.

    Scanning modules and the leftovers of earlier tests would take most of each collection's time.
    """
    if next(_tests) % TESTS_PER_LOOK == 0:
        gc.unfreeze()
    gc.collect()
    gc.freeze()


class _Later:
    """A test result wrapper that defers errors and failures until :meth:`tell` is called."""

    def __init__(self, result: Any) -> None:
        self._result = result
        self._failed: list[partial[None]] = []

    def __getattr__(self, name: str) -> Any:
        said = getattr(self._result, name)
        return partial(self._keep, said) if name in ("addError", "addFailure") else said

    def _keep(self, say: Callable[..., None], *arguments: Any) -> None:
        self._failed.append(partial(say, *arguments))

    def tell(self) -> None:
        for say in self._failed:
            say()


class GridCase(SynchronousTestCase):
    """A test case with its own simulated grid, seeded from the test id so that runs are
    repeatable.
    """

    settings: dict[str, int] = {}
    sections: dict[str, Any] = {}
    heads = 1
    health = 0
    chunk_servers = 5
    racks = 3
    disks = 1
    log_sizes = SIMULATED_SIZES

    def run(self, result: TestResult | None = None) -> None:
        """Run the test, and report failures only after the grid has stopped.

        A running grid treats every Deferred as its own, so the Deferreds that a trial worker uses
        to report results would never fire.
        """
        told = _Later(result)
        SynchronousTestCase.run(self, told)
        told.tell()

    def setUp(self) -> None:
        _pass_over_what_is_there()
        self.grid = SimulatedGrid(
            seed=sum(self.id().encode()),
            heads=self.heads,
            health=self.health,
            chunk_servers=self.chunk_servers,
            racks=self.racks,
            disks=self.disks,
            log_sizes=self.log_sizes,
            sections=self.sections,
            **self.settings,
        )
        self.grid.start()
        self.client = self.new_client("client-1")

    def tearDown(self) -> None:
        self.run_(self.client.close())
        gc.collect()  # so that an unhandled error fails this test, not a later one
        self.grid.end()

    def new_client(
        self, name: str, timeout_seconds: float = 30.0, role: Role = Role.CLIENT
    ) -> GridClient:
        runtime, identity = self.grid.client_runtime(name, role)
        return GridClient(
            runtime, identity, [*self.grid.head_addresses], timeout_seconds=timeout_seconds
        )

    def shorten_sessions(self, seconds: int) -> None:
        """Shorten the lease of new sessions, since simulating a full lease is slow."""
        for module in (sessions, view, files, internal_session):
            self.patch(module, "SESSION_LEASE_MS", 1000 * seconds)

    def run_(self, work: Coroutine[Deferred[Any], Any, T], seconds: float = 120.0) -> T:
        return self.grid.run(work, seconds=seconds)

    def begin(self, work: Coroutine[Deferred[Any], Any, T]) -> Deferred[T]:
        return Deferred.fromCoroutine(work)

    def put(self, path: str, data: bytes, **options: Any) -> None:
        self.run_(self.client.write_bytes(path, data, **options))

    def read(self, path: str) -> bytes:
        return self.run_(self.client.read_bytes(path))

    def status(self) -> Status:
        return self.run_(self.client.access.session.call(head_pb2.GetStatus(), Status))

    def manifest(self, path: str) -> ManifestPage:
        session = self.client.access.session
        node = self.run_(session.call(head_pb2.Stat(path=path), Node))
        request = head_pb2.Manifest(content_id=node.content_id)
        return self.run_(session.call(request, ManifestPage))

    def holders(self, path: str, index: int = 0) -> list[str]:
        return [one.server for one in self.manifest(path).chunks[index].replicas]

    def flip(self, path: str, server: str, index: int = 0, offset: int = 100) -> None:
        """Corrupt one byte of a replica on its disk."""
        chunk = Chunk.from_wire(self.manifest(path).chunks[index].chunk)
        machine = self.grid.machine(server)
        assert isinstance(machine.node, ChunkServer)
        (place,) = machine.node._store.locate([chunk])
        assert not isinstance(place, GridError), place
        file, start = place
        machine.disk.flip_bits(str(Path("/data") / file), start + offset)

    def stored_chunks(self, machine: Machine) -> set[str]:
        """Return the ids of the chunks on a server's disk, even if the server is down."""
        return {chunk_id.hex() for chunk_id in stored_chunks(machine)}

    def all_stored(self) -> set[str]:
        return set().union(*(self.stored_chunks(one) for one in self.grid.chunk_servers))

    def until_healthy(self, seconds: float = 60.0) -> float:
        """Advance time until every chunk is fully replicated, and return the seconds elapsed."""
        begun = self.grid.clock.seconds()
        while True:
            counts = self.status().chunks
            if counts.healthy == counts.total and not counts.repairing:
                return self.grid.clock.seconds() - begun
            if self.grid.clock.seconds() - begun > seconds:
                self.fail(f"not healthy after {seconds} s: {counts}")
            self.grid.advance(0.5)
