"""Tests for client sessions: retries, leader discovery and exactly-once changes."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any, TypeVar

from google.protobuf.message import Message
from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.rpc.session import FIRST_ATTEMPT_SECONDS, Session
from filegrid.errors import (
    AlreadyExists,
    Busy,
    DeadlineExceeded,
    GridError,
    InvalidRequest,
    NoSpace,
    NoSuchPath,
    NotLeader,
    NotPermitted,
    OutcomeUnknown,
    Unavailable,
)
from filegrid.model import Identity, Role, session_of
from filegrid.protocol.wire import head_pb2, values_pb2
from tests.client.fake_head import GRID_ID, LEASE_SECONDS, Answering, ScriptedHead, World

T = TypeVar("T")

STAT = head_pb2.Stat(path="/a")
MAKE = values_pb2.MakeFolder(path="/a")
NODE = values_pb2.Node(path="/a", version=7)


def in_turn(*answers: Message | GridError | None) -> Answering:
    """Return a handler that gives these responses in order and then repeats the last."""
    left = list(answers)

    def answer(request: Message) -> Message | None:
        found = left.pop(0) if len(left) > 1 else left[0]
        if isinstance(found, GridError):
            raise found
        return found

    return answer


class SessionCase(SynchronousTestCase):
    heads = 1

    def setUp(self) -> None:
        self.world = World()
        self.all_heads = [ScriptedHead(self.world, f"head-{n + 1}") for n in range(self.heads)]
        self.head = self.all_heads[0]
        for head in self.all_heads:
            head.start()
        identity = Identity(GRID_ID, Role.CLIENT, "client-1")
        self.session = Session(
            self.world.runtime(identity),
            identity,
            [head.address for head in self.all_heads],
            timeout_seconds=30,
        )
        self.session.start()

    def begin(self, work: Coroutine[Deferred[Any], Any, T]) -> Deferred[T]:
        return Deferred.fromCoroutine(work)

    def stat(self) -> Deferred[values_pb2.Node]:
        return self.begin(self.session.call(STAT, values_pb2.Node))

    def make(self) -> Deferred[values_pb2.Node]:
        return self.begin(self.session.change(MAKE, values_pb2.Node))


class Calls(SessionCase):
    def test_answer(self) -> None:
        """A call returns the head's response or raises the head's error."""
        self.head.script["stat"] = in_turn(NODE, NoSuchPath("nothing there", "/a"))
        first = self.stat()
        self.world.advance(0.1)
        self.assertEqual(self.successResultOf(first), NODE)
        second = self.stat()
        self.world.advance(0.1)
        self.assertEqual(str(self.failureResultOf(second, NoSuchPath).value), "/a: nothing there")
        self.assertEqual(len(self.head.calls), 2)

    def test_busy(self) -> None:
        """A call to a busy head is retried after the delay that the head requested, and no
        sooner.
        """
        self.head.script["stat"] = in_turn(Busy("later", retry_after_seconds=3), NODE)
        answer = self.stat()
        self.world.advance(2.9)
        self.assertEqual(len(self.head.calls), 1)
        self.world.advance(0.5)
        self.assertEqual(self.successResultOf(answer), NODE)

    def test_silent(self) -> None:
        """A call to an unresponsive head is retried until the timeout."""
        self.head.script["stat"] = in_turn(None)
        answer = self.stat()
        self.world.advance(FIRST_ATTEMPT_SECONDS + 1)
        self.assertEqual(len(self.head.calls), 2)
        self.world.advance(28)
        failure = self.failureResultOf(answer, Unavailable)
        self.assertIn("head-1:7000: no head answered in time", str(failure.value))

    def test_head_down(self) -> None:
        """A call waits for a head that is down, and the timeout error names that head."""
        self.head.kill()
        answer = self.stat()
        self.world.advance(20)
        self.assertNoResult(answer)
        self.world.advance(11)
        failure = self.failureResultOf(answer, Unavailable)
        self.assertIn("head-1:7000: the connection was refused", str(failure.value))

    def test_comes_back(self) -> None:
        """A pending call succeeds if the head restarts within the timeout."""
        self.head.kill()
        answer = self.stat()
        self.world.advance(10)
        self.head.script["stat"] = in_turn(NODE)
        self.head.start()
        self.world.advance(3)
        self.assertEqual(self.successResultOf(answer), NODE)

    def test_certificate_rejected(self) -> None:
        """A call fails immediately if every head rejects the client's certificate."""
        identity = Identity("another grid", Role.CLIENT, "client-2")
        session = Session(self.world.runtime(identity), identity, [self.head.address], 30)
        session.start()
        answer = self.begin(session.call(STAT, values_pb2.Node))
        self.world.advance(1)
        self.failureResultOf(answer, NotPermitted)

    def test_closed(self) -> None:
        """Closing the session fails both in-flight and later calls with a "closed" error."""
        self.head.script["stat"] = in_turn(None)
        answer = self.stat()
        self.world.advance(0.1)
        closing = self.begin(self.session.close())
        self.world.advance(3)
        self.successResultOf(closing)
        self.assertIn("closed", str(self.failureResultOf(answer, Unavailable).value))
        self.assertIn("closed", str(self.failureResultOf(self.stat(), Unavailable).value))

    def test_cancelled(self) -> None:
        """A cancelled call ends immediately and is not retried."""
        self.head.script["stat"] = in_turn(None)
        answer = self.stat()
        self.world.advance(0.1)
        answer.cancel()
        self.failureResultOf(answer)
        self.world.advance(20)
        self.assertEqual(len(self.head.calls), 1)


