"""What the passing of time ends: sessions, what lies in the trash, what policies replace."""

from __future__ import annotations

from twisted.logger import Logger

from filegrid.config.settings import Grid
from filegrid.errors import GridError
from filegrid.head.healing.garbage_collector import Collector
from filegrid.head.log.commit_pipeline import Ledger
from filegrid.head.servers.capacity import Capacity
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.redundancy_scheme import decode_scheme
from filegrid.protocol.wire import journal_pb2 as journal

PURGED_AT_ONCE = 256
"""Nodes and chunks taken out of the trash by one entry of the log."""

YIELDED_AT_ONCE = 16
"""Of what is in the trash, in one turn, while disks are full."""

POLICY_BATCHES = 8
"""Entries in one turn that have files follow the policies of their folders; changes wait for no
more than one of them."""

_log = Logger()


class Expiry:
    """Logs it, for a leader."""

    def __init__(
        self,
        settings: Grid,
        namespace: Namespace,
        *,
        ledger: Ledger,
        capacity: Capacity,
        collector: Collector,
    ) -> None:
        self._settings = settings
        self._namespace = namespace
        self._ledger = ledger
        self._capacity = capacity
        self._collector = collector

    async def turn(self) -> None:
        """Log what the passing of time has ended (R9: log time, not a clock's)."""
        now_ms = self._ledger.log_time_ms
        due = self._namespace.sessions_due(now_ms)
        try:
            if due:
                expired = journal.ExpireSessions(sessions=due)
                await self._ledger.propose(journal.Command(expire_sessions=expired))
            while self._namespace.purge_due(now_ms):
                purge = journal.PurgeTrash(limit=PURGED_AT_ONCE)
                await self._ledger.propose(journal.Command(purge_trash=purge))
            for _ in range(POLICY_BATCHES):
                if not self._namespace.policies_to_apply():
                    break
                apply = journal.ApplyPolicies(limit=PURGED_AT_ONCE)
                await self._ledger.propose(
                    journal.Command(apply_policies=apply, replication=self._settings.replication)
                )
            await self._yield_trash()
        except GridError as error:
            _log.warn("what has expired stays for now: {error}", error=error)

    async def _yield_trash(self) -> None:
        """Under pressure the oldest in the trash yields (R22), until enough is on its way back.

        That comes only after the grace; all the trash would be gone by then.
        """
        for _ in range(YIELDED_AT_ONCE):
            if not self._is_full() or not self._namespace.list_trash(0, 1):
                return
            purge = journal.PurgeTrash(limit=PURGED_AT_ONCE, early=True)
            await self._ledger.propose(journal.Command(purge_trash=purge))

    def _is_full(self) -> bool:
        """Whether there is too little room for a chunk, also when what was released is gone."""
        wanted = self._settings.chunk_bytes, decode_scheme(self._settings.replication).replicas
        return self._capacity.is_full(*wanted) and self._capacity.is_full(
            *wanted, self._collector.coming_bytes()
        )
