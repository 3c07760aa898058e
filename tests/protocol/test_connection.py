"""Tests for the protocol state machine, with two ends connected without a transport."""

from __future__ import annotations

from typing import TypeVar

from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import (
    Busy,
    InternalError,
    MalformedFrame,
    NoSuchPath,
    NotPermitted,
    UnknownRequest,
    UnsupportedVersion,
    WrongGrid,
)
from filegrid.model import Identity, Role
from filegrid.protocol.connection import (
    MAX_CALLS_IN_FLIGHT,
    NEWEST_VERSION,
    PROTOCOL_VERSION,
    CallReceived,
    CancelReceived,
    Connection,
    DataReceived,
    Event,
    FaultReceived,
    HelloReceived,
    ReplyReceived,
)
from filegrid.protocol.frames import MAX_CONTROL_BYTES, Plane, encode
from filegrid.protocol.hello import hello_of
from filegrid.protocol.wire.frame_pb2 import Done, Frame, Hello, Reply
from filegrid.protocol.wire.head_pb2 import GetStatus, Listing, Stat
from filegrid.protocol.wire.health_pb2 import Probe
from filegrid.protocol.wire.values_pb2 import Node, Once

CLIENT = Identity("g", Role.CLIENT, "me")
HEAD = Identity("g", Role.HEAD, "head-1")

E = TypeVar("E", bound=Event)


def flow(source: Connection, target: Connection) -> list[Event]:
    """Deliver the pending output of `source` to `target`, and return the resulting events."""
    return list(target.receive(b"".join(bytes(piece) for piece in source.bytes_to_send())))


def pair(plane: Plane = Plane.CONTROL) -> tuple[Connection, Connection]:
    """Return a client's and a head's connection, before the HELLO exchange."""
    return Connection(plane, hello_of(CLIENT), HEAD), Connection(plane, hello_of(HEAD), CLIENT)


def opened(plane: Plane = Plane.CONTROL) -> tuple[Connection, Connection]:
    client, head = pair(plane)
    client.send_hello()
    head.send_hello()
    flow(client, head)
    flow(head, client)
    return client, head


class Hellos(SynchronousTestCase):
    def test_exchange(self) -> None:
        """A HELLO reaches the peer unchanged."""
        client, head = pair()
        client.send_hello()
        (event,) = flow(client, head)
        self.assertEqual(event, HelloReceived(hello_of(CLIENT)))

    def refused(self, hello: Hello) -> Exception:
        _, head = pair()
        frames = head.receive(encode(Frame(hello=hello)))
        return self.error_of(frames)

    def error_of(self, events: object) -> Exception:
        try:
            list(events)  # type: ignore[call-overload]
        except Exception as error:
            return error
        raise self.failureException("nothing was refused")

    def test_newer_version(self) -> None:
        """An unsupported protocol version is rejected with an error that states it (R24)."""
        hello = hello_of(CLIENT)
        hello.protocol_version = 9
        error = self.refused(hello)
        self.assertIsInstance(error, UnsupportedVersion)
        self.assertIn("versions 9 to 9", str(error))

    def test_other_releases(self) -> None:
        """Two nodes negotiate the newest protocol version that both support."""
        hello = hello_of(CLIENT)
        hello.newest_version = NEWEST_VERSION + 5
        client, head = Connection(Plane.CONTROL, hello, HEAD), pair()[1]
        client.send_hello()
        flow(client, head)
        self.assertEqual(head.version, NEWEST_VERSION)
        first = hello_of(CLIENT)  # as the first release sends it
        first.ClearField("newest_version")
        client, head = Connection(Plane.CONTROL, first, HEAD), pair()[1]
        client.send_hello()
        flow(client, head)
        self.assertEqual(head.version, PROTOCOL_VERSION)

    def test_other_grid(self) -> None:
        """A peer of another grid is rejected with an error that names its grid id."""
        error = self.refused(hello_of(Identity("other", Role.CLIENT, "me")))
        self.assertIsInstance(error, WrongGrid)
        self.assertIn("other", str(error))

    def test_other_name_than_the_certificates(self) -> None:
        """A HELLO with another name or role than the certificate's is refused."""
        for role, name in ((Role.CLIENT, "you"), (Role.OPERATOR, "me")):
            self.assertIsInstance(self.refused(hello_of(Identity("g", role, name))), NotPermitted)

    def test_hello_is_first_and_only_once(self) -> None:
        """Any other frame before HELLO is malformed, and so is a second HELLO."""
        client, head = pair()
        client.call(GetStatus(), timeout_ms=1)
        self.assertRaises(MalformedFrame, flow, client, head)
        client, head = opened()
        client.send_hello()
        self.assertRaises(MalformedFrame, flow, client, head)