class SeveralHeads(SessionCase):
    heads = 3

    def test_leader_error_is_reported(self) -> None:
        """The timeout error reports the leader's failure, not the standbys' redirects."""
        few = Unavailable("chunk servers that can take a chunk: 1, and 2 are needed")
        self.head.script["stat"] = in_turn(few)
        for other in self.all_heads[1:]:
            other.script["stat"] = in_turn(NotLeader("not me", leader=str(self.head.address)))
        for _ in range(5):
            answer = self.stat()
            self.world.advance(31)
            failure = self.failureResultOf(answer, DeadlineExceeded)
            self.assertIn("2 are needed", str(failure.value))

    def test_redirect_to_leader(self) -> None:
        """A standby's redirect to the leader is followed and remembered."""
        not_leader = NotLeader("this head does not lead", leader="head-3:7000")
        self.all_heads[0].script["stat"] = in_turn(not_leader)
        self.all_heads[2].script["stat"] = in_turn(NODE)
        for _ in range(2):
            answer = self.stat()
            self.world.advance(1)
            self.assertEqual(self.successResultOf(answer), NODE)
        self.assertEqual([len(head.calls) for head in self.all_heads], [1, 0, 2])

    def test_new_head(self) -> None:
        """The client connects to a leader that is not in its configuration."""
        fourth = ScriptedHead(self.world, "head-4")
        fourth.start()
        fourth.script["stat"] = in_turn(NODE)
        for head in self.all_heads:
            head.script["stat"] = in_turn(NotLeader("not me", leader="head-4:7000"))
        answer = self.stat()
        self.world.advance(2)
        self.assertEqual(self.successResultOf(answer), NODE)

    def test_silent_leader(self) -> None:
        """If the last known leader is unresponsive, the other heads are tried."""
        self.all_heads[0].script["stat"] = in_turn(None)
        self.all_heads[1].script["stat"] = in_turn(NotLeader("nobody leads"))
        self.all_heads[2].script["stat"] = in_turn(NODE)
        answer = self.stat()
        self.world.advance(FIRST_ATTEMPT_SECONDS + 2)
        self.assertEqual(self.successResultOf(answer), NODE)

    def test_dead_leader(self) -> None:
        """If the last known leader is down, another head is tried without delay."""
        self.world.advance(0.1)
        self.all_heads[0].kill()
        self.all_heads[1].script["stat"] = in_turn(NODE)
        answer = self.stat()
        self.world.advance(0.5)
        self.assertEqual(self.successResultOf(answer), NODE)

    def test_one_is_gone(self) -> None:
        """If one head is down and the next knows of no leader, the third is tried."""
        self.world.advance(0.1)
        self.all_heads[0].kill()
        self.all_heads[1].script["stat"] = in_turn(NotLeader("nobody leads"))
        self.all_heads[2].script["stat"] = in_turn(NODE)
        answer = self.stat()
        self.world.advance(0.5)
        self.assertEqual(self.successResultOf(answer), NODE)


