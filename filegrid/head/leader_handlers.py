"""The handlers of the requests that only the leader answers."""

from __future__ import annotations

from filegrid.head.api.accounts import AccountHandlers
from filegrid.head.api.allocation import AllocationHandlers
from filegrid.head.api.enrollment import EnrollmentHandlers
from filegrid.head.api.failure_reports import FailureReportHandlers
from filegrid.head.api.files import FileHandlers
from filegrid.head.api.listings import ListingHandlers
from filegrid.head.api.manifests import ManifestHandlers
from filegrid.head.api.operations import OperatorHandlers
from filegrid.head.api.permissions import GrantHandlers
from filegrid.head.api.shares import ShareHandlers
from filegrid.head.context import HeadContext
from filegrid.head.leader_workers import LeaderWorkers
from filegrid.head.status import StatusReport
from filegrid.head.term import Term
from filegrid.net.rpc.calls import methods_of


class LeaderHandlers:
    """The request handlers that a head runs during one term as leader.

    :ivar methods: the handler of each request, by the request's name.
    """

    def __init__(self, head: HeadContext, term: Term, workers: LeaderWorkers) -> None:
        self._head = head
        runtime, settings = head.runtime, head.settings
        namespace, fleet = head.namespace, head.fleet
        propose = term.pipeline.propose
        report = StatusReport(
            runtime,
            settings,
            name=head.identity.name,
            epoch=term.epoch,
            namespace=namespace,
            other_heads=term.other_heads,
            verdicts=head.verdicts,
            fleet=fleet,
            reach=workers.reach,
            healing=workers.healing,
            recorder=workers.recorder,
            scheduled_backups=workers.backups,
            upgrade=term.upgrade,
        )
        manifests = ManifestHandlers(
            namespace,
            fleet,
            merger=workers.merger,
            flusher=workers.flusher,
            inline_cache=workers.inline_cache,
            tickets=workers.tickets,
            level=lambda: head.log.level,
        )
        files = FileHandlers(
            runtime,
            settings.grid,
            namespace=namespace,
            fleet=fleet,
            collector=workers.healing.collector,
            propose=term.pipeline.propose_many,
            status=report.make,
            manifests=manifests,
            flusher=workers.flusher,
            level=lambda: head.log.level,
        )
        allocation = AllocationHandlers(
            runtime,
            settings.grid,
            namespace=namespace,
            fleet=fleet,
            reach=workers.reach,
            collector=workers.healing.collector,
            tickets=workers.tickets,
        )
        operations = OperatorHandlers(
            fleet=fleet,
            healing=workers.healing,
            backups=head.backups,
            propose=propose,
            address_of=self._address_of,
            level=lambda: head.log.level,
        )
        self.enrollment = EnrollmentHandlers(
            runtime,
            settings,
            head.identity,
            namespace=namespace,
            propose=propose,
            heads=self._head_addresses,
        )
        handlers = (
            files,
            manifests,
            operations,
            AccountHandlers(namespace, runtime.revocations, propose=propose),
            self.enrollment,
            workers.key_use,
            workers.watches,
            allocation,
            FailureReportHandlers(fleet, workers.reach),
            ListingHandlers(namespace),
            GrantHandlers(namespace, head.clients),
            ShareHandlers(runtime, namespace, log_time_ms=term.log_time_ms),
        )
        self.methods = {
            name: method for handler in handlers for name, method in methods_of(handler).items()
        }

    def _address_of(self, name: str) -> str:
        head = self._head
        if name == head.identity.name:
            return str(head.settings.address)
        return head.election_driver.address_of(name)

    def _head_addresses(self) -> list[str]:
        """Return the addresses of all known heads, starting with this head's."""
        head = self._head
        linked = [str(address) for _, address in head.election_driver.linked()]
        configured = map(str, head.settings.other_heads)
        known = [str(head.settings.address), *linked, *head.fleet.roster.heads, *configured]
        return list(dict.fromkeys(known))
