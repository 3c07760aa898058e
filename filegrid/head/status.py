"""What `filegrid status` shows, as the leading head sees it."""

from __future__ import annotations

from collections.abc import Iterator

from filegrid.config.settings import Settings
from filegrid.head.cluster.followers import OtherHeads
from filegrid.head.cluster.verdicts import HealthVerdicts
from filegrid.head.event_recorder import EventRecorder
from filegrid.head.healing.healing import Healing
from filegrid.head.log.upgrade import Upgrade
from filegrid.head.recovery.scheduled_backups import ScheduledBackups
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.liveness import State
from filegrid.head.servers.reachability import Reach
from filegrid.head.servers.server import Server
from filegrid.head.state.redundancy_scheme import decode_scheme
from filegrid.head.state.view import Standing, View
from filegrid.levels import RELEASES, Level, release_of
from filegrid.protocol.wire import head_pb2 as wire
from filegrid.runtime import Runtime

WARN_DAYS = 30
"""Before a certificate expires."""

_DAY_MS = 86_400_000

RESTLESS_SECONDS = 600.0
MAX_ELECTIONS = 5
"""Within that time. An upgrade of three heads has two or three."""


class StatusReport:
    """Puts the state of the grid together from what its parts know; nothing is counted anew."""

    def __init__(
        self,
        runtime: Runtime,
        settings: Settings,
        *,
        name: str,
        epoch: int,
        namespace: View,
        other_heads: OtherHeads,
        verdicts: HealthVerdicts,
        fleet: Fleet,
        reach: Reach,
        healing: Healing,
        recorder: EventRecorder,
        scheduled_backups: ScheduledBackups,
        upgrade: Upgrade,
    ) -> None:
        self._runtime = runtime
        self._grid = settings.grid
        self._scheme = decode_scheme(settings.grid.replication)
        self._min_replicas = self._scheme.write_quorum(settings.grid.min_replicas)
        self._name = name
        self._epoch = epoch
        self._namespace = namespace
        self._other_heads = other_heads
        self._verdicts = verdicts
        self._roster = fleet.roster
        self._capacity = fleet.capacity
        self._registry = fleet.registry
        self._redundancy = fleet.redundancy
        self._reach = reach
        self._healing = healing
        self._recorder = recorder
        self._scheduled_backups = scheduled_backups
        self._upgrade = upgrade

    def make(self) -> wire.Status:
        self._redundancy.look(at_all=True)
        registers = self._namespace.registers()
        counts = self._namespace.counts()
        condition, because = self._condition()
        return wire.Status(
            grid_id=registers.grid_id,
            epoch=self._epoch,
            leader=self._name,
            heads=self._other_heads.status(),
            health=self._verdicts.members(),
            verdicts=self._verdicts.verdicts,
            chunk_servers=self._servers(),
            chunks=self._chunks(counts.chunks + registers.inline_contents),
            files=counts.files,
            bytes=counts.bytes,
            warnings=self._warnings(),
            condition=condition,
            because=because,
            work=self._healing.work(),
            backups=self._scheduled_backups.status(),
            upgrade=self._upgrade.status(),
            rights=wire.RightsStatus(grants=self._namespace.grants()),
            takes_writes=self._takes_writes(),
            replication=self._grid.replication,
            wall_ms=round(self._runtime.wall_seconds() * 1000),
        )

    def _servers(self) -> list[wire.ServerStatus]:
        return [
            wire.ServerStatus(
                name=server.name,
                address=server.address,
                rack=server.rack,
                state=self._healing.drain.state(server.name),
                reason=self._reason(server),
                not_reached=sorted(self._reach.not_reached(server.name)),
                disks=server.load.disks,
                capacity_bytes=server.load.capacity_bytes,
                free_bytes=server.load.free_bytes,
                held_bytes=server.load.held_bytes,
                chunks=server.load.chunks,
                cpu_percent=server.load.cpu_percent,
                network_bytes_per_second=server.load.network_bytes_per_second,
                disk_bytes_per_second=server.load.disk_bytes_per_second,
                certificate_expires_ms=server.load.certificate_expires_ms,
                release=release_of(server.link.peer_hello if server.link is not None else None),
                scrubbed=server.load.scrubbed,
            )
            for server in sorted(self._roster, key=lambda one: one.name)
        ]

    def _reason(self, server: Server) -> str:
        """What is wrong with a server; empty where nothing is."""
        if self._roster.is_gone(server.name):
            return ""  # nobody expects it back
        if self._roster.state(server.name) is not State.LIVE:
            away = self._roster.silent_seconds(server.name)
            link = "its link is lost, and " if server.link is None else ""
            return f"{link}it was last heard of {away:.0f} s ago"
        wrong = [self._roster.suspicion(server.name)]
        if server.load.trouble:
            wrong.append(f"it cannot be written to: {server.load.trouble}")
        else:
            wrong += [f"disk {one.path}: {one.trouble}" for one in server.load.disks if one.trouble]
        return "; ".join(filter(None, wrong))

    def _chunks(self, total: int) -> wire.ChunkCounts:
        # There may be millions of deficits, and going through them would cost the lease (R5).
        deficits = self._redundancy.deficits
        corrupt = [one for one in map(deficits.find, self._redundancy.condemned) if one]
        without_any = sum(count for left, count, _ in deficits.groups() if not left)
        missing = without_any - sum(not one.sources for one in corrupt)
        return wire.ChunkCounts(
            total=total,
            healthy=max(0, total - len(deficits)),
            under_replicated=len(deficits) - len(corrupt) - missing,
            missing=missing,
            corrupt=len(corrupt),
            repairing=len(self._healing.repair.running),
            short=[
                wire.ShortChunks(replicas=left, chunks=count, since_ms=self._wall_ms(since))
                for left, count, since in deficits.groups()
            ],
            in_one_rack=len(self._redundancy.together),
        )

    def _wall_ms(self, at: float) -> int:
        """A moment of this head's clock, for people."""
        ago_seconds = self._runtime.clock.seconds() - at
        return round((self._runtime.wall_seconds() - ago_seconds) * 1000)

    # What all that means.

    def _condition(self) -> tuple[str, list[str]]:
        """Green only where that was checked: every server has reported to this leader, all that
        they hold was compared with what files want, and nothing is in the way of the next fault."""
        if not self._roster.complete:
            return "unknown", ["not all chunk servers have reported to this leader yet"]
        because = [
            *self._shortages(),
            *self._together(),
            *self._absent(),
            *self._other_heads.missing(),
            *self._apart(),
            *self._full(),
        ]
        because = because or [*self._too_few_servers()]  # the reasons above are more specific
        if any(left == 0 for left, _, _ in self._redundancy.deficits.groups()):
            return "red", because
        if not because and not self._redundancy.settled:
            return "unknown", ["not all chunks were looked at yet"]
        return "yellow" if because else "green", because

    def _takes_writes(self) -> bool:
        """Whether a new file would get its name, and each of its chunks as many replicas as it
        needs."""
        taking = [*self._capacity.candidates(), *self._capacity.candidates(suspect=True)]
        roomy = sum(one.has_room(self._grid.chunk_bytes) for one in taking)
        return roomy >= self._min_replicas and not self._other_heads.lack_room

    def _too_few_servers(self) -> Iterator[str]:
        count = len(self._capacity.candidates())
        if count < self._min_replicas:
            yield (
                f"too few chunk servers accept writes ({count} of {self._min_replicas} required):"
                " add one with 'filegrid invite chunk NAME'"
            )

    def _full(self) -> Iterator[str]:
        if self._other_heads.lack_room:
            yield "the disks of the heads are nearly full (df, df -i): free or add space there"
        if self._capacity.is_full(self._grid.chunk_bytes, self._min_replicas):
            yield (
                f"fewer than {self._min_replicas} chunk servers have room for a chunk: add some, or"
                f" remove files; {self._healing.collector.outlook()}"
            )

    def _shortages(self) -> Iterator[str]:
        for left, count, since in self._redundancy.deficits.groups():
            seconds = self._runtime.clock.seconds() - since
            replicas = {0: "no good replica", 1: "one replica"}.get(left, f"{left} replicas")
            yield f"{count} chunks have {replicas} for {seconds:.0f} s: {self._recorder.cause()}"

    def _together(self) -> Iterator[str]:
        for _, count, since in self._redundancy.together.groups():
            seconds = self._runtime.clock.seconds() - since
            yield f"{count} chunks have all their replicas in one rack for {seconds:.0f} s"

    def _absent(self) -> Iterator[str]:
        for server in self._servers():
            if server.state not in (State.LIVE.value, "drained", "draining") or server.reason:
                yield f"{server.name} is {server.state}: {server.reason or 'no reason is known'}"
        roles = {head.name: head.role for head in self._other_heads.status()}
        roles.update((member.name, member.role) for member in self._verdicts.members())
        lacking = self._other_heads.lacking()
        yield from (f"{name} is not ready to lead: {what}" for name, what in lacking.items())
        yield from (
            f"{name} is down"
            for name, role in roles.items()
            if role == "down" and name not in lacking
        )

    def _apart(self) -> Iterator[str]:
        for server in sorted(self._roster, key=lambda one: one.name):
            if others := self._reach.not_reached(server.name):
                why = next(iter(others.values()))
                yield f"{server.name} cannot reach {', '.join(sorted(others))}: {why}"

    def _warnings(self) -> list[str]:
        warnings = []
        if refused := self._roster.refused:
            warnings.append(f"{len(refused)} chunk servers do not join, as {min(refused.values())}")
        if not self._roster.complete:
            warnings.append("not all chunk servers have reported yet: the counts are not final")
        taking = len(self._capacity.candidates())
        if taking < self._min_replicas:
            warnings.append(
                f"chunk servers that take chunks: {taking}, and writes need {self._min_replicas}"
            )
        elif taking < self._scheme.replicas:
            warnings.append(
                f"chunk servers that take chunks: {taking}, so new files get {taking} replicas, not"
                f" {self._scheme.replicas}, until there are more"
            )
        warnings += self._other_heads.warnings()
        now = self._runtime.wall_seconds()
        latest = [at for _, at in self._namespace.elections() if abs(now - at) < RESTLESS_SECONDS]
        if len(latest) > MAX_ELECTIONS:
            warnings.append(
                f"a leader was elected {len(latest)} times within {RESTLESS_SECONDS / 60:.0f}"
                " minutes: heads are cut off, or get no processor or disk for a second; give them"
                " more of these, or a longer election.lease_seconds (docs/operating.md)"
            )
        if self._scheduled_backups.failure:
            warnings.append(
                f"no backup could be kept in the grid: {self._scheduled_backups.failure}"
            )
        if unknown := len(self._redundancy.unknown):
            warnings.append(
                f"{unknown} chunks of before the restore are kept that no file names: of files that"
                " are younger than the backup, too. 'filegrid rebuild' finds these;"
                " 'filegrid discard-unknown' lets all go for good"
            )
        if held_back := self._healing.collector.held_back:
            warnings.append(
                f"{held_back} chunks that no file names are kept, as they are many"
                " at once; 'filegrid discard-unknown' lets them go for good"
            )
        warnings += [
            f"{server.name} was stopped in good order: what it holds is made anew in"
            f" {self._roster.away_seconds(server.name):.0f} s, unless it returns"
            for server in self._roster
            if self._roster.away_seconds(server.name)
            and self._registry.standing(server.name) is not Standing.DRAINED
        ]
        warnings += [
            f"{server.name} cannot be written to: {server.load.trouble}"
            for server in self._roster
            if server.load.trouble
        ]
        if not self._namespace.is_open:
            warnings += [
                f"{server.name} gives chunks to everybody, whatever was granted: install release"
                f" {RELEASES[Level.RIGHTS]} or a later one there"
                for server in self._roster
                if server.link is not None and not server.load.checks_tickets
            ]
        expiries = self._other_heads.certificate_expiries()
        expiries += [(one.name, one.load.certificate_expires_ms) for one in self._roster]
        expiries += self._verdicts.certificate_expiries()
        now_ms = self._runtime.wall_seconds() * 1000
        for name, expires_ms in expiries:
            days = (expires_ms - now_ms) / _DAY_MS
            if expires_ms and days < WARN_DAYS:
                warnings.append(
                    f"the certificate of {name} expires in {max(0, int(days))} days;"
                    " renew it where the grid's authority is: 'filegrid ca renew FILE'"
                )
        return warnings
