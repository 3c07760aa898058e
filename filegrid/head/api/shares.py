"""What clients ask about links for people without an account; making one is a change as others."""

from __future__ import annotations

from collections.abc import Callable

from filegrid.head.api.caller import asker_of
from filegrid.head.api.frame_limit import cut
from filegrid.head.state.namespace import Namespace
from filegrid.model import CLIENTS
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire import access_pb2 as wire
from filegrid.runtime import Runtime

MAX_LISTED = 500
"""Links looked at for one answer: each has a path, which may be long."""


class Shares:
    """:param log_time_ms: of the log, now."""

    def __init__(
        self, runtime: Runtime, view: Namespace, *, log_time_ms: Callable[[], int]
    ) -> None:
        self._runtime = runtime
        self._view = view
        self._log_time_ms = log_time_ms

    @answers(CLIENTS, wire.ListShares)
    async def _list_shares(self, caller: Caller, request: wire.ListShares) -> wire.Shares:
        log_time_ms = self._log_time_ms()
        ahead_ms = round(self._runtime.wall_seconds() * 1000) - log_time_ms
        seen = self._view.seen_by(asker_of(caller))
        found, after = seen.list_shares(request.after, MAX_LISTED, log_time_ms)
        answer = wire.Shares(after=after)
        for one in found:
            answer.shares.add(
                id=one.id,
                path=self._view.path_of_share(one),
                is_folder=not one.name,
                right=one.right.value,
                made_by=one.made_by,
                made_ms=one.made_ms,
                ends_ms=one.ends_ms + ahead_ms,
            )
        if cut(answer.shares):
            answer.after = answer.shares[-1].id
        return answer
