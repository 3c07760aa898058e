"""Metric families and their Prometheus text format.

There is no registry: each scrape builds the families from the current state.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal, TypeAlias

if TYPE_CHECKING:
    from prometheus_client.core import Metric

Kind: TypeAlias = Literal["gauge", "counter", "histogram"]

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"


@dataclass(slots=True)
class Family:
    """One metric, with a sample for each combination of its labels.

    :ivar name: the metric's name, which ends in its base unit, or in ``_total`` for a counter.
    :ivar help: a one-line description.
    """

    name: str
    help: str
    kind: Kind = "gauge"
    samples: list[tuple[str, Mapping[str, str], float]] = field(default_factory=list)
    """The name suffix, the labels and the value of each sample."""

    def add(self, value: float | None, suffix: str = "", /, **labels: str) -> None:
        """Add a sample, unless the value is None (unknown)."""
        if value is not None:
            self.samples.append((suffix, labels, value))


def sample(name: str, help: str, value: float | None, kind: Kind = "gauge") -> Family:
    """Return a metric with a single sample and no labels."""
    family = Family(name, help, kind)
    family.add(value)
    return family


def exposition(families: Iterable[Family]) -> bytes:
    """Render metrics in the Prometheus text format, omitting those without samples."""
    # Imported late: clients also count metrics but never export them, and should start quickly.
    from prometheus_client import generate_latest

    return generate_latest(_Collected(families))


class _Collected:
    """An adapter that :func:`prometheus_client.generate_latest` accepts as a registry."""

    def __init__(self, families: Iterable[Family]) -> None:
        self._families = families

    def collect(self) -> Iterator[Metric]:
        from prometheus_client.core import Metric, Sample

        for family in self._families:
            if family.samples:
                metric = Metric(family.name.removesuffix("_total"), family.help, family.kind)
                metric.samples = [
                    Sample(family.name + suffix, dict(labels), value)
                    for suffix, labels, value in family.samples
                ]
                yield metric
