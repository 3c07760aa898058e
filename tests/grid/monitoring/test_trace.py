"""Test request tracing, which accounts for a request's time from the client to the disks."""

from __future__ import annotations

from collections.abc import Coroutine, Sequence
from typing import Any, TypeVar

from twisted.internet.defer import Deferred
from twisted.logger import LogEvent, capturedLogs

from filegrid.chunk.service import ChunkServer
from filegrid.protocol.wire.trace_pb2 import Spent
from filegrid.simulation.grid import Machine
from filegrid.trace import Trace, current, enter
from tests.grid.case import CHUNK, GridCase, content

T = TypeVar("T")


def calls(spent: Spent) -> dict[str, list[Spent.Asked]]:
    """Return a trace's outgoing requests, grouped by call name."""
    found: dict[str, list[Spent.Asked]] = {}
    for one in spent.asked:
        found.setdefault(one.call, []).append(one)
    return found


def parts(spent: Spent) -> set[str]:
    return {one.name for one in spent.parts}


def slow(events: Sequence[LogEvent]) -> list[LogEvent]:
    """Return the log events that report slow requests."""
    return [event for event in events if "seconds" in event]


class Traces(GridCase):
    chunk_servers = 3

    def setUp(self) -> None:
        super().setUp()
        self.put("/before", b"it knows the grid")

    def traced(self, work: Coroutine[Deferred[Any], Any, T]) -> tuple[Trace, Spent]:
        """Run ``work`` as one fully traced request, and return its trace and time breakdown."""
        trace = self.client.access.runtime.tracer.begin(wants_all=True)

        async def whole() -> None:
            enter(trace)
            await work

        self.run_(whole())
        self.assertIsNone(current(), "it is nobody else's")
        return trace, trace.spent(trace.now() - trace.began_at)

    def be_slow(self, machine: Machine) -> None:
        """Make each disk operation of a server take one second, twice its slow request
        threshold.
        """
        assert isinstance(machine.node, ChunkServer)
        machine.work_seconds = 1.0
        machine.node._runtime.tracer.slow_seconds = 0.5

    def test_write(self) -> None:
        """A write's trace includes the head's commit and every server in the pipeline."""
        _, spent = self.traced(self.client.write_bytes("/a", content(2 * CHUNK)))
        (publish,) = calls(spent)["publish"]
        self.assertEqual((publish.node, publish.times), ("head-1", 1))
        self.assertLessEqual({"queue", "log", "majority"}, parts(publish.slowest))
        servers = set()
        behind = calls(spent)["write_chunk"]
        while behind:
            servers |= {one.node for one in behind}
            self.assertLessEqual({"disk", "hashing"}, parts(behind[0].slowest))
            behind = calls(behind[0].slowest).get("write_chunk", [])
        self.assertEqual(len(servers), 3)

    def test_together(self) -> None:
        """A batched call appears in the trace of every request in the batch."""
        clients = [self.traced_alone(f"/{number}") for number in range(5)]
        for trace in [self.run_(one) for one in clients]:
            found = calls(trace.spent(1))
            self.assertEqual(len(found["store_chunks"]), 3)
            self.assertTrue(found.keys() & {"publish", "change_many"})

    async def traced_alone(self, path: str) -> Trace:
        trace = self.client.access.runtime.tracer.begin()
        enter(trace)
        await self.client.write_bytes(path, b"small")
        return trace

    def test_slow_disk(self) -> None:
        """Only the server with the slow disk logs a slow request, under the request's id."""
        machine = self.grid.chunk_servers[0]
        for one in self.grid.chunk_servers:
            self.be_slow(one)
            if one is not machine:
                one.work_seconds = 0.0
        with capturedLogs() as events:
            trace, _ = self.traced(self.client.write_bytes("/a", content(CHUNK)))
        (event,) = slow(events)
        self.assertEqual((event["request"], event["what"]), (trace.name, "write_chunk"))
        self.assertGreater(event["seconds"], 1)
        self.assertRegex(event["spent"], r"\bqueue \d")

    def test_without_id(self) -> None:
        """Background work, which has no request id, is never logged as a slow request."""
        self.be_slow(self.grid.chunk_servers[0])
        with capturedLogs() as events:
            self.grid.advance(10)
        self.assertEqual(slow(events), [])
