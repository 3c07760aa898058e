"""Tests for batching metadata changes into one call."""

from __future__ import annotations

from google.protobuf.message import Message
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.rpc.change_batches import BATCH_SIZE, MAX_CHANGE_BYTES, MAX_CHANGES
from filegrid.client.rpc.session import Session
from filegrid.client.size_limits import MAX_INLINE_REQUEST_BYTES
from filegrid.client.write.batch_writer import REQUESTS_IN_FLIGHT
from filegrid.errors import (
    AlreadyExists,
    Busy,
    GridError,
    NotLeader,
    OutcomeUnknown,
    Unavailable,
    to_fault,
)
from filegrid.model import Identity, Role
from filegrid.protocol.wire import head_pb2, values_pb2
from filegrid.protocol.wire.frame_pb2 import Done
from filegrid.protocol.wire.values_pb2 import Node
from tests.client.fake_head import GRID_ID, ScriptedHead, World


class ChangeBatches(SynchronousTestCase):
    def setUp(self) -> None:
        self.world = World()
        self.head = ScriptedHead(self.world, "head-1")
        self.head.script["make_folder"] = self.make_folder
        self.head.script["change_many"] = self.change_many
        self.head.start()
        identity = Identity(GRID_ID, Role.CLIENT, "ann")
        self.session = Session(self.world.runtime(identity), identity, [self.head.address], 5.0)
        self.session.start()
        opening = Deferred.fromCoroutine(self.session.opened())
        self.world.advance(0.1)
        self.successResultOf(opening)

    def tearDown(self) -> None:
        closing = Deferred.fromCoroutine(self.session.close())
        self.world.advance(3)
        self.successResultOf(closing)

    def make_folder(self, request: Message) -> Message:
        assert isinstance(request, values_pb2.MakeFolder)
        return Node(path=request.path)

    def publish(self, request: Message) -> Message:
        assert isinstance(request, values_pb2.Publish)
        return Node(path=request.path)

    def change_many(self, request: Message) -> Message:
        """Acknowledge removals, and create every folder whose path does not end in x."""
        assert isinstance(request, head_pb2.ChangeMany)
        answer = head_pb2.Changed()
        for one in request.changes:
            path = one.make_folder.path
            if one.HasField("remove"):
                answer.outcomes.add()
            elif path.endswith("x"):
                answer.outcomes.add(fault=to_fault(AlreadyExists("it is there", path)))
            else:
                answer.outcomes.add(node=Node(path=path))
        return answer

    def make(self, *paths: str) -> list[Deferred[Node]]:
        return [
            Deferred.fromCoroutine(self.session.change(values_pb2.MakeFolder(path=path), Node))
            for path in paths
        ]

    def bundles(self) -> list[head_pb2.ChangeMany]:
        return [call.change_many for call in self.head.asked("change_many")]

    def test_alone(self) -> None:
        """A single change is sent without a batch."""
        (made,) = self.make("/a")
        self.world.advance(0.1)
        self.assertEqual(self.successResultOf(made).path, "/a")
        (call,) = self.head.asked("make_folder")
        self.assertTrue(call.once.sequence)
        self.assertEqual(self.bundles(), [])

    def test_own_answers(self) -> None:
        """Each change in a batch has its own sequence number and gets its own result."""
        made = self.make("/a", "/x", "/b")
        removed = Deferred.fromCoroutine(self.session.change(values_pb2.Remove(path="/r"), Done))
        self.world.advance(0.1)
        self.failureResultOf(made.pop(1), AlreadyExists)
        self.assertEqual([self.successResultOf(one).path for one in made], ["/a", "/b"])
        self.assertEqual(self.successResultOf(removed), Done())
        (bundle,) = self.bundles()
        self.assertEqual(len({one.once.sequence for one in bundle.changes}), 4)

    def test_bounded(self) -> None:
        """A batch is limited in length, and an oversized change is sent separately."""
        long = "/" + "n" * MAX_CHANGE_BYTES
        made = self.make(*[f"/{number}" for number in range(BATCH_SIZE + 2)], long)
        self.world.advance(0.1)
        for one in made:
            self.successResultOf(one)
        self.assertEqual([len(one.changes) for one in self.bundles()], [BATCH_SIZE, 2])
        self.assertEqual(len(self.head.asked("make_folder")), 1)

    def test_refused(self) -> None:
        """If the head rejects a whole batch, its changes are retried with the same sequence
        numbers.
        """
        answers = [NotLeader("not now", "head-1")]

        def once_not(request: Message) -> Message:
            if answers:
                raise answers.pop()
            return self.change_many(request)

        self.head.script["change_many"] = once_not
        made = self.make("/a", "/b")
        self.world.advance(1)
        for one in made:
            self.successResultOf(one)
        numbers = [one.once.sequence for bundle in self.bundles() for one in bundle.changes]
        alone = [call.once.sequence for call in self.head.asked("make_folder")]
        first, again = numbers[:2], numbers[2:] + alone
        self.assertEqual(sorted(first), sorted(again))

    def test_one_outcome_unknown(self) -> None:
        """Only the change whose outcome is unknown is retried."""
        doubts = [Unavailable("it may be in the log", "head-1")]

        def doubtful(request: Message) -> Message:
            answer = self.change_many(request)
            assert isinstance(answer, head_pb2.Changed)
            answer.outcomes[1].fault.CopyFrom(to_fault(doubts.pop()))
            return answer

        self.head.script["change_many"] = doubtful
        made = self.make("/a", "/b")
        self.world.advance(1)
        self.assertEqual([self.successResultOf(one).path for one in made], ["/a", "/b"])
        (bundle,), (call,) = self.bundles(), self.head.asked("make_folder")
        self.assertEqual(call.once.sequence, bundle.changes[1].once.sequence)

    def test_no_answer(self) -> None:
        """If the head never responds, every change fails with OutcomeUnknown."""
        self.head.script["change_many"] = lambda request: None
        self.head.script["make_folder"] = lambda request: None
        made = self.make("/a", "/b")
        self.world.advance(8)
        for one in made:
            self.failureResultOf(one, OutcomeUnknown)

    def test_cancelled_before_sending(self) -> None:
        """A change that is cancelled while queued is not sent."""
        made = self.make("/a", "/b", "/c")
        made[0].cancel()
        self.world.advance(0.1)
        self.failureResultOf(made[0])
        self.assertEqual([self.successResultOf(one).path for one in made[1:]], ["/b", "/c"])
        self.assertEqual([len(one.changes) for one in self.bundles()], [2])

    def known(self, *paths: str) -> Deferred[list[Node | GridError]]:
        """Create the folders in one explicit batch."""
        opened = self.successResultOf(Deferred.fromCoroutine(self.session.opened()))
        requests = [values_pb2.MakeFolder(path=path) for path in paths]
        return Deferred.fromCoroutine(self.session.change_together(requests, Node, opened))

    def told(self, made: Deferred[list[Node | GridError]]) -> list[str]:
        """Return the path of each created folder, or the name of its error."""
        found = self.successResultOf(made)
        return [one.path if isinstance(one, Node) else type(one).__name__ for one in found]

    def test_explicit_batch(self) -> None:
        """An explicit batch of the maximum size is one call, with a result for each change."""
        paths = [f"/{number}" for number in range(MAX_CHANGES - 1)]
        made = self.known("/x", *paths)
        self.world.advance(0.1)
        self.assertEqual(self.told(made), ["AlreadyExists", *paths])
        (bundle,) = self.bundles()
        self.assertEqual(len({one.once.sequence for one in bundle.changes}), MAX_CHANGES)

    def test_explicit_batch_unanswered(self) -> None:
        """The changes of an unanswered batch are retried with the same sequence numbers, then fail
        with OutcomeUnknown.
        """
        self.head.script["change_many"] = lambda request: None
        self.head.script["make_folder"] = lambda request: None
        made = self.known("/a", "/b")
        self.world.advance(16)
        self.assertEqual(self.told(made), ["OutcomeUnknown"] * 2)
        numbers = {one.once.sequence for bundle in self.bundles() for one in bundle.changes}
        alone = {call.once.sequence for call in self.head.asked("make_folder")}
        self.assertEqual(len(numbers | alone), 2)
        self.assertGreater(len(self.bundles()) + len(self.head.asked("make_folder")), 1)

    def test_explicit_batch_refused(self) -> None:
        """In an explicit batch, a change that fails with Busy is not retried, but one with an
        unknown outcome is.
        """
        said = [Busy("enough", "head-1"), Unavailable("it may be in the log", "head-1")]

        def refuse(request: Message) -> Message:
            answer = self.change_many(request)
            assert isinstance(answer, head_pb2.Changed)
            for outcome, error in zip(answer.outcomes, said, strict=False):
                outcome.fault.CopyFrom(to_fault(error))
            return answer

        self.head.script["change_many"] = refuse
        made = self.known("/a", "/b", "/c")
        self.world.advance(1)
        self.assertEqual(self.told(made), ["Busy", "/b", "/c"])
        self.assertEqual([call.make_folder.path for call in self.head.asked("make_folder")], ["/b"])

    def test_slow_uplink(self) -> None:
        """The maximum amount of in-flight inline data arrives in time over a 500 kbit/s link."""
        self.world.network.conditions("ann", "head-1").bytes_per_second = 60e3
        self.session.timeout_seconds = 30.0
        self.head.script["change_many"] = self.head._change_many
        self.head.script["publish"] = self.publish
        opened = self.successResultOf(Deferred.fromCoroutine(self.session.opened()))
        data = bytes(MAX_INLINE_REQUEST_BYTES // 16)
        requests = [values_pb2.Publish(path=f"/{number}", data=data) for number in range(16)]
        made = [
            Deferred.fromCoroutine(self.session.change_together(requests, Node, opened))
            for _ in range(REQUESTS_IN_FLIGHT)
        ]
        self.world.advance(45)
        for one in made:
            self.assertEqual(self.told(one), [request.path for request in requests])
