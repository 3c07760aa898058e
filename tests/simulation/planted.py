"""Deliberate bugs that a campaign must detect, to prove that the checkers can fail.

Each bug is planted alone. It is a plausible mistake or omission that breaks a rule behind the
safety guarantees.
"""

from __future__ import annotations

import math
import random
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, TypeAlias

from twisted.internet.defer import Deferred

from filegrid.auth.tickets import TicketKeyring
from filegrid.chunk import receiver
from filegrid.chunk.fence import Fence
from filegrid.chunk.store import Store
from filegrid.chunk.ticket_check import TicketChecker
from filegrid.chunk.volume import Condition, DiskHealth, Volume
from filegrid.chunk.volumes import Volumes
from filegrid.client.read.content import Content
from filegrid.client.read.hedging import Hedges
from filegrid.client.rpc import session_state
from filegrid.client.rpc.heads import HeadLinks
from filegrid.client.rpc.lookups import OPEN_CHUNKS
from filegrid.client.rpc.session import Session
from filegrid.client.servers import read_batches
from filegrid.client.stat import Stat
from filegrid.client.write.batch_delivery import BatchDelivery
from filegrid.client.write.pipeline import Pipeline
from filegrid.election.bully import Bully
from filegrid.election.messages import Answer
from filegrid.election.quorum import Member, Membership
from filegrid.election.table import DEFERRING
from filegrid.errors import DiskFailed, OutdatedDisk
from filegrid.hashing import BlockVerifier
from filegrid.head import startup
from filegrid.head.cluster.followers import Followers
from filegrid.head.healing.garbage_collector import GarbageCollector
from filegrid.head.healing.pruner import Pruner
from filegrid.head.log import commit_pipeline as ledger
from filegrid.head.log import replication as replicator
from filegrid.head.log import state_executor
from filegrid.head.log.commit_pipeline import CommitPipeline
from filegrid.head.log.head_log import HeadLog
from filegrid.head.log.replication import LogReplicator
from filegrid.head.log.rollback import RollbackDetector
from filegrid.head.log.state_executor import StateExecutor
from filegrid.head.log.upgrade import RollingUpgrade
from filegrid.head.recovery import survivor
from filegrid.head.servers.capacity import Capacity
from filegrid.head.servers.chunk_writer import ChunkWriter
from filegrid.head.servers.connectivity import ConnectivityMonitor
from filegrid.head.servers.locations import Locations
from filegrid.head.servers.rack_spread import RackSpread
from filegrid.head.servers.roster import Roster
from filegrid.head.servers.suspicion import Suspicion
from filegrid.head.service import Head
from filegrid.head.state import attributes, files, snapshot
from filegrid.head.state.authorized_view import AuthorizedView
from filegrid.head.state.files import FileCommands
from filegrid.head.state.grants import Grants, is_open
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.nodes import NodeRow
from filegrid.head.state.policies import Policies
from filegrid.head.state.required_permissions import PermissionChecker
from filegrid.head.state.sessions import Sessions
from filegrid.head.state.trash import Trash
from filegrid.head.state.tree import FolderTree
from filegrid.model import ChunkId, Epoch, Identity, SessionId, unique_id
from filegrid.net.election_driver import ElectionDriver
from filegrid.net.rpc.dial import DataPool
from filegrid.net.rpc.keepalive import Keepalive
from filegrid.net.rpc.link import Link
from filegrid.protocol.wire.head_pb2 import OpenedFile, OpenFile
from filegrid.protocol.wire.history_pb2 import GetHistory, History
from filegrid.protocol.wire.journal_pb2 import Command
from filegrid.protocol.wire.values_pb2 import Publish
from filegrid.runtime import Disk
from filegrid.simulation import grid
from filegrid.simulation.faults.scenario import Scenario
from filegrid.simulation.machine.disk import SimulatedDisk, SimulatedFile
from filegrid.storage import disk
from filegrid.storage.ballot_file import BallotFile
from filegrid.storage.data_folder import DataFolder

Patch: TypeAlias = Callable[[Any, str, Any], object]


