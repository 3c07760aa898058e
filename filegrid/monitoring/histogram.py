"""A Prometheus histogram of durations."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from itertools import accumulate

from filegrid.monitoring.exposition import Family


class Histogram:
    """The durations observed since the process started, counted in buckets.

    :param labels: the label names. Series are never removed, so the label values must come from a
        small set that clients cannot extend.
    :param bounds: the upper bounds of the buckets, in seconds.
    """

    def __init__(self, name: str, help: str, labels: Sequence[str], bounds: Sequence[float]):
        self._name = name
        self._help = help
        self._labels = labels
        self._bounds = bounds
        self._series: dict[tuple[str, ...], list[float]] = {}  # bucket counts, then the sum

    def add(self, seconds: float, *values: str) -> None:
        """Record a duration under the label values `values`."""
        series = self._series.get(values)
        if series is None:
            series = self._series[values] = [0.0] * (len(self._bounds) + 2)
        series[bisect_left(self._bounds, seconds)] += 1
        series[-1] += seconds

    def family(self) -> Family:
        family = Family(self._name, self._help, "histogram")
        ends = [*(f"{bound:g}" for bound in self._bounds), "+Inf"]
        for values, (*counts, total) in sorted(self._series.items()):
            labels = dict(zip(self._labels, values, strict=True))
            for end, count in zip(ends, accumulate(counts), strict=True):
                family.add(count, "_bucket", **labels, le=end)
            family.add(total, "_sum", **labels)
            family.add(sum(counts), "_count", **labels)
        return family
