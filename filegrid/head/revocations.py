"""What a head, whether it leads or not, does about certificates that were revoked."""

from __future__ import annotations

from google.protobuf.message import Message

from filegrid.head.state.view import View
from filegrid.model import CHUNK_SERVERS, HEALTH_NODES
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire import access_pb2 as wire
from filegrid.runtime import Runtime


class Revoked:
    """Holds this process to what the log says, and tells the nodes that have no log."""

    def __init__(self, runtime: Runtime, namespace: View) -> None:
        self._revocations = runtime.revocations
        self._namespace = namespace
        self._taken = 0  # how many revocations the state had that was looked at last
        self.look()

    def look(self) -> None:
        """Heed what was revoked since the last look; the state may have come as a whole."""
        count = self._namespace.registers().revocations
        if count != self._taken:
            self._taken = count
            self._revocations.take(self._namespace.revocations())

    @answers(CHUNK_SERVERS | HEALTH_NODES, wire.ListRevoked)
    async def _list(self, caller: Caller, request: Message) -> wire.RevokedList:
        return wire.RevokedList(revocations=self._namespace.revocations())