@dataclass(frozen=True, kw_only=True)
class Planted:
    """A bug and the scenario that detects it.

    :ivar faults: the faults that expose the bug soonest.
    :ivar first_seed: the first seed to try, which has exposed the bug before.
    """

    plant: Callable[[Patch], None]
    faults: Sequence[str]
    first_seed: int = 1
    seconds: float = 30.0
    seconds_per_strike: float = 2.0
    heads: int = 3
    is_first_release: bool = False
    has_guest: bool = False
    has_owner: bool = False
    racks: int = 3
    replication: int = 3
    drill: str = ""
    inline_bytes: int = 0

    @property
    def scenario(self) -> Scenario:
        return Scenario(
            seconds=self.seconds,
            seconds_per_strike=self.seconds_per_strike,
            faults=self.faults,
            heads=self.heads,
            is_first_release=self.is_first_release,
            has_guest=self.has_guest,
            has_owner=self.has_owner,
            racks=self.racks,
            replication=self.replication,
            drill=self.drill,
            inline_bytes=self.inline_bytes,
        )


def _unsynced(patch: Patch, *parts: str) -> None:
    """Skip the sync of any file whose path contains one of `parts`."""
    real = SimulatedFile.datasync

    def datasync(file: SimulatedFile) -> None:
        if not any(part in file._path for part in parts):
            real(file)

    patch(SimulatedFile, "datasync", datasync)


def _log_not_synced(patch: Patch) -> None:
    _unsynced(patch, "/log/")


def _chunks_not_synced(patch: Patch) -> None:
    _unsynced(patch, "/tmp/", "/segments/")


def _cache_believed(patch: Patch) -> None:
    """Trust the page cache at startup, even after a failed sync."""
    patch(SimulatedDisk, "settle", lambda disk, path: None)


def _half_is_a_quorum(patch: Patch) -> None:
    def has_majority(membership: Membership, members: Collection[Member]) -> bool:
        return 2 * len(membership.voters.intersection(members)) >= len(membership.voters) - 1

    patch(Membership, "has_majority", has_majority)


def _committed_by_one(patch: Patch) -> None:
    def committed(matched: Mapping[Member, int], voters: Collection[Member]) -> int:
        return max(matched.values())

    patch(replicator, "quorum_index", committed)


def _created_again(patch: Patch) -> None:
    """Let the first head create a new grid whenever its disk is empty."""
    real = startup.open_head

    def open_head(*parts: Any, create: bool, **others: Any) -> Head:
        identity = parts[2]
        return real(*parts, create=create or identity.name == "head-1", **others)

    patch(grid, "open_head", open_head)


def _barrier_not_waited_for(patch: Patch) -> None:
    """Let a new leader serve before it has applied the entries that earlier leaders committed."""
    real = CommitPipeline.propose

    async def propose(changes: CommitPipeline, command: Command) -> object:
        proposed = Deferred.fromCoroutine(real(changes, command))
        if not command.HasField("barrier"):
            return await proposed
        proposed.addErrback(lambda _: None)
        return None

    patch(CommitPipeline, "propose", propose)


def _voters_changed_at_once(patch: Patch) -> None:
    """Start a membership change before the previous one is committed."""
    real = Followers.configure

    async def configure(heads: Followers, voters: set[Member]) -> None:
        Deferred.fromCoroutine(real(heads, voters)).addErrback(lambda _: None)

    patch(Followers, "configure", configure)
    patch(HeadLog, "configuration_index", property(lambda log: 0))


def _empty_mount_points_are_disks(patch: Patch) -> None:
    """Treat the empty mount point of an unmounted disk as the disk."""

    def check(volume: Volume) -> DiskHealth:
        capacity_bytes, free_bytes = volume.store.space()
        return DiskHealth(
            condition=Condition.GOOD, capacity_bytes=capacity_bytes, free_bytes=free_bytes
        )

    patch(Volume, "check", check)


def _full_grids_stay_full(patch: Patch) -> None:
    """Reject every change when the heads' disks are full, even one that frees space."""
    kinds = [field.name for field in Command.DESCRIPTOR.oneofs_by_name["change"].fields]
    patch(ledger, "_GROWING", {*kinds} - {"barrier"})


def _silence_not_noticed(patch: Patch) -> None:
    """Disable keepalives, so that a dead connection is never detected."""
    patch(Keepalive, "start", lambda pulse: None)


