"""The objects that make up a head's view of the chunk servers."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from filegrid.config.settings import Settings
from filegrid.head.servers.capacity import Capacity
from filegrid.head.servers.liveness import Liveness
from filegrid.head.servers.locations import Locations
from filegrid.head.servers.redundancy import RedundancyTracker
from filegrid.head.servers.registry import ServerRegistry
from filegrid.head.servers.repair_delay import RepairDelay
from filegrid.head.servers.roster import Roster
from filegrid.head.state.redundancy_scheme import decode_scheme
from filegrid.head.state.view import NamespaceView
from filegrid.protocol.wire.journal_pb2 import Entry, Outcome
from filegrid.runtime import Runtime

_SERVER_COMMANDS = frozenset({"register_server", "set_standing"})
"""The log commands that change the registry of chunk servers."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Fleet:
    """The chunk server state that repair, status and the request handlers share.

    :ivar roster: the known servers, their liveness, and the links to them.
    :ivar capacity: which servers accept writes, and their free space.
    :ivar registry: the logged facts about servers: their racks, and which are being drained.
    :ivar locations: the replicas that each server holds.
    :ivar redundancy: the chunks with too few or too many replicas.
    :ivar repair_delay: delays repair when many servers vanish at once.
    """

    roster: Roster
    capacity: Capacity
    registry: ServerRegistry
    locations: Locations
    redundancy: RedundancyTracker
    repair_delay: RepairDelay

    @classmethod
    def of(
        cls,
        runtime: Runtime,
        settings: Settings,
        namespace: NamespaceView,
        *,
        max_gap_seconds: float,
    ) -> Fleet:
        """Create the head's view of the chunk servers that the log lists. Their replicas and load
        come later, from their reports.

        :param max_gap_seconds: passed to :class:`.liveness.Liveness`.
        """
        liveness = Liveness(
            suspect_seconds=settings.chunk.suspect_seconds,
            dead_seconds=settings.chunk.dead_seconds,
            max_gap_seconds=max_gap_seconds,
        )
        locations, registry = Locations(), ServerRegistry(namespace)
        redundancy = RedundancyTracker(
            namespace, locations, liveness, registry, runtime.clock.seconds
        )
        repair_delay = RepairDelay(settings.repair.restraint_seconds)
        roster = Roster(
            runtime,
            liveness=liveness,
            locations=locations,
            redundancy=redundancy,
            registry=registry,
            repair_delay=repair_delay,
            heartbeat_seconds=settings.chunk.heartbeat_seconds,
            suspect_seconds=settings.chunk.suspect_seconds,
            maintenance_seconds=settings.chunk.maintenance_seconds,
        )
        return cls(
            roster=roster,
            capacity=Capacity(roster, registry),
            registry=registry,
            locations=locations,
            redundancy=redundancy,
            repair_delay=repair_delay,
        )

    def applied(self, entries: Sequence[Entry], outcomes: Sequence[Outcome]) -> None:
        """Queue the chunks and servers that these log entries affect for re-evaluation."""
        kinds = {entry.command.WhichOneof("change") for entry in entries}
        if not kinds.isdisjoint(_SERVER_COMMANDS):
            for name in self.registry.refresh():
                self.redundancy.scan_server(name)
        if "set_policy" in kinds:
            changes = [entry.command.set_policy for entry in entries]
            if any(one.HasField("spread") or "spread" in one.unset for one in changes):
                self.redundancy.recheck_spread()
        if "discard_unknown" in kinds:
            self.redundancy.touch(list(self.redundancy.unknown))
        if "forget_released" in kinds:
            for entry in entries:
                self.redundancy.queue_forgotten(entry.command.forget_released.chunk_ids)
        due: list[bytes] = []
        for entry, outcome in zip(entries, outcomes, strict=True):
            if outcome.published:
                settle = entry.command.settle
                chunks = [*entry.command.publish.chunks, *(one.chunk for one in settle.settled)]
                scheme = decode_scheme(outcome.node.replication or settle.replication)
                self.redundancy.published(outcome.published, chunks, scheme)
            due += outcome.released
            due += outcome.less_wanted
            if outcome.wants_more:
                self.redundancy.scan_content(outcome.node.content_id)
            for content_id in outcome.resized:
                self.redundancy.scan_content(content_id)
        self.redundancy.touch(due)
