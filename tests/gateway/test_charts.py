"""Tests for the data behind the web page's charts."""

from __future__ import annotations

from typing import Any

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from filegrid.gateway.latencies import Latencies
from filegrid.gateway.page.charts import buckets, latency_quantile, point
from filegrid.http.messages import Answer, Request


class Curves(SynchronousTestCase):
    def test_latency_quantile(self) -> None:
        """The latency quantile covers only the requests since the previous sample."""
        now = 0.0
        latencies = Latencies(lambda: now)

        async def answer(request: Request) -> Answer:
            nonlocal now
            now += float(request.target)
            return Answer()

        def ask(seconds: float, times: int) -> None:
            for _ in range(times):
                request = Request(method="GET", target=str(seconds).encode())
                handler = latencies.measured("files", answer)
                self.successResultOf(Deferred.fromCoroutine(handler(request)))

        ask(20, 100)
        before = buckets(latencies.families())
        self.assertIsNone(latency_quantile(before, before))
        ask(0.02, 90)
        ask(0.2, 10)
        value = latency_quantile(before, buckets(latencies.families()))
        assert value is not None
        self.assertTrue(0.1 < value <= 0.25, value)
        ask(100, 900)  # above the largest bucket
        self.assertEqual(latency_quantile(before, buckets(latencies.families())), 30)

    def test_point(self) -> None:
        """Servers on one machine are counted once, and unknown values are None."""

        def server(name: str, address: str, rate: float, state: str = "live") -> dict[str, Any]:
            rates = {"network_bytes_per_second": rate, "disk_bytes_per_second": 2 * rate}
            return {"name": name, "address": address, "state": state, **rates}

        servers = [server("a", "x:1", 5), server("b", "x:2", 6), server("c", "[::1]:1", 1)]
        servers.append(server("d", "y:1", 100, "dead"))
        short = [{"replicas": 1, "chunks": 4}, {"replicas": 2, "chunks": 3}]
        status = {"leader": "head-1", "chunk_servers": servers, "chunks": {"short": short}}
        self.assertEqual(point(9, status, 0.1, None), (9, 7, 14, 0.1, None, 0, 4, 3))
        unknown = (9, None, None, None, 0.2, None, None, None)
        self.assertEqual(point(9, {**status, "leader": None}, 0.1, 0.2), unknown)
        self.assertEqual(point(9, None, 4.0, 0.2), unknown)
