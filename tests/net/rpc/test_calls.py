"""Tests for the mapping of requests to handlers and permitted roles."""

from __future__ import annotations

from google.protobuf.message import Message
from twisted.trial.unittest import SynchronousTestCase

from filegrid.chunk.service import ChunkServer
from filegrid.chunk.transfers import Transfers
from filegrid.client.rpc.heads import HeadLinks
from filegrid.head.api.routing import LEADER_HANDLERS
from filegrid.head.cluster.standby import Standby
from filegrid.head.cluster.verdicts import HealthVerdicts
from filegrid.head.recovery.backups import Backups
from filegrid.head.revocations import RevocationEnforcer
from filegrid.head.servers.roster import Roster
from filegrid.head.service import Head
from filegrid.health.service import HealthNode
from filegrid.model import CLIENTS
from filegrid.net.rpc.calls import Caller, answered_by, answers, methods_of
from filegrid.protocol.wire import frame_pb2, head_pb2

HEAD = (Head, Backups, HealthVerdicts, RevocationEnforcer, Roster, Standby, *LEADER_HANDLERS)
CHUNK_SERVER = (ChunkServer, Transfers)


class Echo:
    @answers(CLIENTS, head_pb2.Stat, head_pb2.List)
    async def look(self, caller: Caller, request: Message) -> frame_pb2.Done:
        return frame_pb2.Done()

    async def look_away(self) -> None:
        pass


class LaterEcho(Echo):
    async def look(self, caller: Caller, request: Message) -> frame_pb2.Done:
        return await super().look(caller, request)


class Answers(SynchronousTestCase):
    def test_decorated_methods_are_registered(self) -> None:
        """A decorated method is registered under each request's field name, with its roles."""
        self.assertEqual(answered_by(Echo), {"stat": CLIENTS, "list": CLIENTS})
        methods = methods_of(Echo())
        self.assertEqual({name: one.roles for name, one in methods.items()}, answered_by(Echo))

    def test_inherited(self) -> None:
        """A subclass inherits the registrations of its base, and its overrides handle them."""
        later = LaterEcho()
        self.assertEqual(answered_by(LaterEcho), answered_by(Echo))
        self.assertEqual(methods_of(later)["stat"].handle, later.look)

    def test_every_request_is_handled(self) -> None:
        """Every request in the protocol is handled by some node."""
        parts = (*HEAD, *CHUNK_SERVER, HealthNode, HeadLinks)
        answered = {name for part in parts for name in answered_by(part)}
        fields = frame_pb2.Call.DESCRIPTOR.oneofs_by_name["request"].fields
        self.assertEqual(answered, {field.name for field in fields})

    def test_no_duplicate_handlers(self) -> None:
        """No two components of one service handle the same request."""
        for parts in (HEAD, (Transfers,), (ChunkServer,), (HealthNode,)):
            names = [name for part in parts for name in answered_by(part)]
            twice = {name for name in names if names.count(name) > 1}
            self.assertLessEqual(twice, {"get_status"})  # a follower forwards it to the leader