class Changes(SessionCase):
    def test_hundreds_at_once(self) -> None:
        """Hundreds of concurrent changes open one session, and all succeed."""
        self.head.script["make_folder"] = in_turn(NODE)
        changes = [self.make() for _ in range(500)]
        self.world.advance(1)
        for change in changes:
            self.successResultOf(change)
        self.assertEqual(len(self.head.asked("open_session")), 1)

    def test_hundreds_fail_together(self) -> None:
        """If no session can be opened, the waiting changes time out together, not one after
        another.
        """
        self.head.kill()
        changes = [self.make() for _ in range(500)]
        cancelled = changes.pop(7)
        cancelled.cancel()
        self.failureResultOf(cancelled)
        self.world.advance(31)
        for change in changes:
            self.failureResultOf(change, Unavailable)

    def test_same_sequence(self) -> None:
        """Retries of a change reuse its sequence number, and the next change gets a new one."""
        self.head.script["make_folder"] = in_turn(
            Unavailable("not now"), None, Busy("later"), NODE, AlreadyExists("there", "/a")
        )
        first = self.make()
        self.world.advance(10)
        self.assertEqual(self.successResultOf(first), NODE)
        second = self.make()
        self.world.advance(1)
        self.failureResultOf(second, AlreadyExists)
        onces = [call.once for call in self.head.asked("make_folder")]
        self.assertEqual([once.sequence for once in onces], [1, 1, 1, 1, 2])
        self.assertEqual([once.answered_below for once in onces], [1, 1, 1, 1, 2])
        self.assertEqual(len(self.head.asked("open_session")), 1)

    def test_long_work(self) -> None:
        """An expensive change is sent once and given extra time; if the head dies, it is retried
        however late that is.
        """
        many = [values_pb2.CopyFile.Source(path=f"/{number:070d}") for number in range(10_000)]
        join = values_pb2.CopyFile(target="/a", sources=many)
        self.head.script["copy_file"] = in_turn(None)
        answer = self.begin(self.session.change(join, values_pb2.Node))
        self.world.advance(40)
        self.assertEqual(len(self.head.asked("copy_file")), 1)
        self.head.kill()
        self.head.script["copy_file"] = in_turn(NODE)
        self.head.start()
        self.world.advance(3)
        self.assertEqual(self.successResultOf(answer), NODE)

    def test_answered_below(self) -> None:
        """``answered_below`` does not advance past a change that is still waiting for its
        response.
        """
        self.head.script["make_folder"] = in_turn(None)
        slow = self.make()
        self.world.advance(0.1)
        self.head.script["make_folder"] = in_turn(NODE)
        for _ in range(2):
            quick = self.make()
            self.world.advance(0.1)
            self.successResultOf(quick)
        self.world.advance(FIRST_ATTEMPT_SECONDS + 1)
        self.assertEqual(self.successResultOf(slow), NODE)
        last = self.make()
        self.world.advance(0.1)
        self.successResultOf(last)
        onces = [call.once for call in self.head.asked("make_folder")]
        self.assertEqual([once.sequence for once in onces], [1, 2, 3, 1, 4])
        self.assertEqual([once.answered_below for once in onces], [1, 1, 1, 1, 4])

    def test_unknown(self) -> None:
        """A change that was sent but never acknowledged fails with OutcomeUnknown."""
        self.head.script["make_folder"] = in_turn(None)
        answer = self.make()
        self.world.advance(1)
        self.head.kill()
        self.world.advance(31)
        failure = self.failureResultOf(answer, OutcomeUnknown)
        self.assertTrue(
            str(failure.value).startswith("/a: the change was sent but not acknowledged")
        )

    def test_never_sent(self) -> None:
        """A change that never reached a head fails with Unavailable, since it cannot have been
        applied.
        """
        warm_up = self.begin(self.session.opened())
        self.world.advance(0.1)
        self.successResultOf(warm_up)
        self.head.kill()
        self.world.advance(0.1)
        answer = self.make()
        self.world.advance(31)
        self.failureResultOf(answer, Unavailable)

    def test_refused_after_unanswered_attempt(self) -> None:
        """NoSpace on a retry becomes OutcomeUnknown if an earlier attempt went unanswered."""
        full = NoSpace("the disks of the heads are nearly full")
        for script, kind in ((in_turn(full), NoSpace), (in_turn(None, full), OutcomeUnknown)):
            self.head.script["make_folder"] = script
            answer = self.make()
            self.world.advance(5)
            self.failureResultOf(answer, kind)

    def test_session_survives_unknown_outcome(self) -> None:
        """A session is still renewed after a change with an unknown outcome, because other
        operations use it.
        """
        self.head.script["make_folder"] = in_turn(None)
        answer = self.make()
        self.world.advance(31)
        self.failureResultOf(answer, OutcomeUnknown)
        kept = len(self.head.asked("keep_session"))
        self.world.advance(LEASE_SECONDS)
        self.assertGreater(len(self.head.asked("keep_session")), kept)

    def test_refused_throughout(self) -> None:
        """A change that was rejected as Busy on every attempt fails with DeadlineExceeded, since it
        was not applied.
        """
        self.head.script["make_folder"] = in_turn(Busy("too much to do"))
        answer = self.make()
        self.world.advance(31)
        self.failureResultOf(answer, DeadlineExceeded)


