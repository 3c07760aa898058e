"""Replica placement, as a pure function of the head's view of the chunk servers.

Invariants: no server gets two replicas of a chunk; at least two racks are used if two are
available; and only live servers with free space are chosen. Within those rules, servers with more
free space and fewer transfers are more likely. The choice is random so that a new, empty server is
not flooded by all writers at once.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, replace

from filegrid.model import rack_distance

SPARE_FRACTION = 0.02
"""The fraction of a server's capacity that is reserved for repair and removal (R22)."""


def has_room(left_bytes: int, capacity_bytes: int) -> bool:
    """Return whether `left_bytes` of free space is at least the share of a server's capacity that
    is reserved for repair and removal.
    """
    return left_bytes >= capacity_bytes * SPARE_FRACTION


@dataclass(frozen=True, slots=True, kw_only=True)
class Candidate:
    """A live, writable chunk server that placement may choose."""

    name: str
    rack: str
    capacity_bytes: int
    free_bytes: int
    transfers: int = 0

    def has_room(self, chunk_bytes: int) -> bool:
        return has_room(self.free_bytes - chunk_bytes, self.capacity_bytes)

    @property
    def weight(self) -> float:
        return self.free_bytes / (1 + self.transfers)

    def apart(self) -> Candidate:
        """Return a copy of this candidate whose rack is its own name, so that placement spreads
        replicas by host instead of by rack.
        """
        return replace(self, rack=self.name)


def place(
    candidates: Iterable[Candidate],
    count: int,
    *,
    chunk_bytes: int,
    random: random.Random,
    holders: Collection[str] = (),
    holder_racks: Iterable[str] = (),
    exclude: Collection[str] = (),
) -> list[Candidate]:
    """Choose servers for `count` new replicas of one chunk, or fewer if too few are eligible.

    :param holders: the servers that already have a replica, live or not.
    :param holder_racks: the racks of the live holders.
    :param exclude: servers on which the caller's last attempt failed.
    """
    left = [
        candidate
        for candidate in candidates
        if candidate.name not in holders
        and candidate.name not in exclude
        and candidate.has_room(chunk_bytes)
    ]
    in_rack = Counter(holder_racks)
    chosen: list[Candidate] = []
    while left and len(chosen) < count:
        # Prefer the racks with the fewest replicas so far. That uses a second rack immediately, and
        # spreads evenly over more.
        fewest = min(in_rack[candidate.rack] for candidate in left)
        eligible = [candidate for candidate in left if in_rack[candidate.rack] == fewest]
        pick = random.choices(eligible, [max(one.weight, 1.0) for one in eligible])[0]
        left.remove(pick)
        in_rack[pick.rack] += 1
        chosen.append(pick)
    return chosen


def pipeline_order(
    chosen: Iterable[Candidate], rack: str, racks: Mapping[str, str]
) -> list[Candidate]:
    """Order the servers nearest first, so that a write pipeline crosses racks as rarely as
    possible.

    :param rack: the writer's rack, or "" to start from the first server.
    :param racks: the rack of each server.
    """
    left, ordered = list(chosen), list[Candidate]()
    while left:
        nearest = min(left, key=lambda one: rack_distance(rack, racks[one.name]) if rack else 0)
        left.remove(nearest)
        ordered.append(nearest)
        rack = racks[nearest.name]
    return ordered