def _clients_ask_one_head(patch: Patch) -> None:
    """Make clients stay with a head that is no longer the leader."""
    patch(HeadLinks, "learn", lambda heads, address, error: None)


def _unasked_votes(patch: Patch) -> None:
    """Skip the pre-vote, so that a partitioned head raises its epoch without support."""
    real = Bully._run_if_backed

    def run(bully: Bully) -> None:
        for member in bully._membership.voters:
            bully._round.backed(member)
        real(bully)

    patch(Bully, "_run_if_backed", run)


def _deaf_heads_lead(patch: Patch) -> None:
    """Keep a head as leader even if it cannot reach the chunk servers."""
    patch(ConnectivityMonitor, "housekeep", lambda _: None)


def _deferred_for_good(patch: Patch) -> None:
    """Make a head that defers to a better candidate wait for it forever."""
    real = Bully._defer

    def defer(bully: Bully, message: Answer) -> None:
        real(bully, message)
        if bully.state is DEFERRING:
            bully._round.closes_at = math.inf

    patch(Bully, "_defer", defer)


def _full_folders_are_empty(patch: Patch) -> None:
    """Remove a folder as if it were empty, including files that other clients have just added."""
    patch(FolderTree, "is_empty", lambda tree, folder: True)


def _versions_ignored(patch: Patch) -> None:
    """Skip the version check, so that concurrent changes are overwritten."""

    def check_base(files: FileCommands, change: Publish, old: NodeRow | None, path: str) -> bytes:
        return (old.content_id or b"") if old and change.inherited_chunks else b""

    patch(FileCommands, "_check_base", check_base)


def _open_files_change(patch: Patch) -> None:
    """Resolve an open file's path again on every read."""
    real = Content.pread

    async def pread(content: Content, offset: int, length: int) -> bytes:
        request = OpenFile(path=content.stat.path, limit=OPEN_CHUNKS)
        opened = await content._context.session.call(request, OpenedFile)
        now = Content(content._context, Stat.from_wire(opened.node), opened.page)
        return await real(now, offset, length)

    patch(Content, "pread", pread)


def _unknown_is_missing(patch: Patch) -> None:
    """Let a new leader start repairs before all chunk servers have reported."""
    patch(Roster, "accounted", True)


def _lease_ignored(patch: Patch) -> None:
    patch(ElectionDriver, "may_serve", lambda election_driver: election_driver._serves_until > 0)


def _results_forgotten(patch: Patch) -> None:
    patch(Sessions, "admit", lambda sessions, once, client: None)
    patch(Sessions, "record", lambda sessions, once, outcome: None)


def _stale_replicas_count(patch: Patch) -> None:
    """Keep counting a replica after its server has reported it gone."""
    patch(Locations, "remove", lambda locations, name, chunk_ids: None)


def _open_uploads_collected(patch: Patch) -> None:
    """Garbage-collect every unreferenced chunk, including those of uploads in progress."""

    def judge(
        collector: GarbageCollector, chunk_ids: Sequence[ChunkId]
    ) -> tuple[list[ChunkId], list[ChunkId]]:
        records = collector._namespace.records(chunk_ids)
        return [one for one in chunk_ids if one not in records], []

    patch(GarbageCollector, "_recheck", judge)


def _not_read_back(patch: Patch) -> None:
    """Prune surplus replicas without verifying the remaining ones."""

    async def read_back(pruning: Pruner, name: str, chunk: object) -> bool:
        return True

    patch(Pruner, "_verify", read_back)


def _racks_forgotten(patch: Patch) -> None:
    """Never spread out a chunk whose replicas are all in one rack."""
    patch(RackSpread, "lacks", lambda *_: False)


def _only_one_way(patch: Patch) -> None:
    """Always use a single pipeline, even if one server cannot forward to the next."""
    real = Pipeline._write

    def write(pipeline: Pipeline, ways: Any) -> Any:
        return real(pipeline, [[one for way in ways for one in way]])

    patch(Pipeline, "_write", write)


def _believed_alone(patch: Patch) -> None:
    """Let one client's complaints make a server suspect for all clients."""
    real = Suspicion.report

    def report(suspicion: Suspicion, name: str, reporter: str, reason: str, now: float) -> None:
        real(suspicion, name, reporter, reason, now)
        real(suspicion, name, f"{reporter} again", reason, now)

    patch(Suspicion, "report", report)