class Calls(SynchronousTestCase):
    def test_call_and_answer(self) -> None:
        """A request arrives with its call metadata, and the reply carries the call's id."""
        client, head = opened()
        once = Once(session=5, sequence=2)
        call_id = client.call(Stat(path="/x"), timeout_ms=250, trace_id=99, once=once)
        (event,) = flow(client, head)
        assert isinstance(event, CallReceived)
        self.assertEqual((event.method, event.request), ("stat", Stat(path="/x")))
        self.assertEqual((event.call.timeout_ms, event.call.trace_id), (250, 99))
        self.assertEqual(event.call.once, once)
        head.reply(call_id, Done())
        (answer,) = flow(head, client)
        assert isinstance(answer, ReplyReceived)
        self.assertEqual((answer.call_id, answer.outcome), (call_id, Done()))

    def test_answer_too_long(self) -> None:
        """A reply that is too large for a frame fails only its own call."""
        client, head = opened()
        first, second = (client.call(Stat(path="/x"), timeout_ms=250) for _ in range(2))
        flow(client, head)
        head.reply(first, Node(path="x" * MAX_CONTROL_BYTES))
        head.reply(second, Done())
        failed, answered = flow(head, client)
        assert isinstance(failed, ReplyReceived) and isinstance(answered, ReplyReceived)
        self.assertIsInstance(failed.outcome, InternalError)
        self.assertEqual((failed.call_id, answered.outcome), (first, Done()))

    def test_empty_answer_keeps_its_type(self) -> None:
        """An empty message keeps its type."""
        client, head = opened()
        call_id = client.call(GetStatus(), timeout_ms=1)
        (event,) = flow(client, head)
        assert isinstance(event, CallReceived)
        self.assertEqual(event.method, "get_status")
        head.reply(call_id, Listing())
        (reply,) = flow(head, client)
        assert isinstance(reply, ReplyReceived)
        self.assertIsInstance(reply.outcome, Listing)

    def test_error_keeps_its_class_and_message(self) -> None:
        """An error crosses the wire with its class, subject and advice."""
        client, head = opened()
        call_id = client.call(Stat(path="/x"), timeout_ms=1)
        flow(client, head)
        head.reply(call_id, NoSuchPath("nothing is there", "/x", advice="look again"))
        (event,) = flow(head, client)
        assert isinstance(event, ReplyReceived)
        self.assertIsInstance(event.outcome, NoSuchPath)
        self.assertEqual(str(event.outcome), "/x: nothing is there; look again")

    def test_too_many_in_flight(self) -> None:
        """A call beyond MAX_CALLS_IN_FLIGHT gets Busy, and the others are unaffected (R23)."""
        client, head = opened()
        for _ in range(MAX_CALLS_IN_FLIGHT):
            client.call(GetStatus(), timeout_ms=1)
        self.assertEqual(len(flow(client, head)), MAX_CALLS_IN_FLIGHT)
        extra = client.call(GetStatus(), timeout_ms=1)
        self.assertEqual(flow(client, head), [])
        (event,) = flow(head, client)
        assert isinstance(event, ReplyReceived) and isinstance(event.outcome, Busy)
        self.assertEqual(event.call_id, extra)
        self.assertGreater(event.outcome.retry_after_seconds, 0)

    def test_finished_calls_free_slots(self) -> None:
        """Answered and cancelled calls no longer count as in flight."""
        client, head = opened()
        ids = [client.call(GetStatus(), timeout_ms=1) for _ in range(MAX_CALLS_IN_FLIGHT)]
        flow(client, head)
        head.reply(ids[0], Done())
        client.cancel(ids[1])
        self.assertEqual(flow(client, head), [CancelReceived(ids[1])])
        client.call(GetStatus(), timeout_ms=1)
        client.call(GetStatus(), timeout_ms=1)
        self.assertEqual(len(flow(client, head)), 2)

    def test_second_answer_is_not_sent(self) -> None:
        """A call is answered at most once, and not after it was cancelled."""
        client, head = opened()
        call_id = client.call(GetStatus(), timeout_ms=1)
        flow(client, head)
        head.reply(call_id, Done())
        head.bytes_to_send()
        head.reply(call_id, Done())
        self.assertEqual(head.bytes_to_send(), [])

    def test_one_way_message(self) -> None:
        client, head = opened()
        client.send_one_way(Probe(coordinates=True))
        (event,) = flow(client, head)
        assert isinstance(event, CallReceived)
        self.assertEqual((event.call.id, event.request), (0, Probe(coordinates=True)))
        head.reply(event.call.id, Done())
        self.assertEqual(head.bytes_to_send(), [])

    def test_ordinary_request_needs_call_id(self) -> None:
        """Ordinary requests cannot be one-way, which would bypass the in-flight limit."""
        client, head = opened()
        client.send_one_way(Stat(path="/a"))
        with self.assertRaisesRegex(MalformedFrame, "stat request must have a call id"):
            flow(client, head)

    def test_id_in_use(self) -> None:
        """A call with the id of one in flight is malformed."""
        client, head = opened()
        client.call(GetStatus(), timeout_ms=1)
        stream = b"".join(bytes(piece) for piece in client.bytes_to_send())
        list(head.receive(stream))
        self.assertRaises(MalformedFrame, list, head.receive(stream))

    def test_unknown_request_and_answer(self) -> None:
        """An unknown request gets UnknownRequest, and an unknown reply becomes
        UnsupportedVersion.
        """
        client, head = opened()
        frame = Frame()
        frame.call.id = 1
        list(head.receive(encode(frame)))
        (event,) = flow(head, client)
        assert isinstance(event, ReplyReceived)
        self.assertIsInstance(event.outcome, UnknownRequest)
        self.assertIn(str(HEAD), str(event.outcome))
        (event,) = client.receive(encode(Frame(reply=Reply(call_id=5))))
        assert isinstance(event, ReplyReceived)
        self.assertIsInstance(event.outcome, UnsupportedVersion)

    def test_unknown_to_the_first_release(self) -> None:
        """The first release's error for an unknown request is also converted to UnknownRequest."""
        client, head = opened()
        call_id = client.call(GetStatus(), timeout_ms=1)
        flow(client, head)
        head.reply(call_id, UnsupportedVersion("a request that this release does not know"))
        (event,) = flow(head, client)
        assert isinstance(event, ReplyReceived)
        self.assertIsInstance(event.outcome, UnknownRequest)


