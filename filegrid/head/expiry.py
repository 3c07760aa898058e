"""Expire sessions, purge the trash, and apply changed folder policies to existing files."""

from __future__ import annotations

from twisted.logger import Logger

from filegrid.config.settings import GridSettings
from filegrid.errors import GridError
from filegrid.head.healing.garbage_collector import GarbageCollector
from filegrid.head.log.commit_pipeline import CommitPipeline
from filegrid.head.servers.capacity import Capacity
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.redundancy_scheme import decode_scheme
from filegrid.protocol.wire import journal_pb2 as journal

PURGE_BATCH = 256
"""The number of files, folders and chunks that one log entry purges from the trash."""

MAX_EARLY_PURGES = 16
"""The maximum number of log entries per tick that purge unexpired trash because the chunk servers
are full.
"""

POLICY_BATCHES = 8
"""The maximum number of log entries per tick that apply folder policies to files. A client's change
waits for at most one of them.
"""

_log = Logger()


class Expiry:
    """Proposes the log entries that expire sessions, purge the trash and apply folder policies."""

    def __init__(
        self,
        settings: GridSettings,
        namespace: Namespace,
        *,
        pipeline: CommitPipeline,
        capacity: Capacity,
        collector: GarbageCollector,
    ) -> None:
        self._settings = settings
        self._namespace = namespace
        self._pipeline = pipeline
        self._capacity = capacity
        self._collector = collector

    async def expire_due(self) -> None:
        """Expire the sessions and trash that are due, and apply changed folder policies.

        Expiry is measured in log time, the clock that log entries carry, not by this head's clock
        (R9).
        """
        now_ms = self._pipeline.log_time_ms
        due = self._namespace.sessions_due(now_ms)
        try:
            if due:
                expired = journal.ExpireSessions(sessions=due)
                await self._pipeline.propose(journal.Command(expire_sessions=expired))
            while self._namespace.purge_due(now_ms):
                purge = journal.PurgeTrash(limit=PURGE_BATCH)
                await self._pipeline.propose(journal.Command(purge_trash=purge))
            for _ in range(POLICY_BATCHES):
                if not self._namespace.policies_to_apply():
                    break
                apply = journal.ApplyPolicies(limit=PURGE_BATCH)
                await self._pipeline.propose(
                    journal.Command(apply_policies=apply, replication=self._settings.replication)
                )
            await self._purge_early()
        except GridError as error:
            _log.warn("could not expire sessions and trash; will retry: {error}", error=error)

    async def _purge_early(self) -> None:
        """Purge the oldest trash early while the disks are full (R22).

        Space that is about to be reclaimed counts as free. It is only reclaimed after the grace
        period, and the whole trash would otherwise be purged by then.
        """
        for _ in range(MAX_EARLY_PURGES):
            if not self._is_full() or not self._namespace.list_trash(0, 1):
                return
            purge = journal.PurgeTrash(limit=PURGE_BATCH, early=True)
            await self._pipeline.propose(journal.Command(purge_trash=purge))

    def _is_full(self) -> bool:
        """Return whether the chunk servers lack space for a new chunk even after pending garbage
        collection.
        """
        wanted = self._settings.chunk_bytes, decode_scheme(self._settings.replication).replicas
        return self._capacity.is_full(*wanted) and self._capacity.is_full(
            *wanted, self._collector.reclaimable_bytes()
        )
