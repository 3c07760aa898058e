"""Measure the latency and the status codes of the gateway's responses."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from twisted.internet.defer import CancelledError

from filegrid.errors import GridError
from filegrid.http.messages import Answer, Handler, HttpError, Request
from filegrid.http.statuses import answer_to
from filegrid.monitoring.exposition import Family
from filegrid.monitoring.histogram import Histogram

BOUNDS = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0)
"""The upper bounds of the histogram buckets in seconds, from a cached read to a client timeout."""

_METHODS = {"GET", "HEAD", "PUT", "POST", "DELETE"}
"""The methods that get their own label. Others count as "other", since clients can invent any
number.
"""


class Latencies:
    """The request metrics of one gateway since it started.

    :param now: returns the time of a monotonic clock, in seconds.
    """

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._durations = Histogram(
            "filegrid_request_seconds",
            "Time from a request's headers to the first byte of its response.",
            ("door", "method"),
            BOUNDS,
        )
        self._answers: dict[tuple[str, int], int] = {}

    def measured(self, door: str, handler: Handler) -> Handler:
        """Wrap a handler so that the latency and status of its responses are recorded.

        :param door: the metric label that names the API, such as "s3" or "files".
        """

        async def handle(request: Request) -> Answer:
            began = self._now()
            status: int | None = 500
            try:
                answer = await handler(request)
                status = answer.status
            except (HttpError, GridError) as error:
                status = answer_to(error).status
                raise
            except CancelledError:
                status = None  # the client disconnected and gets no response
                raise
            finally:
                if status is not None:
                    self._add(door, request.method, status, self._now() - began)
            return answer

        return handle

    def _add(self, door: str, method: str, status: int, seconds: float) -> None:
        self._durations.add(seconds, door, method if method in _METHODS else "other")
        group = (door, status // 100)
        self._answers[group] = self._answers.get(group, 0) + 1

    def families(self) -> Iterator[Family]:
        yield self._durations.family()
        answers = Family("filegrid_answers_total", "Responses, by status class.", "counter")
        for (door, digit), count in sorted(self._answers.items()):
            answers.add(count, door=door, status=f"{digit}xx")
        yield answers
