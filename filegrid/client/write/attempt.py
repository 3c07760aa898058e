"""The result of one attempt to store a chunk, by batch or by pipeline."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import NamedTuple

from filegrid.errors import GridError
from filegrid.model import Chunk


class Attempt(NamedTuple):
    """Which chunk servers stored a chunk. The chunk writer decides whether that is enough."""

    chunk: Chunk | None
    """The chunk under the id that this attempt used; None if no replica is usable."""
    replicas: int
    """The number of servers on which the chunk is durable."""
    required_replicas: int
    failures: Mapping[str, GridError]
    """The error of each server that failed."""
    error: GridError | None = None
    """The error to raise if the attempt failed; None to report only that too few replicas were
    stored.
    """
    avoid: Collection[str] = ()
    """Servers to leave out of the next placement if this attempt failed."""
    retry_after_seconds: float = 0.0