def _not_verified(patch: Patch) -> None:
    patch(BlockVerifier, "check", lambda verifier, first, *pieces: None)
    patch(read_batches, "check_whole", lambda chunk, data: None)


def _nothing_removed(patch: Patch) -> None:
    patch(Volumes, "remove", lambda volumes, chunk_id: None)
    patch(Store, "remove", lambda store, chunk_id: None)


def _connections_left_open(patch: Patch) -> None:
    patch(DataPool, "close", lambda pool: None)


def _votes_not_stored(patch: Patch) -> None:
    patch(BallotFile, "write", lambda ballots, ballot: None)


def _any_head_is_obeyed(patch: Patch) -> None:
    def admit(fence: Fence, lineage: int, epoch: Epoch) -> bool:
        fence.highest = (lineage, epoch)
        return fence.highest != fence._stored

    patch(Fence, "admit", admit)


def _epochs_ignored(patch: Patch) -> None:
    patch(Fence, "admit", lambda fence, lineage, epoch: False)


def _quotas_ignored(patch: Patch) -> None:
    patch(Policies, "check_quotas", lambda policies, gains: None)


def _changes_not_judged(patch: Patch) -> None:
    """Skip the heads' permission check on changes."""
    patch(PermissionChecker, "check", lambda demands, kind, command: None)


def _guesses_answered(patch: Patch) -> None:
    """Return a manifest to any client that knows the content ID."""
    patch(AuthorizedView, "manifest", lambda sight, *asked: sight._view.manifest(*asked))


def _revocations_forgotten(patch: Patch) -> None:
    """Keep revoked grants in the heads' cache."""
    patch(Grants, "forget", lambda rights: setattr(rights, "is_open", is_open(rights._database)))


def _tickets_not_looked_at(patch: Patch) -> None:
    """Let chunk servers serve any client with a certificate, without checking its ticket."""
    patch(TicketChecker, "_check", lambda gate, *asked: None)


def _tickets_of_anybody(patch: Patch) -> None:
    """Accept a ticket from any client, not only the one that it was issued to."""
    check = TicketKeyring.check
    patch(
        TicketKeyring,
        "check",
        lambda keys, ticket, what, name: check(keys, ticket, what, "operator"),
    )
    patch(
        TicketKeyring, "maker", lambda keys, name, make=TicketKeyring.maker: make(keys, "operator")
    )


def _policies_not_followed(patch: Patch) -> None:
    """Keep a file's replication factor when it moves to a folder with another policy."""
    patch(Policies, "moved", lambda policies, node, before, parent, default: [])


def _failed_disks_are_full(patch: Patch) -> None:
    """Treat failed disks as full, so that the trash is purged to free space."""

    def is_full(capacity: Capacity, chunk_bytes: int, count: int, coming: Any = None) -> bool:
        free = [one.load.free_bytes for one in capacity._roster if one.load.capacity_bytes]
        return sum(map(bool, free)) < min(count, len(free))

    patch(Capacity, "is_full", is_full)


def _trash_purged_early(patch: Patch) -> None:
    real = Trash.purge

    def purge(trash: Trash, limit: int) -> object:
        trash.expire(())
        return real(trash, limit)

    patch(Trash, "purge", purge)


def _no_second_requests(patch: Patch) -> None:
    """Disable hedged reads, so that a reader waits for a replica until it fails."""
    patch(Hedges, "_late", lambda *_: None)


def _late_servers_waited_for(patch: Patch) -> None:
    """Make small writes wait for every server until it fails."""
    patch(BatchDelivery, "_late", lambda _: None)


def _writers_not_discarded(patch: Patch) -> None:
    """Leak a chunk writer whose request was cancelled while the disk hung."""
    patch(receiver, "release_if_cancelled", lambda beginning, _: beginning)


def _state_not_synced(patch: Patch) -> None:
    """Truncate the log up to the applied index without syncing the state database."""
    patch(Namespace, "checkpoint", lambda namespace: namespace.applied_index)


def _read_by_the_last_commit(patch: Patch) -> None:
    """Serve reads from SQLite's last commit, which lacks changes that are already acknowledged."""
    patch(state_executor, "HOLD_SECONDS", 0.1)  # makes the race likely
    patch(Namespace, "reads", property(lambda namespace: namespace._readers))


