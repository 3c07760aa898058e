"""List share links, which give access to a file or folder without an account. Links are created
elsewhere, through the replicated log like any namespace change.
"""

from __future__ import annotations

from collections.abc import Callable

from filegrid.head.api.caller import asker_of
from filegrid.head.api.frame_limit import truncate_to_frame
from filegrid.head.state.namespace import Namespace
from filegrid.model import CLIENTS
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire import access_pb2 as wire
from filegrid.runtime import Runtime

MAX_LISTED = 500
"""The maximum number of links examined for one response. Each has a path, which may be long."""


class ShareHandlers:
    """Handles requests that list share links.

    :param log_time_ms: returns the time recorded in the replicated log, by which links expire.
    """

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
        if truncate_to_frame(answer.shares):
            answer.after = answer.shares[-1].id
        return answer
