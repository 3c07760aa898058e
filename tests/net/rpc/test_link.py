"""Tests for links: calls, transfers, and peers that misbehave or disconnect."""

from __future__ import annotations

import random
from collections.abc import Callable, Mapping
from functools import partial

from google.protobuf.message import Message
from twisted.internet.defer import Deferred
from twisted.internet.error import ConnectionDone, ConnectionLost
from twisted.internet.task import Clock
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import (
    Busy,
    Cancelled,
    DeadlineExceeded,
    FrameTooLarge,
    GridError,
    InternalError,
    NoSuchPath,
    NotPermitted,
    Unavailable,
)
from filegrid.model import Address, Identity, Role
from filegrid.net.rpc import link
from filegrid.net.rpc.calls import Caller, Method
from filegrid.net.rpc.dispatch import Dispatcher
from filegrid.net.rpc.exchange import Exchange
from filegrid.net.rpc.link import HELLO_SECONDS, STALL_SECONDS, Link
from filegrid.protocol.connection import DataReceived
from filegrid.protocol.frames import FrameDecoder, Plane
from filegrid.protocol.hello import hello_of
from filegrid.protocol.wire import chunk_pb2, head_pb2, values_pb2
from filegrid.protocol.wire.frame_pb2 import Done, Frame
from filegrid.simulation.machine.network import SimulatedNetwork

CLIENT = Identity("g", Role.CLIENT, "me")
HEAD = Identity("g", Role.HEAD, "head-1")


class Answers:
    """A service whose methods are supplied by the test."""

    def __init__(self) -> None:
        self.methods: Mapping[str, Method] = {}
        self.up: list[Link] = []
        self.down: list[GridError] = []
        self.refusal: GridError | None = None

    def link_up(self, link: Link) -> None:
        if self.refusal is not None:
            raise self.refusal
        self.up.append(link)

    def link_down(self, link: Link, error: GridError) -> None:
        self.down.append(error)


class Collected:
    """A sink that records everything it receives."""

    held = False

    def __init__(self) -> None:
        self.data: list[DataReceived] = []
        self.lost: list[GridError] = []

    def data_received(self, data: DataReceived) -> None:
        self.data.append(data)

    def data_lost(self, error: GridError) -> None:
        self.lost.append(error)

    @property
    def content(self) -> bytes:
        return b"".join(bytes(one.piece) for one in self.data)


class LinkCase(SynchronousTestCase):
    """Base class that connects a client and a head over a simulated network."""

    plane = Plane.CONTROL

    def setUp(self) -> None:
        self.clock = Clock()
        self.network = SimulatedNetwork(self.clock, random.Random(0))
        self.service = Answers()
        head = self.network.host("h", HEAD)
        self.successResultOf(head.listen(Address("h", 1), self.accept))
        self.connect()

    def accept(self, peer: Identity) -> Link:
        self.far = self.make_link(HEAD, peer, self.service)
        return self.far

    def connect(self) -> None:
        """Create a new link."""
        self.near = self.make_link(CLIENT, HEAD, Answers())
        client = self.network.host("c", CLIENT)
        client.connect(Address("h", 1), lambda _: self.near, timeout_seconds=5)
        self.pass_time(0.1)

    def make_link(self, ours: Identity, peer: Identity, service: Answers) -> Link:
        link = Link(
            self.plane,
            clock=self.clock,
            hello=hello_of(ours),
            peer=peer,
            dispatcher=partial(Dispatcher, service=service),
        )
        link.up.addErrback(lambda _: None)
        return link

    def pass_time(self, seconds: float) -> None:
        self.clock.pump([0.001] * 20 + [seconds / 50] * 50)

    def answer(self, method: str, handle: Callable[[Message], object]) -> None:
        async def answer(caller: Caller, request: Message) -> Message:
            result = handle(request)
            if isinstance(result, Deferred):
                result = await result
            assert isinstance(result, Message)
            return result

        self.service.methods = {method: Method(frozenset({Role.CLIENT}), answer)}

    def ask(self, timeout_seconds: float = 1.0) -> Deferred[head_pb2.Listing]:
        return Deferred.fromCoroutine(
            self.near.call(
                head_pb2.List(path="/"), head_pb2.Listing, timeout_seconds=timeout_seconds
            )
        )


