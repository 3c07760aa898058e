"""Tests for the Prometheus text format and the latency histograms."""

from __future__ import annotations

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import NoSuchPath
from filegrid.gateway.latencies import Latencies
from filegrid.http.messages import Answer, HttpError, Request
from filegrid.monitoring.exposition import Family, exposition


class ExpositionTests(SynchronousTestCase):
    def test_text(self) -> None:
        """A family has one header, label values are escaped, and unknown values are omitted."""
        family = Family("a_bytes", "Of a.")
        family.add(1 << 40, disk='/srv/"a\\b"\n')
        family.add(None, disk="/srv/b")
        family.add(True)
        self.assertEqual(
            exposition([family, Family("empty", "Nothing.")]).decode(),
            "# HELP a_bytes Of a.\n# TYPE a_bytes gauge\n"
            'a_bytes{disk="/srv/\\"a\\\\b\\"\\n"} 1.099511627776e+12\na_bytes 1.0\n',
        )


class LatencyTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.latencies = Latencies(self.clock.seconds)
        self.handle = self.latencies.measured("files", self.wait)

    async def wait(self, request: Request) -> Answer:
        self.waiting = Deferred[Answer]()
        return await self.waiting

    def ask(self, method: str, seconds: float, outcome: Answer | Exception) -> None:
        asking = Deferred.fromCoroutine(self.handle(Request(method=method, target=b"/")))
        self.clock.advance(seconds)
        if isinstance(outcome, Answer):
            self.waiting.callback(outcome)
            self.successResultOf(asking)
        else:
            self.waiting.errback(outcome)
            self.failureResultOf(asking, type(outcome))

    def test_counted(self) -> None:
        """Buckets are cumulative, errors count by status, and cancelled requests are not counted.

        Unknown methods share one label, so clients cannot create new series.
        """
        self.ask("GET", 0.0625, Answer())
        self.ask("GET", 60, Answer(status=206))
        self.ask("GET", 0, NoSuchPath("nothing", "/a"))
        self.ask("GET", 5, CancelledError())
        self.ask("BREW", 0, HttpError(405, "no"))
        self.ask("STEEP", 0, ZeroDivisionError())
        lines = exposition(self.latencies.families()).decode().splitlines()
        get = 'door="files",method="GET"'
        within = 'filegrid_request_seconds_bucket{{door="files",le="{}",method="GET"}} {}'
        for line in (
            within.format("0.05", 1.0),
            within.format("0.1", 2.0),
            within.format("30", 2.0),
            within.format("+Inf", 3.0),
            f"filegrid_request_seconds_sum{{{get}}} 60.0625",
            f"filegrid_request_seconds_count{{{get}}} 3.0",
            'filegrid_request_seconds_count{door="files",method="other"} 2.0',
            'filegrid_answers_total{door="files",status="2xx"} 2.0',
            'filegrid_answers_total{door="files",status="4xx"} 2.0',
            'filegrid_answers_total{door="files",status="5xx"} 1.0',
        ):
            self.assertIn(line, lines)
