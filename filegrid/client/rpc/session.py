"""Asking the heads: calls that are retried, and changes that are applied once."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from contextlib import suppress

from google.protobuf.message import Message
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from filegrid.client.core.retry import MAX_PAUSE_SECONDS, Patience, in_vain
from filegrid.client.rpc.change_batches import Bundles, pack
from filegrid.client.rpc.heads import Heads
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
"""A head that does not answer for so long is not asked again before the others were: one that is
cut off, or stopped, says nothing. No shorter than a new leader needs to come up."""

ATTEMPT_SECONDS = 6.0
"""What later attempts grow to, for a head that leads and is only slow."""

GOODBYE_SECONDS = 2.0
"""What closing waits for at most; a session that is left open runs out by itself."""

KEEPS_PER_LEASE = 3
"""One renewal may fail, and the next, before the session is lost."""

GIVEN_UP_SECONDS = 10.0
"""After which the heads are told at the latest of uploads that were given up: what those stored
takes room, and keeps servers from being drained."""

WORK_BYTES = 16 * 1024
"""Of a change: for each so many a head may take a second more, as to join thousands of files. To
ask again would only add to its work. If it dies, or is cut off, the connection ends."""

MAX_WAITS = 256
"""At once for what may take long to come: with all other calls they have to fit on one connection.
Whoever comes above that asks every `TURN_SECONDS`."""

TURN_SECONDS = 5.0

SEE_STATUS = "see filegrid status"

SESSION_ENDED = (OutcomeUnknown, InvalidRequest)
"""What a head says of a session that it does not know."""

_REFUSED = (Busy, NotLeader)
"""Answers that say that the request was not even looked at."""


class Session:
    """What a client asks of the heads, whichever of them leads.

    :param timeout_seconds: how long one operation waits for the grid.
    :param elapsed_seconds: all time, where the clock leaves out that in which this process slept:
        the heads go on meanwhile.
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
        self._heads = Heads(runtime, heads, lambda: hello_of(identity, wants_heads=True))
        self._bundles = Bundles(runtime)
        self._acting_for = ""
        self._current: OpenedSession | None = None
        self._opening = Tasks("opening a session")
        self._waiting: list[Deferred[None]] = []
        self._tasks = Tasks("keeping the session")
        self._telling = Tasks("telling of uploads that were given up")

    def start(self) -> None:
        self._heads.start()

    async def close(self) -> None:
        """End the session, where a head can be told soon, and close the links."""
        await self._tasks.stop()
        await self._telling.stop()
        current, self._current = self._current, None
        if current is not None:
            with suppress(GridError):  # it runs out by itself
                await self.change(
                    wire.CloseSession(), Done, current, Patience(self.runtime, GOODBYE_SECONDS)
                )
        await self._bundles.close()
        await self._heads.stop()

    @property
    def is_closed(self) -> bool:
        return self._heads.stopped

    def out_of_reach(self) -> Unavailable | None:
        """Why no head can be asked now; None where one can."""
        if self._heads.best() is not None:
            return None
        return Unavailable(f"no head can be reached ({'; '.join(self._heads.away())})")

    def knows(self, level: int) -> bool:
        """Whether the head that is asked next is of a release that knows this level."""
        best = self._heads.best()
        return best is not None and supported_level(best[1].peer_hello) >= level

    def ask_another(self) -> None:
        """The head that was asked last seems to be behind: begin with another one."""
        best = self._heads.best()
        if best is not None:
            self._heads.learn(best[0], Unavailable("it knows of no leader"))

    def patience(self) -> Patience:
        return Patience(self.runtime, self.timeout_seconds)

    async def call(
        self, request: Message, answer: type[Answer], patience: Patience | None = None
    ) -> Answer:
        """Ask for something that changes nothing, or that may be done twice.

        :raises Unavailable: when no head served it while the patience lasted.
        :raises GridError: the head's answer.
        """
        return await self._ask(request, answer, patience or self.patience(), None)

    async def change(
        self,
        request: Message,
        answer: type[Answer],
        session: OpenedSession | None = None,
        patience: Patience | None = None,
        *,
        gives_way: bool = False,
    ) -> Answer:
        """Ask for a change; it is applied once at most, however often it is sent (R10).

        :param gives_way: whether to raise Busy, rather than to wait, where no head took it.
        :raises OutcomeUnknown: when it was sent and no answer came while the patience lasted.
        :raises Unavailable: when it surely reached no head.
        :raises GridError: the head's answer.
        """
        patience = patience or self.patience()
        session = session or await self.opened()
        once = session.once()
        try:
            return await self._ask(request, answer, patience, once, gives_way)
        except OutcomeUnknown:
            # The head may not know the session, or have been too slow: the next change asks first.
            # Uploads that are under way need it, as long as it lives.
            session.kept_at = -math.inf
            raise
        finally:
            session.answered(once)

    async def change_together(
        self, requests: Sequence[Message], answer: type[Answer], session: OpenedSession
    ) -> list[Answer | GridError]:
        """As :meth:`change` with `gives_way`, of some that go as one call; each has its outcome.

        Where that fails each goes on by itself, under the number that it has.
        """
        patience = self.patience()
        numbers = [session.once() for _ in requests]
        found: list[Answer | GridError] = []

        async def go_on(index: int, said: GridError) -> None:
            doubtful = not isinstance(said, _REFUSED)
            request, once = requests[index], numbers[index]
            try:
                found[index] = await self._ask(request, answer, patience, once, True, doubtful)
            except GridError as error:
                found[index] = error

        try:
            found += await self._ask_together(requests, answer, numbers, patience)
            await gather(
                go_on(index, one)
                for index, one in enumerate(found)
                if isinstance(one, Unavailable) and not isinstance(one, Busy)
            )
        finally:
            for once in numbers:
                session.answered(once)
        if any(isinstance(one, OutcomeUnknown) for one in found):
            session.kept_at = -math.inf  # as in change
        return found

    async def opened(self) -> OpenedSession:
        """The session for what is begun now; opened where there is none that lives."""
        while self._current is None or self._is_stale(self._current):
            waiting: Deferred[None] = Deferred()
            self._waiting.append(waiting)
            if not len(self._opening):
                self._opening.begin(self._open_for_all())
            await waiting
        return self._current

    async def renewed_level(self) -> int:
        """As :attr:`OpenedSession.log_level`, of this moment."""
        session = await self.opened()
        await self._keep(session)
        return session.log_level

    def forget(self, session: OpenedSession) -> None:
        """It has run out: the next operation opens another."""
        if self._current is session:
            self._current = None

    def give_up(self, session: OpenedSession, content_id: bytes) -> None:
        """Nobody will publish this upload any more."""
        session.end_upload(content_id)
        if not len(self._telling):
            self._telling.begin(self._tell(session))

    async def wait(self, request: Message, answer: type[Answer], seconds: float) -> Answer | None:
        """Ask for what a head answers only once it has something to tell, or after `seconds`.

        :returns: None where the head that was asked last does not say: :meth:`call` finds another.
        :raises GridError: the head's answer.
        """
        best, pause_seconds = self._heads.best(), MAX_PAUSE_SECONDS
        if best is not None and self._heads.waits < MAX_WAITS:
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
            pause_seconds = TURN_SECONDS
        await deferLater(self.runtime.clock, pause_seconds)
        return None

    # The session's life.

    async def _tell(self, session: OpenedSession) -> None:
        await deferLater(self.runtime.clock, GIVEN_UP_SECONDS)
        if self._current is session:
            with suppress(GridError):  # the next renewal tells as well
                await self._keep(session)

    def _is_stale(self, session: OpenedSession) -> bool:
        return self._elapsed_seconds() - session.kept_at > session.lease_seconds

    async def _open_for_all(self) -> None:
        """Once for everybody who waits: there may be hundreds, and all go on, or fail, together."""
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
            await self._keep(self._current)  # as after a sleep of this machine
        if self._current is None:
            self._current = await self._open()
            if not len(self._tasks):
                self._tasks.begin(self._keep_on())

    async def _open(self) -> OpenedSession:
        now = self._elapsed_seconds()
        opened = await self.call(wire.OpenSession(), head_pb2.SessionOpened)
        self._heads.add(opened.heads)
        return OpenedSession(opened, now)

    async def _keep_on(self) -> None:
        while (session := self._current) is not None:
            await deferLater(self.runtime.clock, session.lease_seconds / KEEPS_PER_LEASE)
            if self._current is session:
                with suppress(GridError):  # the next one may come through; if not, it is stale
                    await self._keep(session)

    async def _keep(self, session: OpenedSession) -> None:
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

    # One request.

    async def _ask_together(
        self,
        requests: Sequence[Message],
        answer: type[Answer],
        numbers: Sequence[wire.Once],
        patience: Patience,
    ) -> list[Answer | GridError]:
        """Ask one head once; where it does not answer, that is the outcome of each."""
        address, link = self._heads.best() or await self._heads.link(patience)
        timeout_seconds = min(ATTEMPT_SECONDS, patience.left_seconds / 2)  # it has much to do
        try:
            found = await self._bundles.call_together(link, requests, numbers, timeout_seconds)
        except GridError as error:
            found = [error] * len(requests)
        failed = next((one for one in found if isinstance(one, Unavailable)), None)
        if failed is not None and not isinstance(failed, Busy):
            self._heads.learn(address, failed)
        return [
            one if isinstance(one, GridError) else expect(answer, one, link.peer) for one in found
        ]

    async def _ask(
        self,
        request: Message,
        answer: type[Answer],
        patience: Patience,
        once: wire.Once | None,
        gives_way: bool = False,
        doubtful: bool = False,
    ) -> Answer:
        """:param doubtful: whether a head may have taken the change."""
        said: Unavailable | None = None  # by a head that may lead
        attempt_seconds = FIRST_ATTEMPT_SECONDS
        packed = None if once is None else pack(request, once)
        is_long = once is not None and packed is None
        work_seconds = request.ByteSize() / WORK_BYTES if is_long else 0.0
        while True:
            try:
                address, link = self._heads.best() or await self._heads.link(patience)
            except Unavailable as unreachable:
                if not doubtful:
                    raise
                raise self._given_up(request, unreachable, doubtful) from None
            timeout_seconds = min(attempt_seconds, patience.left_seconds) + work_seconds
            asked_at = self.runtime.clock.seconds()
            try:
                if packed is None:
                    return await link.call(
                        request,
                        answer,
                        timeout_seconds=timeout_seconds,
                        once=once,
                        acting_for=self._acting_for,
                        at_once=True,  # what is asked for in one turn has come together already
                    )
                found = await self._bundles.call(link, packed, timeout_seconds)
                return expect(answer, found, link.peer)
            except NoSpace as error:  # an earlier try may have been applied all the same
                raise (self._given_up(request, error, doubtful) if doubtful else error) from None
            except Unavailable as error:  # it may succeed later, or at another head
                if gives_way and not doubtful and isinstance(error, Busy):
                    raise
                if once is not None and not isinstance(error, _REFUSED):
                    doubtful = True
                self._heads.learn(address, error)
                waited_seconds = self.runtime.clock.seconds() - asked_at
                worked_seconds = min(waited_seconds, work_seconds)
                work_seconds -= worked_seconds
                # A call lasts longer than it was given only where something moved on a slow way.
                patience.extend(worked_seconds + max(0.0, waited_seconds - timeout_seconds))
                if isinstance(error, DeadlineExceeded):
                    attempt_seconds = min(2 * attempt_seconds, ATTEMPT_SECONDS)
                if not isinstance(error, NotLeader):
                    said = error
                if not await patience.pause(error.retry_after_seconds):
                    if isinstance(error, NotLeader) and error.leader:
                        error = said or error  # what that leader said tells more
                    raise self._given_up(request, error, doubtful) from None

    def _given_up(self, request: Message, error: GridError, doubtful: bool) -> GridError:
        if doubtful:
            subject = getattr(request, "path", "") or getattr(request, "source", "")
            return OutcomeUnknown(
                f"no answer came to the change; it may have been applied ({error})",
                subject,
                advice="look before trying again",
            )
        if isinstance(error, NotLeader):
            away = "; ".join(self._heads.away())
            return DeadlineExceeded(
                f"no head leads: nothing can be read or changed before one does"
                f" ({away or error.what})",
                advice="a majority of the heads has to run, with their data: start those that do"
                " not, and see 'filegrid status'",
            )
        if isinstance(error, DeadlineExceeded):
            return DeadlineExceeded("no head answered in time", str(self._heads), advice=SEE_STATUS)
        return in_vain(error)