async def _find(caller: Caller, request: Message) -> Message:
    return values_pb2.Node(path="/")


class Calls(LinkCase):
    def test_answer(self) -> None:
        """A call returns the result of the peer's handler."""
        self.answer("list", lambda request: head_pb2.Listing(more=True))
        asked = self.ask()
        self.pass_time(0.01)
        self.assertTrue(self.successResultOf(asked).more)

    def test_many_at_once_and_out_of_order(self) -> None:
        """Responses are matched to their calls in any order."""
        waiting: list[Deferred[Message]] = []

        def wait(request: Message) -> Deferred[Message]:
            waiting.append(Deferred())
            return waiting[-1]

        self.answer("list", wait)
        asked = [self.ask() for _ in range(5)]
        self.pass_time(0.01)
        for number in (3, 0, 4, 1, 2):
            waiting[number].callback(head_pb2.Listing(nodes=[values_pb2.Node(path=f"/{number}")]))
        self.pass_time(0.01)
        answers = [self.successResultOf(one).nodes[0].path for one in asked]
        self.assertEqual(answers, ["/0", "/1", "/2", "/3", "/4"])

    def test_error(self) -> None:
        """An error raised by the handler reaches the caller with the same type."""

        def fail(request: Message) -> Message:
            raise NoSuchPath("nothing is there", "/x")

        self.answer("list", fail)
        asked = self.ask()
        self.pass_time(0.01)
        self.failureResultOf(asked, NoSuchPath)

    def test_bug(self) -> None:
        """An unexpected exception in a handler is logged, and the caller gets InternalError."""
        self.answer("list", lambda request: 1 // 0)
        asked = self.ask()
        self.pass_time(0.01)
        self.failureResultOf(asked, InternalError)
        self.assertEqual(len(self.flushLoggedErrors(ZeroDivisionError)), 1)

    def test_role(self) -> None:
        """A call to a method that is not available to the peer raises NotPermitted."""
        asked = self.ask()
        self.pass_time(0.01)
        self.failureResultOf(asked, NotPermitted)

    def test_deadline(self) -> None:
        """A call that times out raises DeadlineExceeded, and its handler is cancelled."""
        cancelled: list[object] = []
        self.answer("list", lambda request: Deferred(cancelled.append))
        asked = self.ask(timeout_seconds=0.5)
        self.pass_time(0.4)
        self.assertNoResult(asked)
        self.pass_time(0.2)
        self.failureResultOf(asked, DeadlineExceeded)
        self.assertEqual(len(cancelled), 1)

    def test_cancel(self) -> None:
        """Cancelling a call cancels its handler."""
        cancelled: list[object] = []
        self.answer("list", lambda request: Deferred(cancelled.append))
        asked = self.ask()
        self.pass_time(0.01)
        asked.cancel()
        self.failureResultOf(asked, Cancelled)
        self.pass_time(0.01)
        self.assertEqual(len(cancelled), 1)

    def test_link_lost(self) -> None:
        """When the link is lost, in-flight calls fail, and later calls fail immediately."""
        cancelled: list[object] = []
        self.answer("list", lambda request: Deferred(cancelled.append))
        asked = self.ask()
        self.pass_time(0.01)
        self.network.crash("h")
        self.pass_time(0.1)
        self.failureResultOf(asked, Unavailable)
        self.failureResultOf(self.ask(), Unavailable)

    def test_silent_peer(self) -> None:
        """A call to a partitioned peer fails at its deadline."""
        self.answer("list", lambda request: head_pb2.Listing())
        self.network.cut("c", "h")
        asked = self.ask(timeout_seconds=1.0)
        self.pass_time(1.1)
        self.failureResultOf(asked, DeadlineExceeded)

    def test_slow_uplink(self) -> None:
        """On a slow uplink, the timeout starts only when the request has been sent."""
        self.answer("list", lambda request: Deferred())
        self.network.conditions("c", "h").bytes_per_second = 20_000
        request = head_pb2.List(path="x" * 200_000)
        asked = Deferred.fromCoroutine(
            self.near.call(request, head_pb2.Listing, timeout_seconds=4.0)
        )
        for _ in range(13):
            self.pass_time(1)
        self.assertNoResult(asked)
        self.pass_time(2)
        self.failureResultOf(asked, DeadlineExceeded)

    def test_partition_during_request(self) -> None:
        """A call times out if a partition stalls its request."""
        self.network.conditions("c", "h").bytes_per_second = 20_000
        request = head_pb2.List(path="x" * 200_000)
        asked = Deferred.fromCoroutine(
            self.near.call(request, head_pb2.Listing, timeout_seconds=4.0)
        )
        for _ in range(5):
            self.pass_time(1)
        self.assertNoResult(asked)
        self.network.cut("c", "h")
        self.pass_time(1.1)
        self.failureResultOf(asked, DeadlineExceeded)

    def answer_slowly(self) -> tuple[Deferred[head_pb2.Listing], Deferred[values_pb2.Node]]:
        """Start a call whose response takes 10 s to arrive, and a second call queued behind it."""
        listing = head_pb2.Listing(nodes=[values_pb2.Node(path="x" * 1000)] * 200)
        self.answer("list", lambda _: listing)
        self.service.methods = {
            **self.service.methods,
            "stat": Method(frozenset({Role.CLIENT}), _find),
        }
        self.network.conditions("h", "c").bytes_per_second = 20_000
        asked = self.ask(timeout_seconds=1.5)
        self.pass_time(0.1)
        stat = self.near.call(head_pb2.Stat(path="/"), values_pb2.Node, timeout_seconds=1.5)
        return asked, Deferred.fromCoroutine(stat)

    def test_slow_downlink(self) -> None:
        """On a slow downlink, neither a large response nor those queued behind it time out."""
        asked, stat = self.answer_slowly()
        for _ in range(9):
            self.pass_time(1)
        self.assertNoResult(asked)
        self.pass_time(2)
        self.assertEqual(len(self.successResultOf(asked).nodes), 200)
        self.successResultOf(stat)

    def test_partition_during_response(self) -> None:
        """Calls time out if a partition stalls a response."""
        asked, stat = self.answer_slowly()
        for _ in range(5):
            self.pass_time(1)
        self.network.cut("h", "c")
        self.pass_time(3.1)
        self.failureResultOf(asked, DeadlineExceeded)
        self.failureResultOf(stat, DeadlineExceeded)

    def test_other_responses_do_not_extend_deadline(self) -> None:
        """Responses to other calls do not extend the deadline of an unanswered call."""
        self.answer("list", lambda _: Deferred())
        self.service.methods = {
            **self.service.methods,
            "stat": Method(frozenset({Role.CLIENT}), _find),
        }
        asked = self.ask(timeout_seconds=1.5)
        for _ in range(16):
            stat = self.near.call(head_pb2.Stat(path="/"), values_pb2.Node, timeout_seconds=1.5)
            found = Deferred.fromCoroutine(stat)
            self.pass_time(0.1)
            self.successResultOf(found)
        self.failureResultOf(asked, DeadlineExceeded)

    def test_peer_that_reads_no_responses(self) -> None:
        """A peer that sends requests but reads no responses is dropped at MAX_UNREAD_BYTES."""
        self.patch(link, "MAX_UNREAD_BYTES", 1_000_000)
        listing = head_pb2.Listing(nodes=[values_pb2.Node(path="x" * 1000)] * 100)
        self.answer("list", lambda _: listing)
        assert self.near.transport is not None
        self.near.transport.pauseProducing()
        answers = []
        for _ in range(20):
            answers.append(self.ask(timeout_seconds=60))
            self.pass_time(0.1)
        self.assertIsInstance(self.service.down[0], Busy)
        for answer in answers:
            self.failureResultOf(answer, GridError)

    def test_refused_link(self) -> None:
        """A service can refuse a link, and the peer receives the reason."""
        self.service.refusal = NotPermitted("not today")
        self.connect()
        self.assertFalse(self.near.alive)
        self.assertIn("not today", str(self.failureResultOf(self.ask()).value))


class BareCase(SynchronousTestCase):
    """Base class with one end of a link, whose peer is simulated with raw bytes."""

    def setUp(self) -> None:
        self.clock = Clock()
        self.service = Answers()
        self.link = Link(
            Plane.CONTROL,
            clock=self.clock,
            hello=hello_of(HEAD),
            peer=CLIENT,
            dispatcher=partial(Dispatcher, service=self.service),
        )
        self.transport = StringTransport()
        self.up = self.link.up
        self.link.makeConnection(self.transport)  # type: ignore[no-untyped-call]  # Twisted's

    def frames(self) -> list[Frame]:
        decoder = FrameDecoder(Plane.CONTROL)
        return [item for item in decoder.feed(self.transport.value()) if isinstance(item, Frame)]


class BareLink(BareCase):
    def test_no_hello(self) -> None:
        """A peer that sends no HELLO is sent the reason and disconnected."""
        self.clock.advance(HELLO_SECONDS)
        self.failureResultOf(self.up, DeadlineExceeded)
        self.assertTrue(self.transport.disconnecting)
        self.assertIn("HELLO", self.frames()[-1].fault.what)

    def test_garbage(self) -> None:
        """Garbage input closes the connection with an error that names the exceeded limit."""
        self.link.dataReceived(b"GET / HTTP/1.1\r\n\r\n")
        self.failureResultOf(self.up, FrameTooLarge)
        self.assertTrue(self.transport.disconnecting)
        self.assertIn("limit", self.frames()[-1].fault.what)

    def test_truncated_frame(self) -> None:
        """A frame truncated by a disconnection is discarded, and the link fails."""
        self.link.dataReceived(b"\0\0\0\x10abc")
        self.link.connectionLost(Failure(ConnectionLost()))
        self.failureResultOf(self.up, Unavailable)

    def test_call_is_buffered_unless_at_once(self) -> None:
        """A call is buffered until the end of the reactor iteration unless `at_once` is set."""
        first = self.link.open(head_pb2.Stat(path="/1"), timeout_seconds=1)
        self.assertFalse(self.frames()[-1].HasField("call"))
        second = self.link.open(head_pb2.Stat(path="/2"), timeout_seconds=1, at_once=True)
        self.assertEqual([one.call.stat.path for one in self.frames()[-2:]], ["/1", "/2"])
        self.link.connectionLost(Failure(ConnectionDone()))
        for waiting in (self.up, first.answer, second.answer):
            self.failureResultOf(waiting, Unavailable)

    def test_leaves_no_timers(self) -> None:
        """A disconnected link has no timers, and closing it again starts none."""
        self.link.close()
        self.link.connectionLost(Failure(ConnectionDone()))
        self.link.close()
        self.failureResultOf(self.up, Unavailable)
        self.assertEqual(self.clock.getDelayedCalls(), [])


class TransferCase(LinkCase):
    plane = Plane.DATA

    def begin(self, sink: Collected | None = None) -> Exchange:
        return self.near.open(
            chunk_pb2.WriteChunk(chunk_id=b"c" * 16), timeout_seconds=5, sink=sink
        )

    def serve(self, work: Callable[[Caller], object]) -> None:
        async def handle(caller: Caller, request: Message) -> Message:
            result = work(caller)
            if isinstance(result, Deferred):
                await result
            return Done()

        self.service.methods = {"write_chunk": Method(frozenset({Role.CLIENT}), handle)}


class Transfers(TransferCase):
    def test_pieces_arrive_in_order(self) -> None:
        """Transferred data reaches the handler's sink complete and in order."""
        sink, finished = Collected(), Deferred[None]()

        def receive(caller: Caller) -> Deferred[None]:
            caller.receive_into(sink)
            return finished

        self.serve(receive)
        exchange = self.begin()
        content = random.Random(1).randbytes(300_000)
        for start in range(0, len(content), 100_000):
            exchange.write(memoryview(content)[start : start + 100_000])
        exchange.write(last=True, digest=b"d")
        self.pass_time(0.1)
        self.assertEqual(sink.content, content)
        self.assertTrue(sink.data[-1].last)
        finished.callback(None)
        self.pass_time(0.1)
        self.assertIsInstance(self.successResultOf(exchange.answer), Done)

    def test_sender_waits_for_a_full_transport(self) -> None:
        """The sender blocks while the peer does not read, and resumes when it does."""

        def hold(caller: Caller) -> Deferred[None]:
            caller.receive_into(Collected())
            return Deferred()

        self.serve(hold)
        exchange = self.begin()
        self.pass_time(0.01)
        assert self.far.transport is not None
        self.far.transport.pauseProducing()
        sent = Deferred.fromCoroutine(exchange.send(b"x" * 400_000))
        self.pass_time(0.5)
        self.assertNoResult(sent)
        self.far.transport.resumeProducing()
        self.pass_time(0.5)
        self.successResultOf(sent)
        self.near.close()
        self.pass_time(0.1)
        self.failureResultOf(exchange.answer)

    def test_peer_that_never_reads(self) -> None:
        """A peer that reads nothing for STALL_SECONDS is dropped."""

        def hold(caller: Caller) -> Deferred[None]:
            caller.receive_into(Collected())
            assert caller.link.transport is not None
            caller.link.transport.pauseProducing()
            return Deferred()

        self.serve(hold)
        exchange = self.near.open(
            chunk_pb2.WriteChunk(chunk_id=b"c" * 16), timeout_seconds=10 * STALL_SECONDS
        )
        self.pass_time(0.01)
        sent = Deferred.fromCoroutine(exchange.send(b"x" * 400_000))
        self.pass_time(STALL_SECONDS + 1)
        self.failureResultOf(sent, DeadlineExceeded)
        self.failureResultOf(exchange.answer, DeadlineExceeded)

    def test_slow_peer_is_not_dropped(self) -> None:
        """A peer that keeps reading is not dropped, however slowly it reads."""
        self.serve(lambda caller: Deferred())
        self.network.conditions("c", "h").bytes_per_second = 5000
        request = chunk_pb2.WriteChunk(chunk_id=b"c" * 16)
        exchange = self.near.open(request, timeout_seconds=10 * STALL_SECONDS)
        sent = Deferred.fromCoroutine(exchange.send(b"x" * 400_000))
        for _ in range(45):
            self.pass_time(1)
        self.assertNoResult(sent)
        for _ in range(50):
            self.pass_time(1)
        self.successResultOf(sent)

    def test_source_lost(self) -> None:
        """A handler's sink is notified if the link is lost before the last frame."""
        sink = Collected()

        def hold(caller: Caller) -> Deferred[None]:
            caller.receive_into(sink)
            return Deferred()

        self.serve(hold)
        exchange = self.begin()
        exchange.write(b"abc")
        self.pass_time(0.01)
        self.network.crash("c")
        self.pass_time(0.1)
        self.assertEqual(len(sink.lost), 1)
        self.assertEqual(sink.content, b"abc")
        exchange.answer.addErrback(lambda _: None)

    def test_silence_counts_from_the_last_piece(self) -> None:
        """A transfer may outlast its timeout as long as it makes progress."""

        def send_slowly(caller: Caller) -> Deferred[None]:
            async def work() -> None:
                for _ in range(4):
                    await caller.send(b"x" * 10_000)
                    pause: Deferred[None] = Deferred()
                    self.clock.callLater(3, pause.callback, None)
                    await pause

            return Deferred.fromCoroutine(work())

        self.serve(send_slowly)
        sink = Collected()
        exchange = self.begin(sink)
        self.pass_time(13)
        self.successResultOf(exchange.answer)
        self.assertEqual(len(sink.content), 40_000)