class Transfers(SynchronousTestCase):
    def test_pieces_and_end(self) -> None:
        """Pieces arrive in order, and only the final one has the `last` flag and the digest."""
        client, head = opened(Plane.DATA)
        client.data(4, b"abc")
        client.data(4, b"de", last=True, digest=b"d" * 32)
        events = flow(client, head)
        self.assertEqual(
            [(bytes(e.piece), e.last, e.digest) for e in events if isinstance(e, DataReceived)],
            [(b"abc", False, b""), (b"de", True, b"d" * 32)],
        )

    def test_empty_end(self) -> None:
        """A last frame may be empty."""
        client, head = opened(Plane.DATA)
        client.data(4, last=True)
        (event,) = flow(client, head)
        assert isinstance(event, DataReceived)
        self.assertTrue(event.last)

    def test_none_on_the_control_plane(self) -> None:
        """A data frame on a control connection is malformed."""
        client, head = opened()
        client.data(4)
        self.assertRaises(MalformedFrame, flow, client, head)


class Ends(SynchronousTestCase):
    def test_reason_reaches_the_peer(self) -> None:
        """The reason for closing is sent once, whether before or after HELLO."""
        for ends in (pair(), opened()):
            client, head = ends
            head.fail(WrongGrid("not here"))
            head.fail(WrongGrid("not here"))
            (event,) = flow(head, client)
            assert isinstance(event, FaultReceived)
            self.assertIsInstance(event.error, WrongGrid)
