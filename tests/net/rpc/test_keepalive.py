"""Links whose other end is gone without a word, and those that only seem so."""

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
    """Two ends, of which one may be gone."""

    def test_idle(self) -> None:
        """A link on which nobody has anything to say stays up, and costs next to nothing."""
        sent: list[bytes] = []
        for end in (self.near, self.far):
            send = end._protocol.ask

            def ask(send: object = send) -> None:
                sent.append(b"")
                assert callable(send)
                send()

            self.patch(end._protocol, "ask", ask)
        self.pass_time(100 * TURN)
        self.assertTrue(self.near.alive and self.far.alive)
        self.assertGreater(len(sent), 30)
        self.assertLessEqual(len(sent), 100)

    def test_power_lost(self) -> None:
        """A peer whose machine lost its power is given up, though nobody says so."""
        self.network.crash("c", power=False)
        self.pass_time(NOTICED_SECONDS + 1)
        (error,) = self.service.down
        self.assertIsInstance(error, Unavailable)
        self.assertIn("has been silent", str(error))

    def test_one_end_hears(self) -> None:
        """A connection that ended at one side, with the way cut, ends at the other as well."""
        self.network.cut("c", "h")
        self.near.abort(Unavailable("enough"))
        self.pass_time(1)
        self.network.mend("c", "h")
        self.assertEqual(self.service.down, [])
        self.pass_time(NOTICED_SECONDS)
        self.assertEqual(len(self.service.down), 1)

    def test_only_one_end_asks(self) -> None:
        """A peer of an earlier release asks for nothing, but it answers."""
        self.near._keepalive.stop()
        self.pass_time(100 * TURN)
        self.assertTrue(self.far.alive)

    def test_long_answer(self) -> None:
        """An end that sends for long hears from the one that takes it in."""
        self.network.weather("h", "c").bytes_per_second = 1e5
        nodes = [values_pb2.Node(path="x" * 1000)] * 3500
        self.answer("list", lambda _: head_pb2.Listing(nodes=nodes))
        asked = self.ask(timeout_seconds=100)
        self.clock.pump([0.1] * 600)
        self.assertEqual(len(self.successResultOf(asked).nodes), 3500)


class Alone(test_link.BareCase):
    """One end whose peer says HELLO, and then what the test says."""

    def setUp(self) -> None:
        super().setUp()
        self.link.dataReceived(encode(Frame(hello=hello_of(test_link.CLIENT))))
        self.successResultOf(self.up)

    def test_question(self) -> None:
        """The question is one that every release answers."""
        self.clock.pump([TURN] * 2)
        call = self.frames()[-1].call
        self.assertTrue(call.id)
        self.assertIsNone(call.WhichOneof("request"))

    def test_own_sleep(self) -> None:
        """Time in which this end did not run is nobody's silence."""
        self.clock.pump([TURN] * MAX_SILENT_INTERVALS)
        self.clock.advance(1000)
        self.clock.pump([TURN] * (MAX_SILENT_INTERVALS - 1))
        self.assertTrue(self.link.alive)
        self.clock.advance(TURN)
        self.assertFalse(self.link.alive)


class Held(test_link.TransferCase):
    def test_reader_that_rests(self) -> None:
        """Whoever holds the sender of a transfer does not take that for silence; nor does the
        sender, who has nothing left to say."""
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
