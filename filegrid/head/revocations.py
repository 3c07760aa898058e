"""Enforce certificate revocations on every head, leader or not."""

from __future__ import annotations

from google.protobuf.message import Message

from filegrid.head.state.view import NamespaceView
from filegrid.model import CHUNK_SERVERS, HEALTH_NODES
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire import access_pb2 as wire
from filegrid.runtime import Runtime


class RevocationEnforcer:
    """Applies the logged revocations to this process, and serves them to nodes without a log."""

    def __init__(self, runtime: Runtime, namespace: NamespaceView) -> None:
        self._revocations = runtime.revocations
        self._namespace = namespace
        self._loaded_count = 0  # the state's revocation count at the last refresh
        self.refresh()

    def refresh(self) -> None:
        """Load new certificate revocations from the metadata database, including those in a
        database received from the leader.
        """
        count = self._namespace.registers().revocations
        if count != self._loaded_count:
            self._loaded_count = count
            self._revocations.take(self._namespace.revocations())

    @answers(CHUNK_SERVERS | HEALTH_NODES, wire.ListRevoked)
    async def _list(self, caller: Caller, request: Message) -> wire.RevokedList:
        return wire.RevokedList(revocations=self._namespace.revocations())
