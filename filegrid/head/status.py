"""Build the leader's report for `filegrid status` and the web page."""

from __future__ import annotations

from collections.abc import Iterator

from filegrid.config.settings import Settings
from filegrid.head.cluster.followers import Followers
from filegrid.head.cluster.verdicts import HealthVerdicts
from filegrid.head.event_recorder import EventRecorder
from filegrid.head.healing.healing import Healing
from filegrid.head.log.upgrade import RollingUpgrade
from filegrid.head.recovery.scheduled_backups import ScheduledBackups
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.liveness import State
from filegrid.head.servers.reachability import ReachabilityMonitor
from filegrid.head.servers.server import ServerRecord
from filegrid.head.state.redundancy_scheme import decode_scheme
from filegrid.head.state.view import NamespaceView, Standing
from filegrid.levels import RELEASES, Level, release_of
from filegrid.plurals import plural
from filegrid.protocol.wire import head_pb2 as wire
from filegrid.runtime import Runtime

WARN_DAYS = 30
"""How many days before a certificate expires the status starts to warn."""

_DAY_MS = 86_400_000

ELECTION_WINDOW_SECONDS = 600.0
MAX_ELECTIONS = 5
"""The status warns if there were more leader elections than this within `ELECTION_WINDOW_SECONDS`.
Upgrading three heads takes two or three.
"""


