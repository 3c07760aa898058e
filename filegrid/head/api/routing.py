"""Which requests a head answers: some any head, most the leader alone."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

from google.protobuf.message import Message

from filegrid.errors import NotLeader
from filegrid.head.api import permissions
from filegrid.head.api.access_keys import KeyUse, acting
from filegrid.head.api.accounts import Access
from filegrid.head.api.allocation import Placing
from filegrid.head.api.enrollment import Joining
from filegrid.head.api.failure_reports import Complaints
from filegrid.head.api.files import Verbs
from filegrid.head.api.listings import Listings
from filegrid.head.api.manifests import Manifests
from filegrid.head.api.operations import Operations
from filegrid.head.api.permissions import Grants
from filegrid.head.api.shares import Shares
from filegrid.head.api.watches import Watches
from filegrid.head.leadership import Leadership
from filegrid.head.log.corruption import Guard
from filegrid.head.state.namespace import Namespace
from filegrid.net.rpc.calls import Caller, Handler, Method, answered_by, methods_of
from filegrid.runtime import Runtime

ANSWERED_BY_LEADERS = (
    Manifests,
    Verbs,
    Placing,
    Complaints,
    Listings,
    Operations,
    Joining,
    Access,
    Grants,
    Shares,
    KeyUse,
    Watches,
)
"""What only the leading head answers; made with each term."""


class Routing:
    """Brings each request to the part that answers it, where whoever asks may.

    :param leadership: of the term that this head leads; None while it does not.
    :param refusal: what this head says then.
    """

    def __init__(
        self,
        runtime: Runtime,
        namespace: Namespace,
        guard: Guard,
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
        """By the names of requests.

        :param parts: what is there whether this head leads or not; their answers win.
        """
        methods = {
            name: Method(roles, self._guarded(self._as_leader(name)))
            for part in ANSWERED_BY_LEADERS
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
            caller = acting(name, caller, self._namespace, revocations, self._log_time_ms)
            permissions.check(name, caller, self._namespace)
            return await handle(caller, request)

        return checked

    def _log_time_ms(self) -> int:
        return self._namespace.registers().log_time_ms
