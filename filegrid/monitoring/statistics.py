"""Summary statistics for measurements: medians, ranges and percentiles."""

from __future__ import annotations

import statistics
from collections.abc import Sequence
from typing import TypeAlias

Figures: TypeAlias = dict[str, float]

PERCENTILES = (("p50", 0.5), ("p99", 0.99), ("p999", 0.999))


def spread(values: Sequence[float]) -> Figures:
    """Return the count, median, minimum and maximum of one or more runs."""
    return {
        "runs": len(values),
        "median": rounded(statistics.median(values)),
        "least": rounded(min(values)),
        "most": rounded(max(values)),
    }


def percentiles(values: Sequence[float]) -> Figures:
    """Return the nearest-rank percentiles and the maximum of one or more values."""
    ordered = sorted(values)
    last = len(ordered) - 1
    found = {name: rounded(ordered[round(share * last)]) for name, share in PERCENTILES}
    return found | {"most": rounded(ordered[-1])}


def rounded(value: float) -> float:
    """Round to four significant digits, beyond which measurements are noise."""
    return float(f"{value:.4g}")
