"""Calls to the leader, with retries, and changes that are applied at most once."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from contextlib import suppress

from google.protobuf.message import Message
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from filegrid.client.core.retry import MAX_PAUSE_SECONDS, RetryBudget, as_timeout
from filegrid.client.rpc.change_batches import ChangeBatcher, pack
from filegrid.client.rpc.heads import HeadLinks
from filegrid.client.rpc.session_state import OpenedSession
from filegrid.errors import (
    Busy,
    DeadlineExceeded,
    GridError,
    InvalidRequest,
    NoSpace,
    NotLeader,
    OutcomeUnknown,
    Unavailable,
)
from filegrid.levels import supported_level
from filegrid.model import Address, Identity
from filegrid.net.rpc.exchange import Answer, expect
from filegrid.net.tasks import Tasks, gather
from filegrid.protocol.hello import hello_of
from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.protocol.wire.frame_pb2 import Done
from filegrid.runtime import Runtime

FIRST_ATTEMPT_SECONDS = 1.5
"""The timeout of the first attempt, after which the other heads are tried. A partitioned or stopped
head gives no reply at all. It is no shorter than a new leader needs to take over.
"""

ATTEMPT_SECONDS = 6.0
"""The limit to which the timeout of later attempts grows, for a leader that is merely slow."""

CLOSE_SECONDS = 2.0
"""The longest wait when closing. A session that is left open expires on its own."""

RENEWALS_PER_LEASE = 3
"""The number of renewals per lease, so that a failed renewal does not lose the session."""

ABORT_REPORT_SECONDS = 10.0
"""The longest delay before aborted uploads are reported to the heads. Their chunks take up space
and block drains.
"""

WORK_BYTES = 16 * 1024
"""The request size that adds one second to the timeout of a large change, such as joining thousands
of files. An early retry would only add to the head's work, and the connection closes anyway if the
head fails.
"""

MAX_LONG_POLLS = 256
"""The limit on concurrent long polls, which share one connection with all other calls. Callers
beyond the limit poll every `POLL_SECONDS`.
"""

POLL_SECONDS = 5.0

SEE_STATUS = "see 'filegrid status'"

SESSION_ENDED = (OutcomeUnknown, InvalidRequest)
"""The errors that a head returns for an unknown session."""

_REFUSED = (Busy, NotLeader)
"""The errors which guarantee that the request was not executed."""


class Session:
    """A client's session with the heads, which routes each request to the current leader.

    :param timeout_seconds: how long one operation waits for the grid.
    :param elapsed_seconds: returns the real time if the runtime's clock excludes suspensions,
        because the lease keeps running at the heads.
    """

    def __init__(
        self,
        runtime: Runtime,
        identity: Identity,
        heads: Sequence[Address],
        timeout_seconds: float,
        elapsed_seconds: Callable[[], float] | None = None,
    ) -> None:
        self.runtime = runtime
        self.timeout_seconds = timeout_seconds
        self._elapsed_seconds = elapsed_seconds or runtime.clock.seconds
        self._heads = HeadLinks(runtime, heads, lambda: hello_of(identity, wants_heads=True))
        self._batcher = ChangeBatcher(runtime)
        self._acting_for = ""
        self._current: OpenedSession | None = None
        self._opening = Tasks("opening a session")
        self._waiting: list[Deferred[None]] = []
        self._tasks = Tasks("renewing the session")
        self._abort_reports = Tasks("reporting aborted uploads")

    def start(self) -> None:
        self._heads.start()

    async def close(self) -> None:
        """Close the session if a head responds promptly, then close the connections."""
        await self._tasks.stop()
        await self._abort_reports.stop()
        current, self._current = self._current, None
        if current is not None:
            with suppress(GridError):  # the session expires on its own
                await self.change(
                    wire.CloseSession(), Done, current, RetryBudget(self.runtime, CLOSE_SECONDS)
                )
        await self._batcher.close()
        await self._heads.stop()

    @property
    def is_closed(self) -> bool:
        return self._heads.stopped

    def unreachable_error(self) -> Unavailable | None:
        """Return an error that explains why no head is reachable, or None if one is."""
        if self._heads.best() is not None:
            return None
        errors = "; ".join(self._heads.connection_errors())
        return Unavailable(f"no head can be reached ({errors})")

    def head_supports(self, level: int) -> bool:
        """Return whether the head that will be called next runs a release that supports the
        protocol feature level `level`.
        """
        best = self._heads.best()
        return best is not None and supported_level(best[1].peer_hello) >= level

    def try_another_head(self) -> None:
        """Try another head next, because the current one seems to be out of date."""
        best = self._heads.best()
        if best is not None:
            self._heads.learn(best[0], Unavailable("the head does not know the current leader"))

    def retry_budget(self) -> RetryBudget:
        return RetryBudget(self.runtime, self.timeout_seconds)

    async def call(
        self, request: Message, answer: type[Answer], retry_budget: RetryBudget | None = None
    ) -> Answer:
        """Send a read-only or idempotent request, retrying as needed.

        :raises Unavailable: if no head served it within the retry budget.
        :raises GridError: if the head returned an error.
        """
        return await self._send(request, answer, retry_budget or self.retry_budget(), None)

    async def change(
        self,
        request: Message,
        answer: type[Answer],
        session: OpenedSession | None = None,
        retry_budget: RetryBudget | None = None,
        *,
        fail_if_busy: bool = False,
    ) -> Answer:
        """Send a change, which is applied at most once however often it is retried (R10).

        :param fail_if_busy: raise Busy instead of waiting, provided that no head has accepted the
            change.
        :raises OutcomeUnknown: if it was sent and no reply arrived within the retry budget.
        :raises Unavailable: if it certainly reached no head.
        :raises GridError: if the head returned an error.
        """
        retry_budget = retry_budget or self.retry_budget()
        session = session or await self.opened()
        once = session.once()
        try:
            return await self._send(request, answer, retry_budget, once, fail_if_busy)
        except OutcomeUnknown:
            # Either the session has expired or the head was slow, so renew it before the next
            # change. Do not drop it: uploads in flight need it while it is valid.
            session.kept_at = -math.inf
            raise
        finally:
            session.answered(once)

    async def change_together(
        self, requests: Sequence[Message], answer: type[Answer], session: OpenedSession
    ) -> list[Answer | GridError]:
        """Send several changes in one call, and return the result or error of each.

        Busy is returned without waiting. If the call fails, each change is retried individually
        under its original sequence number.
        """
        retry_budget = self.retry_budget()
        numbers = [session.once() for _ in requests]
        found: list[Answer | GridError] = []

        async def retry_alone(index: int, last_error: GridError) -> None:
            maybe_applied = not isinstance(last_error, _REFUSED)
            request, once = requests[index], numbers[index]
            try:
                found[index] = await self._send(
                    request, answer, retry_budget, once, True, maybe_applied
                )
            except GridError as error:
                found[index] = error

        try:
            found += await self._send_batch(requests, answer, numbers, retry_budget)
            await gather(
                retry_alone(index, one)
                for index, one in enumerate(found)
                if isinstance(one, Unavailable) and not isinstance(one, Busy)
            )
        finally:
            for once in numbers:
                session.answered(once)
        if any(isinstance(one, OutcomeUnknown) for one in found):
            session.kept_at = -math.inf  # force a renewal before the next change
        return found

    async def opened(self) -> OpenedSession:
        """Return the current session, renewing or opening it if necessary."""
        while self._current is None or self._is_stale(self._current):
            waiting: Deferred[None] = Deferred()
            self._waiting.append(waiting)
            if not len(self._opening):
                self._opening.begin(self._open_for_all())
            await waiting
        return self._current

    async def renewed_level(self) -> int:
        """Renew the session's lease, and return the protocol feature level that all heads now
        support.
        """
        session = await self.opened()
        await self._renew(session)
        return session.log_level

    def forget(self, session: OpenedSession) -> None:
        """Drop an expired session, so that the next operation opens a new one."""
        if self._current is session:
            self._current = None

    def give_up(self, session: OpenedSession, content_id: bytes) -> None:
        """Mark an upload as aborted, and schedule a report to the heads so that its chunks can be
        garbage collected.
        """
        session.end_upload(content_id)
        if not len(self._abort_reports):
            self._abort_reports.begin(self._report_aborts(session))

    async def wait(self, request: Message, answer: type[Answer], seconds: float) -> Answer | None:
        """Long-poll the current head, which replies when it has news or after `seconds`.

        :returns: the reply, or None if the poll was not served. Use :meth:`call` then, which finds
            the leader.
        :raises GridError: if the head returned an error.
        """
        best, pause_seconds = self._heads.best(), MAX_PAUSE_SECONDS
        if best is not None and self._heads.waits < MAX_LONG_POLLS:
            self._heads.waits += 1
            try:
                late_seconds = seconds + ATTEMPT_SECONDS
                return await best[1].call(
                    request,
                    answer,
                    timeout_seconds=late_seconds,
                    acting_for=self._acting_for,
                )
            except Unavailable as error:
                pause_seconds = max(pause_seconds, error.retry_after_seconds)
            finally:
                self._heads.waits -= 1
        elif best is not None:
            pause_seconds = POLL_SECONDS
        await deferLater(self.runtime.clock, pause_seconds)
        return None

    # Session lifecycle

    async def _report_aborts(self, session: OpenedSession) -> None:
        await deferLater(self.runtime.clock, ABORT_REPORT_SECONDS)
        if self._current is session:
            with suppress(GridError):  # the next renewal also reports them
                await self._renew(session)

    def _is_stale(self, session: OpenedSession) -> bool:
        return self._elapsed_seconds() - session.kept_at > session.lease_seconds

    async def _open_for_all(self) -> None:
        """Open or renew the session with one request, and give its outcome to all waiting
        callers.
        """
        while self._waiting:
            outcome: Failure | None = None
            try:
                await self._renew_or_open()
            except GridError:
                outcome = Failure()
            waiting, self._waiting = self._waiting, []
            for one in waiting:
                if not one.called:
                    one.callback(outcome)

    async def _renew_or_open(self) -> None:
        if self._current is not None:
            await self._renew(self._current)  # for example after a suspension
        if self._current is None:
            self._current = await self._open()
            if not len(self._tasks):
                self._tasks.begin(self._renew_periodically())

    async def _open(self) -> OpenedSession:
        now = self._elapsed_seconds()
        opened = await self.call(wire.OpenSession(), head_pb2.SessionOpened)
        self._heads.add(opened.heads)
        return OpenedSession(opened, now)

    async def _renew_periodically(self) -> None:
        while (session := self._current) is not None:
            await deferLater(self.runtime.clock, session.lease_seconds / RENEWALS_PER_LEASE)
            if self._current is session:
                with suppress(GridError):  # the next renewal may succeed
                    await self._renew(session)

    async def _renew(self, session: OpenedSession) -> None:
        now = self._elapsed_seconds()
        try:
            request = head_pb2.KeepSession(session=session.id, ended_below=session.ended_below)
            kept = await self.call(request, Done)
        except SESSION_ENDED:
            self.forget(session)
        else:
            self._heads.add(kept.heads)
            session.kept_at = now
            session.log_level = max(session.log_level, kept.log_level)
            session.inline_bytes = kept.inline_bytes

    # Sending requests

    async def _send_batch(
        self,
        requests: Sequence[Message],
        answer: type[Answer],
        numbers: Sequence[wire.Once],
        retry_budget: RetryBudget,
    ) -> list[Answer | GridError]:
        """Send a batch of metadata changes to one head without retrying, and return the result or
        error of each. If the call fails, each change gets that error.
        """
        address, link = self._heads.best() or await self._heads.link(retry_budget)
        timeout_seconds = min(
            ATTEMPT_SECONDS, retry_budget.left_seconds / 2
        )  # a batch takes longer
        try:
            found = await self._batcher.call_together(link, requests, numbers, timeout_seconds)
        except GridError as error:
            found = [error] * len(requests)
        failed = next((one for one in found if isinstance(one, Unavailable)), None)
        if failed is not None and not isinstance(failed, Busy):
            self._heads.learn(address, failed)
        return [
            one if isinstance(one, GridError) else expect(answer, one, link.peer) for one in found
        ]

    async def _send(
        self,
        request: Message,
        answer: type[Answer],
        retry_budget: RetryBudget,
        once: wire.Once | None,
        fail_if_busy: bool = False,
        maybe_applied: bool = False,
    ) -> Answer:
        """Send a request, retrying until it is answered or the budget expires.

        :param maybe_applied: whether a head may already have accepted the change.
        """
        last_error: Unavailable | None = None  # the last error from a head that may be the leader
        attempt_seconds = FIRST_ATTEMPT_SECONDS
        packed = None if once is None else pack(request, once)
        is_long = once is not None and packed is None
        work_seconds = request.ByteSize() / WORK_BYTES if is_long else 0.0
        while True:
            try:
                address, link = self._heads.best() or await self._heads.link(retry_budget)
            except Unavailable as unreachable:
                if not maybe_applied:
                    raise
                raise self._final_error(request, unreachable, maybe_applied) from None
            timeout_seconds = min(attempt_seconds, retry_budget.left_seconds) + work_seconds
            asked_at = self.runtime.clock.seconds()
            try:
                if packed is None:
                    return await link.call(
                        request,
                        answer,
                        timeout_seconds=timeout_seconds,
                        once=once,
                        acting_for=self._acting_for,
                        at_once=True,  # batching has already happened
                    )
                found = await self._batcher.call(link, packed, timeout_seconds)
                return expect(answer, found, link.peer)
            except NoSpace as error:  # an earlier attempt may still have been applied
                raise (
                    self._final_error(request, error, maybe_applied) if maybe_applied else error
                ) from None
            except Unavailable as error:  # it may succeed later, or at another head
                if fail_if_busy and not maybe_applied and isinstance(error, Busy):
                    raise
                if once is not None and not isinstance(error, _REFUSED):
                    maybe_applied = True
                self._heads.learn(address, error)
                waited_seconds = self.runtime.clock.seconds() - asked_at
                worked_seconds = min(waited_seconds, work_seconds)
                work_seconds -= worked_seconds
                # A call outlasts its timeout only if data was flowing over a slow link.
                retry_budget.extend(worked_seconds + max(0.0, waited_seconds - timeout_seconds))
                if isinstance(error, DeadlineExceeded):
                    attempt_seconds = min(2 * attempt_seconds, ATTEMPT_SECONDS)
                if not isinstance(error, NotLeader):
                    last_error = error
                if not await retry_budget.pause(error.retry_after_seconds):
                    if isinstance(error, NotLeader) and error.leader:
                        error = last_error or error  # the leader's own error is more useful
                    raise self._final_error(request, error, maybe_applied) from None

    def _final_error(self, request: Message, error: GridError, maybe_applied: bool) -> GridError:
        if maybe_applied:
            subject = getattr(request, "path", "") or getattr(request, "source", "")
            return OutcomeUnknown(
                "the change was sent but not acknowledged, so it may or may not have been "
                f"applied ({error})",
                subject,
                advice="check the current state before trying again",
            )
        if isinstance(error, NotLeader):
            errors = "; ".join(self._heads.connection_errors())
            return DeadlineExceeded(
                "the grid has no leader, so files cannot be read or changed "
                f"({errors or error.what})",
                advice="a majority of the heads must be running with their data; start the "
                "missing heads and see 'filegrid status'",
            )
        if isinstance(error, DeadlineExceeded):
            return DeadlineExceeded("no head answered in time", str(self._heads), advice=SEE_STATUS)
        return as_timeout(error)
