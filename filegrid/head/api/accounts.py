"""Operator requests that revoke certificates and manage access keys."""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from filegrid.auth.revocations import Revocations
from filegrid.errors import InvalidRequest, from_fault
from filegrid.head.api.caller import asker_of
from filegrid.head.state.view import NamespaceView
from filegrid.model import OPERATORS
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire import access_pb2 as wire
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.frame_pb2 import Done


class AccountHandlers:
    """Handles revocation and access key requests.

    :param propose: commits and applies a command, and returns its outcome.
    """

    def __init__(
        self,
        namespace: NamespaceView,
        revocations: Revocations,
        *,
        propose: Callable[[journal.Command], Awaitable[journal.Outcome]],
    ) -> None:
        self._namespace = namespace
        self._revocations = revocations
        self._propose = propose

    @answers(OPERATORS, wire.Revoke)
    async def _revoke(self, caller: Caller, request: wire.Revoke) -> wire.Revoked:
        """Revoke the certificates of a user or node. This head enforces the revocation before it
        replies, and other nodes soon after.
        """
        newest = self._revocations.newest(request.name)
        change = wire.Revoke(
            name=request.name,
            # The issuer's clock may be ahead of ours.
            until=max(request.until, newest or 0),
            lose_server=request.lose_server,
            asked_from=caller.peer.valid_from,
        )
        was_seen = newest is not None or self._namespace.is_known(request.name)
        await self._change(caller, journal.Command(revoke=change))
        revocation = next(one for one in self._namespace.revocations() if one.name == request.name)
        return wire.Revoked(revocation=revocation, was_seen=was_seen)

    @answers(OPERATORS, wire.AddKey)
    async def _add_key(self, caller: Caller, request: wire.AddKey) -> Done:
        await self._change(caller, journal.Command(add_key=request))
        return Done()

    @answers(OPERATORS, wire.RemoveKey)
    async def _remove_key(self, caller: Caller, request: wire.RemoveKey) -> Done:
        await self._change(caller, journal.Command(remove_key=request))
        return Done()

    @answers(OPERATORS, wire.ListAccessKeys)
    async def _list_keys(self, caller: Caller, request: wire.ListAccessKeys) -> wire.AccessKeys:
        return wire.AccessKeys(keys=self._namespace.listed_keys())

    async def _change(self, caller: Caller, command: journal.Command) -> None:
        if not caller.call.HasField("once"):
            raise InvalidRequest("a change needs a session and a sequence number")
        command.client = caller.peer.name
        command.once.CopyFrom(caller.call.once)
        command.asked_by.CopyFrom(asker_of(caller))
        outcome = await self._propose(command)
        if outcome.WhichOneof("result") == "fault":
            raise from_fault(outcome.fault)