class StatusReport:
    """Assembles the grid's status from counters that other components maintain."""

    def __init__(
        self,
        runtime: Runtime,
        settings: Settings,
        *,
        name: str,
        epoch: int,
        namespace: NamespaceView,
        other_heads: Followers,
        verdicts: HealthVerdicts,
        fleet: Fleet,
        reach: ReachabilityMonitor,
        healing: Healing,
        recorder: EventRecorder,
        scheduled_backups: ScheduledBackups,
        upgrade: RollingUpgrade,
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
        self._redundancy.evaluate(include_new=True)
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
            takes_writes=self._accepts_writes(),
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

    def _reason(self, server: ServerRecord) -> str:
        """Return what is wrong with a server, or "" if it is healthy."""
        if self._roster.is_gone(server.name):
            return ""  # it is not expected to return
        if self._roster.state(server.name) is not State.LIVE:
            away = self._roster.silent_seconds(server.name)
            link = "connection lost, " if server.link is None else ""
            return f"{link}last seen {away:.0f} s ago"
        wrong = [self._roster.suspicion(server.name)]
        if server.load.trouble:
            wrong.append(f"cannot accept writes: {server.load.trouble}")
        else:
            wrong += [f"disk {one.path}: {one.trouble}" for one in server.load.disks if one.trouble]
        return "; ".join(filter(None, wrong))

    def _chunks(self, total: int) -> wire.ChunkCounts:
        # Iterating over millions of deficits would take long enough to lose the lease (R5).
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
        """Convert a reading of this head's monotonic clock to Unix time in milliseconds."""
        ago_seconds = self._runtime.clock.seconds() - at
        return round((self._runtime.wall_seconds() - ago_seconds) * 1000)

    # The overall condition and its reasons.

    def _condition(self) -> tuple[str, list[str]]:
        """Return the grid's health (green, yellow, red or unknown) and the reasons for it.

        Green is verified, never assumed: every server has reported to this leader, every chunk has
        the replicas that it requires, and the grid is ready for another failure.
        """
        if not self._roster.complete:
            return "unknown", ["waiting for all chunk servers to report to the leader"]
        because = [
            *self._under_replicated(),
            *self._in_one_rack(),
            *self._unhealthy_nodes(),
            *self._other_heads.missing(),
            *self._partitions(),
            *self._full(),
        ]
        because = because or [*self._too_few_servers()]  # the reasons above are more specific
        if any(left == 0 for left, _, _ in self._redundancy.deficits.groups()):
            return "red", because
        if not because and not self._redundancy.settled:
            return "unknown", ["the leader is still checking the replicas of all chunks"]
        return "yellow" if because else "green", because

    def _accepts_writes(self) -> bool:
        """Return whether a new file could be created and its chunks reach a write quorum."""
        writable = [*self._capacity.candidates(), *self._capacity.candidates(suspect=True)]
        with_space = sum(one.has_room(self._grid.chunk_bytes) for one in writable)
        return with_space >= self._min_replicas and not self._other_heads.lack_space

    def _too_few_servers(self) -> Iterator[str]:
        count = len(self._capacity.candidates())
        if count < self._min_replicas:
            yield (
                f"too few chunk servers accept writes ({count} of {self._min_replicas} required):"
                " add one with 'filegrid invite chunk NAME'"
            )

    def _full(self) -> Iterator[str]:
        if self._other_heads.lack_space:
            yield (
                "the heads' disks are nearly full: check them with df and df -i, then free or "
                "add space"
            )
        if self._capacity.is_full(self._grid.chunk_bytes, self._min_replicas):
            yield (
                f"too few chunk servers have free space ({self._min_replicas} required): add "
                f"servers or remove files; {self._healing.collector.reclaim_notice()}"
            )

    def _under_replicated(self) -> Iterator[str]:
        for left, count, since in self._redundancy.deficits.groups():
            seconds = self._runtime.clock.seconds() - since
            replicas = f"only {plural(left, 'replica')}" if left else "no good replica"
            chunks = plural(count, "chunk has", "chunks have")
            yield f"{chunks} had {replicas} for {seconds:.0f} s: {self._recorder.cause()}"

    def _in_one_rack(self) -> Iterator[str]:
        for _, count, since in self._redundancy.together.groups():
            seconds = self._runtime.clock.seconds() - since
            yield (
                f"{plural(count, 'chunk has', 'chunks have')} had all replicas in one rack for "
                f"{seconds:.0f} s"
            )

    def _unhealthy_nodes(self) -> Iterator[str]:
        for server in self._servers():
            if server.state not in (State.LIVE.value, "drained", "draining") or server.reason:
                yield f"{server.name} is {server.state} ({server.reason or 'reason unknown'})"
        roles = {head.name: head.role for head in self._other_heads.status()}
        roles.update((member.name, member.role) for member in self._verdicts.members())
        lacking = self._other_heads.lacking()
        yield from (
            f"{name} is not ready to become the leader: {what}" for name, what in lacking.items()
        )
        yield from (
            f"{name} is down"
            for name, role in roles.items()
            if role == "down" and name not in lacking
        )

    def _partitions(self) -> Iterator[str]:
        for server in sorted(self._roster, key=lambda one: one.name):
            if others := self._reach.not_reached(server.name):
                why = next(iter(others.values()))
                yield f"{server.name} cannot reach {', '.join(sorted(others))}: {why}"

    def _warnings(self) -> list[str]:
        warnings = []
        if refused := self._roster.refused:
            warnings.append(
                f"{plural(len(refused), 'chunk server')} could not join: {min(refused.values())}"
            )
        if not self._roster.complete:
            warnings.append("the counts are incomplete until all chunk servers have reported")
        writable = len(self._capacity.candidates())
        if writable < self._min_replicas:
            warnings.append(
                f"too few chunk servers accept writes ({writable} available, "
                f"{self._min_replicas} required)"
            )
        elif writable < self._scheme.replicas:
            warnings.append(
                f"only {plural(writable, 'chunk server accepts', 'chunk servers accept')} "
                f"writes, so new files get {writable} of {self._scheme.replicas} replicas "
                "until more are available"
            )
        warnings += self._other_heads.warnings()
        now = self._runtime.wall_seconds()
        latest = [
            at for _, at in self._namespace.elections() if abs(now - at) < ELECTION_WINDOW_SECONDS
        ]
        if len(latest) > MAX_ELECTIONS:
            warnings.append(
                f"there were {len(latest)} leader elections in the last "
                f"{ELECTION_WINDOW_SECONDS / 60:.0f} minutes, so heads are probably losing "
                "their network or stalling on CPU or disk; fix that, or raise "
                "election.lease_seconds (docs/operating.md)"
            )
        if self._scheduled_backups.failure:
            warnings.append(
                f"the scheduled metadata backup failed: {self._scheduled_backups.failure}"
            )
        if unknown := len(self._redundancy.unknown):
            warnings.append(
                f"keeping {plural(unknown, 'unreferenced chunk')} from before the restore, which "
                "may belong to files newer than the backup; run 'filegrid rebuild' to "
                "recover those files, or 'filegrid discard-unknown' to delete the chunks "
                "permanently"
            )
        if held_back := self._healing.collector.held_back:
            warnings.append(
                f"garbage collection is holding back {plural(held_back, 'unreferenced chunk')} "
                "because unusually many appeared at once; run 'filegrid discard-unknown' to "
                "delete them permanently"
            )
        warnings += [
            f"{server.name} was stopped cleanly; its chunks will be re-replicated in "
            f"{self._roster.away_seconds(server.name):.0f} s unless it returns"
            for server in self._roster
            if self._roster.away_seconds(server.name)
            and self._registry.standing(server.name) is not Standing.DRAINED
        ]
        warnings += [
            f"{server.name} cannot accept writes: {server.load.trouble}"
            for server in self._roster
            if server.load.trouble
        ]
        if not self._namespace.is_open:
            warnings += [
                f"{server.name} does not enforce grants and serves chunks to any client; upgrade "
                f"it to release {RELEASES[Level.RIGHTS]} or later"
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
                    f"the certificate of {name} expires in {plural(max(0, int(days)), 'day')}; "
                    "run 'filegrid ca renew FILE' on the machine that holds the grid's "
                    "certificate authority"
                )
        return warnings
