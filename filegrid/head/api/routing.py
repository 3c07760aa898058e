"""Route requests to their handlers. Most are served only by the leader, a few by any head."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

from google.protobuf.message import Message

from filegrid.errors import NotLeader
from filegrid.head.api import permissions
from filegrid.head.api.access_keys import AccessKeyUsage, resolve_acting_user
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
from filegrid.head.api.watches import WatchHandlers
from filegrid.head.leadership import Leadership
from filegrid.head.log.corruption import CorruptionGuard
from filegrid.head.state.namespace import Namespace
from filegrid.net.rpc.calls import Caller, Handler, Method, answered_by, methods_of
from filegrid.runtime import Runtime

LEADER_HANDLERS = (
    ManifestHandlers,
    FileHandlers,
    AllocationHandlers,
    FailureReportHandlers,
    ListingHandlers,
    OperatorHandlers,
    EnrollmentHandlers,
    AccountHandlers,
    GrantHandlers,
    ShareHandlers,
    AccessKeyUsage,
    WatchHandlers,
)
"""The handler classes that only the leader runs. They are instantiated for each term."""


class RequestRouter:
    """Dispatches each request to its handler after checking the caller's permissions.

    :param leadership: returns the object that serves requests in this leadership term, or None if
        this head is not the leader.
    :param refusal: returns the error to raise if this head is not the leader.
    """

    def __init__(
        self,
        runtime: Runtime,
        namespace: Namespace,
        guard: CorruptionGuard,
        *,
        leadership: Callable[[], Leadership | None],
        refusal: Callable[[], NotLeader],
    ) -> None:
        self._runtime = runtime
        self._namespace = namespace
        self._guard = guard
        self._leadership = leadership
        self._refusal = refusal

    def methods(self, *parts: object) -> Mapping[str, Method]:
        """Return a mapping from each request name to its handler and the roles that may call it.

        :param parts: handlers that run on every head. They override the leader's handlers.
        """
        methods = {
            name: Method(roles, self._guarded(self._as_leader(name)))
            for part in LEADER_HANDLERS
            for name, roles in answered_by(part).items()
        }
        for part in parts:
            for name, one in methods_of(part).items():
                handle = self._guarded(self._as_any_head(name, one.handle))
                methods[name] = Method(one.roles, handle)
        return methods

    def _guarded(self, handle: Handler) -> Handler:
        async def guarded(caller: Caller, request: Message) -> Message:
            with self._guard:
                return await handle(caller, request)

        return guarded

    def _as_leader(self, name: str) -> Handler:
        def handle(caller: Caller, request: Message) -> Awaitable[Message]:
            leadership = self._leadership()
            if leadership is None:
                raise self._refusal()
            return leadership.serve(name, caller, request)

        return handle

    def _as_any_head(self, name: str, handle: Handler) -> Handler:
        async def checked(caller: Caller, request: Message) -> Message:
            revocations = self._runtime.revocations
            caller = resolve_acting_user(
                name, caller, self._namespace, revocations, self._log_time_ms
            )
            permissions.check(name, caller, self._namespace)
            return await handle(caller, request)

        return checked

    def _log_time_ms(self) -> int:
        return self._namespace.registers().log_time_ms
