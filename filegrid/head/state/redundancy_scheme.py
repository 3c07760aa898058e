"""Redundancy schemes: how a stored chunk is protected against the loss of servers.

The API, the wire and SQLite encode a scheme as the integer `replication`. Placement, repair and
status work with the decoded value, and ask it instead of comparing counts themselves.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from typing import TypeAlias

from filegrid.model import MAX_REPLICATION


@dataclass(frozen=True, slots=True)
class Replicated:
    """Identical copies of a chunk, each on a different server."""

    replicas: int

    def encode(self) -> int:
        """Return the integer `replication` that encodes this scheme on the wire and on disk."""
        return self.replicas

    def write_quorum(self, min_replicas: int) -> int:
        """Return how many servers must have a new chunk on disk before it is published (R16)."""
        return min(min_replicas, self.replicas)

    def is_critical(self, available: int) -> bool:
        """Return whether a chunk with `available` replicas has lost all of its redundancy."""
        return available == 1 < self.replicas


RedundancyScheme: TypeAlias = Replicated


@lru_cache(maxsize=MAX_REPLICATION + 1)  # millions of chunk records share a few instances
def decode_scheme(replication: int) -> RedundancyScheme:
    """Decode the integer `replication` of a request, setting or row into a redundancy scheme."""
    return Replicated(replication)


UNREFERENCED = decode_scheme(0)
"""The redundancy scheme of a chunk that no file refers to."""
