"""S3-style key listings, which span many folders."""

from __future__ import annotations

from filegrid.head.api.caller import asker_of
from filegrid.head.state.namespace import Namespace
from filegrid.model import CLIENTS
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire.head_pb2 import Keys, ListKeys

MAX_LISTED = 1000
"""The maximum number of keys and common prefixes per page, which takes tens of milliseconds."""


class ListingHandlers:
    """Handles key listing requests."""

    def __init__(self, view: Namespace) -> None:
        self._view = view

    @answers(CLIENTS, ListKeys)
    async def _list_keys(self, caller: Caller, request: ListKeys) -> Keys:
        return self._view.seen_by(asker_of(caller)).list_keys(request, MAX_LISTED)