def _restarts_not_noticed(patch: Patch) -> None:
    """Send the commit index to a restarted head only with the next change."""
    real = LogReplicator.set_followers

    def serve(sending: LogReplicator, members: Collection[Member]) -> None:
        for peer in sending._peers.values():
            peer.link = sending._link_to(peer.member)
        real(sending, members)

    patch(LogReplicator, "set_followers", serve)


def _old_disks_welcomed(patch: Patch) -> None:
    real = RollbackDetector.link_up

    def link_up(rollback: RollbackDetector, link: Link) -> None:
        with suppress(OutdatedDisk):
            real(rollback, link)

    patch(RollbackDetector, "link_up", link_up)


def _emptied_heads_are_the_same(patch: Patch) -> None:
    """Let a head that has lost its disk vote under its old identity."""
    real = DataFolder.open

    def open_folder(disk: Disk, path: str, *, identity: Identity, **others: Any) -> DataFolder:
        return real(
            disk, path, identity=identity, **{**others, "rng": random.Random(identity.name)}
        )

    patch(DataFolder, "open", open_folder)
    _old_disks_welcomed(patch)  # rollback detection would catch it first


def _log_time_is_wall_time(patch: Patch) -> None:
    patch(
        CommitPipeline, "log_time_ms", property(lambda ledger: round(ledger._wall_seconds() * 1000))
    )


def _unknown_applied(patch: Patch) -> None:
    """Replicate the log to heads that do not support its feature level, which then skip unknown
    commands.
    """
    patch(RollingUpgrade, "link_to", lambda upgrade, member: upgrade._election.link_to(member))


def _written_too_early(patch: Patch) -> None:
    """Let the leader use new features without waiting for the other heads to support them."""
    _unknown_applied(patch)
    patch(RollingUpgrade, "blocking_heads", lambda upgrade, level: {})


def _ids_given_twice(patch: Patch) -> None:
    """Generate IDs without the session number, so that sessions collide."""
    patch(session_state, "unique_id", lambda _, number: unique_id(SessionId(1), number))


def _no_descriptor_is_a_failed_disk(patch: Patch) -> None:
    """Treat running out of file descriptors as a disk failure."""
    patch(disk, "descriptor_limit_error", lambda subject: DiskFailed("the disk failed", subject))


def _watches_begin_anew(patch: Patch) -> None:
    """Drop a watch's position after a failover, so that it misses changes."""
    real = Session.wait

    async def wait(
        asking: Session, request: GetHistory, answer: type[History], seconds: float
    ) -> History | None:
        page = await real(asking, request, answer, seconds)
        if page is None:
            request.ClearField("after")
        return page

    patch(Session, "wait", wait)


def _modes_forgotten(patch: Patch) -> None:
    """Forget a file's mode when the file is replaced."""
    patch(files, "of_version", lambda change, old: attributes.of_version(change, None))


def _settled_too_early(patch: Patch) -> None:
    """Drop inline data from the heads once a single chunk server has it."""
    real = ChunkWriter._place_batch
    patch(ChunkWriter, "_place_batch", lambda *args: real(*args)[:1])


def _contents_not_copied(patch: Patch) -> None:
    """Leave inline data out of the snapshot that is sent to another head."""
    real = snapshot.tables
    patch(snapshot, "tables", lambda database: [one for one in real(database) if one != "inline"])


def _contents_not_recalled(patch: Patch) -> None:
    """Skip the replay of unflushed inline data from the log at startup."""
    patch(startup, "replay_inline", lambda log, state: 0)


def _full_disks_end_heads(patch: Patch) -> None:
    """Let a head exit if its state database has no space for an applied change."""
    patch(StateExecutor, "run_unless_full", StateExecutor.run)


def _damaged_logs_end_there(patch: Patch) -> None:
    """Salvage nothing from a lost head's log file after the first damaged record."""
    patch(survivor, "next_intact_group", lambda data, offset: None)


