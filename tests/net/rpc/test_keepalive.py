"""Tests for keepalives, which distinguish dead peers from idle or slow ones."""

from __future__ import annotations

from twisted.internet.defer import Deferred

from filegrid.errors import Unavailable
from filegrid.net.rpc.calls import Caller
from filegrid.net.rpc.keepalive import KEEPALIVE_SECONDS, MAX_SILENT_INTERVALS
from filegrid.protocol.frames import Plane, encode
from filegrid.protocol.hello import hello_of
from filegrid.protocol.wire import head_pb2, values_pb2
from filegrid.protocol.wire.frame_pb2 import Frame
from tests.net.rpc import test_link

TURN = KEEPALIVE_SECONDS[Plane.CONTROL]
NOTICED_SECONDS = (MAX_SILENT_INTERVALS + 1) * TURN


class Silence(test_link.LinkCase):
    """Tests with both ends of a link, one of which may disappear."""

    def test_idle(self) -> None:
        """An idle link stays up, with at most one keepalive per interval."""
        sent: list[bytes] = []
        for end in (self.near, self.far):
            send = end._protocol.ping

            def ask(send: object = send) -> None:
                sent.append(b"")
                assert callable(send)
                send()

            self.patch(end._protocol, "ping", ask)
        self.pass_time(100 * TURN)
        self.assertTrue(self.near.alive and self.far.alive)
        self.assertGreater(len(sent), 30)
        self.assertLessEqual(len(sent), 100)

    def test_power_lost(self) -> None:
        """The link to a peer that lost power is closed, although no reset arrives."""
        self.network.crash("c", power=False)
        self.pass_time(NOTICED_SECONDS + 1)
        (error,) = self.service.down
        self.assertIsInstance(error, Unavailable)
        self.assertIn("has been silent", str(error))

    def test_half_open_connection(self) -> None:
        """If one end closes during a partition, the other end detects it and closes too."""
        self.network.cut("c", "h")
        self.near.abort(Unavailable("enough"))
        self.pass_time(1)
        self.network.reconnect("c", "h")
        self.assertEqual(self.service.down, [])
        self.pass_time(NOTICED_SECONDS)
        self.assertEqual(len(self.service.down), 1)

    def test_peer_without_keepalive(self) -> None:
        """The link stays up with an older peer that answers keepalives but sends none."""
        self.near._keepalive.stop()
        self.pass_time(100 * TURN)
        self.assertTrue(self.far.alive)

    def test_long_answer(self) -> None:
        """The link stays up while a large response is sent slowly."""
        self.network.conditions("h", "c").bytes_per_second = 1e5
        nodes = [values_pb2.Node(path="x" * 1000)] * 3500
        self.answer("list", lambda _: head_pb2.Listing(nodes=nodes))
        asked = self.ask(timeout_seconds=100)
        self.clock.pump([0.1] * 600)
        self.assertEqual(len(self.successResultOf(asked).nodes), 3500)


class Alone(test_link.BareCase):
    """Tests with one end of a link, whose peer sends HELLO and then scripted bytes."""

    def setUp(self) -> None:
        super().setUp()
        self.link.dataReceived(encode(Frame(hello=hello_of(test_link.CLIENT))))
        self.successResultOf(self.up)

    def test_probe_is_empty_call(self) -> None:
        """The keepalive probe is an empty call, which every release answers."""
        self.clock.pump([TURN] * 2)
        call = self.frames()[-1].call
        self.assertTrue(call.id)
        self.assertIsNone(call.WhichOneof("request"))

    def test_local_pause_is_not_silence(self) -> None:
        """Time during which this process was paused does not count as the peer's silence."""
        self.clock.pump([TURN] * MAX_SILENT_INTERVALS)
        self.clock.advance(1000)
        self.clock.pump([TURN] * (MAX_SILENT_INTERVALS - 1))
        self.assertTrue(self.link.alive)
        self.clock.advance(TURN)
        self.assertFalse(self.link.alive)


class Held(test_link.TransferCase):
    def test_backpressure_is_not_silence(self) -> None:
        """Neither end times out while the receiver applies backpressure to a transfer."""
        sink = test_link.Collected()

        def send(caller: Caller) -> Deferred[None]:
            return Deferred.fromCoroutine(caller.send(b"x" * 1000))

        self.serve(send)
        exchange = self.begin(sink)
        assert self.near.transport is not None
        self.near.transport.pauseProducing()
        sink.held = True
        self.pass_time(10 * MAX_SILENT_INTERVALS * KEEPALIVE_SECONDS[Plane.DATA])
        self.near.transport.resumeProducing()
        self.pass_time(1)
        self.assertEqual(sink.content, b"x" * 1000)
        self.successResultOf(exchange.answer)