class Lifecycle(SessionCase):
    def opened(self) -> int:
        opening = self.begin(self.session.opened())
        self.world.advance(0.2)
        return self.successResultOf(opening).id

    def test_unique_ids(self) -> None:
        """IDs belong to their session and are never reused (R15)."""
        opening = self.begin(self.session.opened())
        self.world.advance(0.2)
        opened = self.successResultOf(opening)
        ids = [opened.unique_id() for _ in range(3)]
        self.assertEqual(len(set(ids)), 3)
        self.assertEqual({session_of(one) for one in ids}, {opened.id})

    def test_opened_once(self) -> None:
        """Concurrent operations share one session."""
        both = [self.begin(self.session.opened()) for _ in range(2)]
        self.world.advance(0.2)
        first, second = (self.successResultOf(one) for one in both)
        self.assertIs(first, second)

    def test_renewed(self) -> None:
        """A session is renewed well before its lease expires, and survives a missed renewal."""
        self.opened()
        self.world.advance(LEASE_SECONDS)
        self.assertGreaterEqual(len(self.head.asked("keep_session")), 2)
        self.head.kill()
        self.world.advance(LEASE_SECONDS / 2)
        self.head.start()
        self.world.advance(LEASE_SECONDS / 2)
        self.assertEqual(self.opened(), 1)

    def test_renewal_reports_finished_uploads(self) -> None:
        """Each renewal reports that all uploads before the oldest open one have finished."""
        opening = self.begin(self.session.opened())
        self.world.advance(0.2)
        session = self.successResultOf(opening)
        first, second = session.begin_upload(), session.begin_upload()
        session.unique_id()
        said = []
        for ended in (second, first):
            session.end_upload(ended)
            self.world.advance(LEASE_SECONDS / 2)
            said.append(self.head.asked("keep_session")[-1].keep_session.ended_below)
        self.assertEqual(said, [1, 4])

    def test_ended(self) -> None:
        """If the head no longer knows the session, the next operation opens a new one."""
        for error in (OutcomeUnknown("it has ended"), InvalidRequest("it is not open")):
            before = self.opened()
            self.head.script["keep_session"] = in_turn(error)
            self.world.advance(LEASE_SECONDS / 2)
            self.assertEqual(self.opened(), before + 1)

    def test_ended_under_a_change(self) -> None:
        """A change whose session has ended is not retried in another session (R10)."""
        self.head.script["make_folder"] = in_turn(OutcomeUnknown("the session has ended"), NODE)
        answer = self.make()
        self.world.advance(0.2)
        self.failureResultOf(answer, OutcomeUnknown)
        self.head.script["keep_session"] = in_turn(OutcomeUnknown("it has ended"))
        self.assertEqual(self.opened(), 2)

    def test_after_a_sleep(self) -> None:
        """After sleeping past its lease, the client checks its session before it sends a change."""
        self.opened()
        self.head.script["keep_session"] = in_turn(OutcomeUnknown("it has ended"))
        self.head.script["make_folder"] = in_turn(NODE)
        self.world.clock.rightNow += 2 * LEASE_SECONDS
        answer = self.make()
        self.world.advance(1)
        self.assertEqual(self.successResultOf(answer), NODE)
        self.assertEqual([call.once.session for call in self.head.asked("make_folder")], [2])

    def test_closed(self) -> None:
        """Closing the client closes its session on the head."""
        self.opened()
        closing = self.begin(self.session.close())
        self.world.advance(0.1)
        self.successResultOf(closing)
        self.assertEqual([call.once.session for call in self.head.asked("close_session")], [1])

    def test_closed_without_head(self) -> None:
        """Closing does not wait long for a head that does not answer."""
        self.opened()
        self.head.script["close_session"] = in_turn(None)
        closing = self.begin(self.session.close())
        self.world.advance(2.5)
        self.successResultOf(closing)
