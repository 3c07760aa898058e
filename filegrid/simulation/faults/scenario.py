"""Scenarios, and the fault schedule that a seed determines before a run starts."""

from __future__ import annotations

import random
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, TypeVar

from filegrid.config.settings import ChunkSettings, ElectionSettings, HealthSettings, RepairSettings

FAULTS = (
    *("kill-head", "crash-head", "pause-head", "isolate-head", "part-heads", "deafen-head"),
    *("mute-head", "slow-head", "break-head-disk", "hang-head-disk", "wipe-head", "hand-over"),
    *("kill-chunk", "crash-chunk", "stop-chunk", "pause-chunk", "isolate-chunk", "deafen-chunk"),
    *("mute-chunk", "slow-chunk", "break-chunk-disk", "hang-chunk-disk", "wipe-chunk", "rot"),
    *("fill-disk", "drain", "add-chunk", "remove-chunk", "add-head", "remove-head", "balance"),
    *("repair-now", "kill-health", "pause-health", "isolate-health"),
    *("cut-clients", "splits", "flap", "reset", "power", "wall-clock", "old-head"),
    *("unmount-disk", "old-chunk", "wear", "slow-head-disk", "slow-chunk-disk"),
    *("narrow", "roll", "fill-heads", "part-servers", "upgrade-head"),
    *("starve-head", "starve-chunk", "isolate-rack", "full-head"),
)
"""The kinds of faults, by their names in `filegrid simulate --faults`. Head faults are
likeliest.
"""

_WEIGHTS = {kind: 3 if "head" in kind else 2 if "chunk" in kind else 1 for kind in FAULTS}

T = TypeVar("T")


@dataclass(frozen=True, slots=True, kw_only=True)
class Scenario:
    """The parameters of a simulation run, except for the seed.

    :ivar seconds: the simulated length of the fault phase; the recovery phase is extra.
    :ivar disks: the number of disks of each chunk server.
    :ivar seconds_per_strike: the mean time between faults; some runs use a much shorter one.
    :ivar strikes: the numbers of the faults to inject, or None for all.
    :ivar sections: the sections of the node settings that differ from the defaults, by name.
    :ivar is_first_release: whether the heads start with release 0.1.0.
    :ivar drill: the key in `checkers.DRILLS` of the final drill; if empty, the seed chooses.
    :ivar has_guest: whether to add a client with limited permissions; 0.1.0 heads do not support
        it.
    :ivar has_copies: whether clients also copy and concatenate files.
    :ivar has_edits: whether clients also edit files in place, as the mount does.
    :ivar has_owner: whether to add a client that sets permission bits.
    :ivar inline_bytes: the size of the largest file that is stored inline.
    :ivar varied: whether each seed chooses its own grid size, timing and fault rate, because
        different grids expose different bugs.
    """

    seconds: float = 600.0
    seconds_per_strike: float = 10.0
    heads: int = 3
    health: int = 3
    chunk_servers: int = 5
    disks: int = 1
    racks: int = 3
    replication: int = 3
    min_replicas: int = 2
    clients: int = 4
    faults: Sequence[str] = FAULTS
    strikes: frozenset[int] | None = None
    sections: Mapping[str, Any] = field(default_factory=dict)
    is_first_release: bool = False
    drill: str = ""
    has_guest: bool = False
    has_copies: bool = False
    has_edits: bool = False
    has_owner: bool = False
    inline_bytes: int = 4096
    varied: bool = False

    def of(self, seed: int) -> Scenario:
        """Return this scenario with the varied parameters chosen by `seed`."""
        if not self.varied:
            return self
        rng = random.Random(f"{seed} sizes")
        chunk_servers = rng.choice((3, 4, 5, 6, 9))
        is_first_release = random.Random(f"{seed} release").random() < 0.3
        return replace(
            self,
            seconds_per_strike=self.seconds_per_strike * rng.choice((0.5, 1, 2)),
            heads=rng.choice((1, 3, 3, 5)),
            health=rng.choice((0, 1, 3, 3, 5)),
            chunk_servers=chunk_servers,
            racks=rng.choice((1, 2, 3, 4)),
            replication=min(rng.choice((1, 2, 2, 3, 3, 4)), chunk_servers),
            clients=rng.choice((2, 4, 8)),
            disks=rng.choice((1, 1, 2, 3)),
            min_replicas=rng.choice((1, 2, 2)),
            sections={**self.sections, **_draw_timing(rng)},
            is_first_release=is_first_release,
            has_guest=not is_first_release and random.Random(f"{seed} some rights").random() < 0.2,
            has_copies=random.Random(f"{seed} copies").random() < 0.5,
            has_edits=random.Random(f"{seed} edits").random() < 0.5,
            has_owner=random.Random(f"{seed} attributes").random() < 0.3,
            inline_bytes=random.Random(f"{seed} inline").choice((0, 300, 4096, 16384)),
            varied=False,
        )


