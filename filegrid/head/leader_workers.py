"""The background workers that a leader runs."""

from __future__ import annotations

from filegrid.head.api.access_keys import AccessKeyUsage
from filegrid.head.api.tickets import TicketIssuer
from filegrid.head.api.watches import WatchHandlers
from filegrid.head.context import HeadContext
from filegrid.head.event_recorder import EventRecorder
from filegrid.head.expiry import Expiry
from filegrid.head.healing.extent_merger import ExtentMerger
from filegrid.head.healing.healing import Healing
from filegrid.head.inline.cache import InlineCache
from filegrid.head.inline.flusher import InlineFlusher
from filegrid.head.recovery.scheduled_backups import ScheduledBackups
from filegrid.head.servers.chunk_writer import ChunkWriter
from filegrid.head.servers.connectivity import ConnectivityMonitor
from filegrid.head.servers.internal_session import InternalSession
from filegrid.head.servers.reachability import ReachabilityMonitor
from filegrid.head.state.redundancy_scheme import decode_scheme
from filegrid.head.term import Term
from filegrid.head.worker import Periodic, Worker
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.values_pb2 import SetGrant

_NEEDS_CHANGE_HISTORY = journal.Command(set_grant=SetGrant())
"""A sample command that needs the same feature level as the audit log. It is used only to check
that the grid supports watches.
"""


class LeaderWorkers:
    """The background workers of one term as leader. To add a worker, construct it here and list it
    in `all`.

    :ivar all: the workers, in the order in which each hook is called.
    """

    def __init__(self, head: HeadContext, term: Term) -> None:
        runtime, settings = head.runtime, head.settings
        namespace, fleet = head.namespace, head.fleet
        name, ends, propose = head.identity.name, head.guard.ends, term.pipeline.propose
        self.reach = ReachabilityMonitor(runtime, fleet.roster, head.pool, name=name)
        self.connectivity = ConnectivityMonitor(
            runtime, head.election_driver, fleet.roster, namespace, term.other_heads.hand_over
        )
        self.recorder = EventRecorder(runtime, namespace, fleet, propose=propose)
        self.healing = Healing(
            runtime,
            settings,
            fleet,
            namespace,
            self.reach,
            ends=ends,
            propose=propose,
            tell=self.recorder.record,
        )
        collector = self.healing.collector
        expiry = Expiry(
            settings.grid,
            namespace,
            pipeline=term.pipeline,
            capacity=fleet.capacity,
            collector=collector,
        )
        writer = ChunkWriter(
            runtime,
            fleet,
            head.pool,
            min_replicas=settings.grid.min_replicas,
            new_session=lambda: InternalSession(name, propose, term.log_time_ms),
        )
        self.backups = ScheduledBackups(
            runtime,
            head.backups,
            namespace,
            writer,
            head.pool,
            name=name,
            chunk_bytes=settings.grid.chunk_bytes,
            scheme=decode_scheme(settings.grid.replication),
            interval_seconds=settings.backup.interval_seconds,
            log_time_ms=term.log_time_ms,
            delete_unreferenced=collector.delete_unpublished,
            record_event=self.recorder.record,
        )
        self.merger = ExtentMerger(runtime, namespace, fleet, writer, ends=ends)
        self.flusher = InlineFlusher(
            runtime,
            settings.grid,
            namespace,
            writer,
            voters=lambda: len(head.log.voters),
            level=lambda: head.log.level,
            has_room=term.has_space_for_inline,
            ends=ends,
        )
        self.inline_cache = InlineCache(
            namespace, fleet, head.pool, lambda: self.flusher.inline_bytes
        )
        self.tickets = TicketIssuer(
            namespace,
            runtime.secret_bytes,
            propose=propose,
            log_time_ms=term.log_time_ms,
            period_seconds=settings.grid.ticket_seconds,
            servers_have_keys=fleet.roster.all_have_ticket_keys,
        )
        self.watches = WatchHandlers(
            runtime, namespace, check=lambda: term.upgrade.check(_NEEDS_CHANGE_HISTORY)
        )
        self.key_use = AccessKeyUsage(runtime, namespace, propose=propose)
        self.all: list[Worker] = [
            self.connectivity,
            self.reach,
            self.recorder,
            *self.healing.workers,
            self.backups,
            self.key_use,
            self.merger,
            self.inline_cache,
            self.flusher,
            self.tickets,
            self.watches,
            # Purging millions of trashed files takes minutes, and must not delay the jobs below.
            Periodic(Tasks("expiring sessions and trash", ends), expiry.expire_due),
            Periodic(
                term.tasks,
                term.other_heads.reconcile_voters,
                term.upgrade.raise_level,
                self.tickets.rotate_if_due,
            ),
        ]