PLANTED: dict[str, Planted] = {
    "watches_begin_anew": Planted(
        plant=_watches_begin_anew, faults=("kill-head", "hand-over"), seconds=15.0
    ),
    "modes_forgotten": Planted(plant=_modes_forgotten, faults=(), has_owner=True, seconds=20.0),
    "votes_not_stored": Planted(plant=_votes_not_stored, faults=("crash-head", "hand-over")),
    "any_head_is_obeyed": Planted(
        plant=_any_head_is_obeyed,
        faults=("pause-head", "isolate-head", "part-heads"),
    ),
    "epochs_ignored": Planted(plant=_epochs_ignored, faults=(), seconds=1.0),
    "log_not_synced": Planted(plant=_log_not_synced, faults=("crash-head", "power"), first_seed=7),
    "chunks_not_synced": Planted(
        plant=_chunks_not_synced, faults=("power", "crash-chunk"), first_seed=9
    ),
    "cache_believed": Planted(
        plant=_cache_believed,
        faults=("break-head-disk",),
        first_seed=7,
        heads=1,
        seconds=25.0,
        seconds_per_strike=4.0,
    ),
    "half_is_a_quorum": Planted(
        plant=_half_is_a_quorum,
        faults=("isolate-head", "part-heads"),
    ),
    "created_again": Planted(
        plant=_created_again, faults=("wipe-head", "kill-head"), first_seed=28
    ),
    "barrier_not_waited_for": Planted(
        plant=_barrier_not_waited_for, faults=("crash-head", "hand-over"), first_seed=33
    ),
    "voters_changed_at_once": Planted(
        plant=_voters_changed_at_once,
        faults=("wipe-head", "add-head", "hang-head-disk", "remove-head"),
        first_seed=2,
    ),
    "versions_ignored": Planted(plant=_versions_ignored, faults=("slow-chunk-disk", "cut-clients")),
    "full_grids_stay_full": Planted(plant=_full_grids_stay_full, faults=("fill-heads",)),
    "silence_not_noticed": Planted(
        plant=_silence_not_noticed, faults=("reset", "crash-chunk", "crash-head", "isolate-chunk")
    ),
    "clients_ask_one_head": Planted(
        plant=_clients_ask_one_head, faults=("kill-head", "hand-over"), first_seed=3
    ),
    "unasked_votes": Planted(plant=_unasked_votes, faults=(), drill="Undisturbed", seconds=2.0),
    "deaf_heads_lead": Planted(plant=_deaf_heads_lead, faults=(), drill="Heard", seconds=2.0),
    "deferred_for_good": Planted(
        plant=_deferred_for_good,
        faults=("break-head-disk", "hang-head-disk", "hand-over"),
        seconds=15.0,
        seconds_per_strike=0.7,
        first_seed=8,
    ),
    "full_folders_are_empty": Planted(plant=_full_folders_are_empty, faults=(), first_seed=5),
    "empty_mount_points_are_disks": Planted(
        plant=_empty_mount_points_are_disks, faults=("unmount-disk",), first_seed=31
    ),
    "open_files_change": Planted(plant=_open_files_change, faults=(), seconds=5.0),
    "unknown_is_missing": Planted(
        plant=_unknown_is_missing,
        faults=("hand-over", "pause-chunk"),
        seconds=12.0,
        seconds_per_strike=1.0,
    ),
    "committed_by_one": Planted(
        plant=_committed_by_one, faults=("isolate-head", "part-heads", "kill-head"), first_seed=3
    ),
    "lease_ignored": Planted(
        plant=_lease_ignored,
        faults=("pause-head", "part-heads", "isolate-head"),
    ),
    "results_forgotten": Planted(
        plant=_results_forgotten,
        faults=("kill-head", "reset", "mute-head"),
    ),
    "stale_replicas_count": Planted(
        plant=_stale_replicas_count, faults=("rot", "kill-chunk"), seconds=10.0
    ),
    "open_uploads_collected": Planted(
        plant=_open_uploads_collected,
        faults=("mute-head", "cut-clients", "pause-chunk"),
        first_seed=5,
    ),
    "not_read_back": Planted(
        plant=_not_read_back,
        faults=("rot", "drain"),
        seconds=60.0,
        seconds_per_strike=1.0,
        first_seed=3,
    ),
    "racks_forgotten": Planted(
        plant=_racks_forgotten,
        faults=("isolate-rack",),
        racks=2,
        replication=2,
        seconds=8.0,
        first_seed=2,
    ),
    "only_one_way": Planted(plant=_only_one_way, faults=(), drill="Apart", seconds=2.0),
    "believed_alone": Planted(plant=_believed_alone, faults=(), drill="Apart", seconds=2.0),
    "not_verified": Planted(plant=_not_verified, faults=("rot",), seconds=8.0, first_seed=2),
    "nothing_removed": Planted(plant=_nothing_removed, faults=(), seconds=2.0),
    "connections_left_open": Planted(plant=_connections_left_open, faults=(), seconds=5.0),
    "quotas_ignored": Planted(plant=_quotas_ignored, faults=()),
    "changes_not_judged": Planted(
        plant=_changes_not_judged, faults=(), has_guest=True, seconds=5.0
    ),
    "guesses_answered": Planted(plant=_guesses_answered, faults=(), has_guest=True, seconds=5.0),
    "tickets_not_looked_at": Planted(
        plant=_tickets_not_looked_at, faults=(), has_guest=True, seconds=5.0
    ),
    "tickets_of_anybody": Planted(
        plant=_tickets_of_anybody, faults=(), has_guest=True, seconds=5.0
    ),
    "revocations_forgotten": Planted(
        plant=_revocations_forgotten, faults=(), has_guest=True, seconds=5.0, first_seed=2
    ),
    "policies_not_followed": Planted(plant=_policies_not_followed, faults=(), first_seed=3),
    "no_second_requests": Planted(
        plant=_no_second_requests, faults=(), drill="Prompt", seconds=2.0
    ),
    "late_servers_waited_for": Planted(
        plant=_late_servers_waited_for, faults=(), drill="Prompt", seconds=2.0
    ),
    "writers_not_discarded": Planted(
        plant=_writers_not_discarded, faults=("hang-chunk-disk", "mute-chunk"), first_seed=4
    ),
    "state_not_synced": Planted(
        plant=_state_not_synced, faults=("crash-head", "power"), first_seed=9
    ),
    "read_by_the_last_commit": Planted(plant=_read_by_the_last_commit, faults=(), seconds=5.0),
    "restarts_not_noticed": Planted(
        plant=_restarts_not_noticed, faults=(), drill="Resumed", seconds=2.0
    ),
    "old_disks_welcomed": Planted(
        plant=_old_disks_welcomed, faults=("old-head", "kill-head", "hand-over")
    ),
    "emptied_heads_are_the_same": Planted(
        plant=_emptied_heads_are_the_same, faults=("wipe-head", "part-heads", "kill-head")
    ),
    "log_time_is_wall_time": Planted(
        plant=_log_time_is_wall_time, faults=("wall-clock", "hand-over"), first_seed=14
    ),
    "unknown_applied": Planted(plant=_unknown_applied, faults=("upgrade-head",), first_seed=3),
    "written_too_early": Planted(
        plant=_written_too_early, faults=("upgrade-head",), is_first_release=True, first_seed=3
    ),
    "ids_given_twice": Planted(plant=_ids_given_twice, faults=()),
    "no_descriptor_is_a_failed_disk": Planted(
        plant=_no_descriptor_is_a_failed_disk,
        faults=("starve-head", "starve-chunk", "hand-over"),
        seconds=15.0,
        first_seed=4,
    ),
    "settled_too_early": Planted(
        plant=_settled_too_early, faults=("wipe-chunk",), inline_bytes=16384, seconds=15.0
    ),
    "contents_not_copied": Planted(
        plant=_contents_not_copied, faults=("wipe-head",), inline_bytes=16384, first_seed=6
    ),
    "contents_not_recalled": Planted(
        plant=_contents_not_recalled, faults=("crash-head",), inline_bytes=16384, seconds=15.0
    ),
    "full_disks_end_heads": Planted(
        plant=_full_disks_end_heads,
        faults=("full-head",),
        first_seed=22,
        seconds=60.0,
        seconds_per_strike=8.0,
    ),
    "damaged_logs_end_there": Planted(
        plant=_damaged_logs_end_there,
        faults=(),
        inline_bytes=16384,
        seconds=8.0,
        first_seed=3,
    ),
    "failed_disks_are_full": Planted(
        plant=_failed_disks_are_full, faults=("break-chunk-disk",), replication=5
    ),
    "trash_purged_early": Planted(plant=_trash_purged_early, faults=("add-chunk",)),
}