def _draw_timing(rng: random.Random) -> dict[str, Any]:
    """Choose random timing settings for leases, probes, heartbeats and repair."""
    heartbeat_seconds = rng.choice((0.3, 1.0, 1.0, 2.0))
    suspect_seconds = 2.5 * heartbeat_seconds
    return {
        "election": ElectionSettings(lease_seconds=rng.choice((0.5, 1.0, 1.0, 2.0, 3.0))),
        "health": HealthSettings(
            probe_seconds=rng.choice((0.1, 0.2, 0.5, 1.0)),
            silent_seconds=rng.choice((0.7, 1.5, 3.0)),
            stuck_seconds=rng.choice((1.0, 3.0, 6.0)),
        ),
        "chunk": ChunkSettings(
            heartbeat_seconds=heartbeat_seconds,
            suspect_seconds=suspect_seconds,
            dead_seconds=suspect_seconds + rng.choice((1.0, 3.0, 8.0)),
            maintenance_seconds=rng.choice((0.0, 5.0, 60.0)),
        ),
        "repair": RepairSettings(
            mib_per_second=rng.choice((0.0, 1.0, 200.0)),
            restraint_seconds=rng.choice((0.0, 5.0, 15.0)),
        ),
    }


@dataclass(frozen=True, slots=True, kw_only=True)
class ScheduledFault:
    """A scheduled fault.

    :ivar at: the simulated time of the fault, in seconds since the start of the fault phase.
    :ivar whom: a number from 0 to 1 that selects the target among the machines present at that
        time.
    :ivar seconds: the duration of the fault.
    :ivar amount: a number from 0 to 1 that selects the severity or variant, depending on the kind.
    """

    number: int
    at: float
    kind: str
    whom: float
    seconds: float
    amount: float


def fault_numbers(scenario: Scenario, seed: int) -> list[int]:
    """Return the numbers of all faults of a run."""
    return [one.number for one in schedule_faults(scenario.of(seed), seed)]


def schedule_faults(scenario: Scenario, seed: int) -> list[ScheduledFault]:
    """Return a run's faults in order. Omitting some faults does not affect the others."""
    rng = random.Random(f"{seed} strikes")
    weights = [_WEIGHTS[kind] for kind in scenario.faults]
    gap_seconds = scenario.seconds_per_strike / rng.choice((1, 1, 3, 8))
    strikes: list[ScheduledFault] = []
    at = rng.expovariate(1 / gap_seconds)
    while at < scenario.seconds and scenario.faults:
        strikes.append(
            ScheduledFault(
                number=len(strikes) + 1,
                at=at,
                kind=rng.choices(scenario.faults, weights)[0],
                whom=rng.random(),
                seconds=rng.choice((0.05, 0.5, 1, 2, 3, 8)) * rng.uniform(0.5, 1.5),
                amount=rng.random(),
            )
        )
        at += rng.expovariate(1 / gap_seconds)
    if scenario.strikes is not None:
        strikes = [one for one in strikes if one.number in scenario.strikes]
    return strikes


def pick(choices: Sequence[T], whom: float) -> T | None:
    """Return one of the choices, or None if there are none.

    :param whom: a number from 0 to 1 that selects the choice.
    """
    return choices[int(whom * len(choices))] if choices else None
