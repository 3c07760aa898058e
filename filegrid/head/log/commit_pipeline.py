"""The leader's way of every change: queue, log, majority, state, answer; many at a time."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import NamedTuple

from twisted.internet.defer import Deferred

from filegrid.errors import Busy, GridError, InvalidRequest, NoSpace, NotLeader, Unavailable
from filegrid.head.log.entry import Logged
from filegrid.head.log.head_log import HeadLog
from filegrid.model import Epoch
from filegrid.protocol.frames import MAX_CONTROL_BYTES
from filegrid.protocol.wire.journal_pb2 import Barrier, Command, Entry, Outcome
from filegrid.runtime import Runtime
from filegrid.trace import Trace, current

MAX_WAITING = 4096
"""Above it callers are told to come back: more would wait longer than they do."""

MAX_GROUP_ENTRIES = 256
MAX_GROUP_BYTES = 1024 * 1024
"""Of one group; above these the first of a group waits noticeably for the last."""

MAX_ENTRY_BYTES = MAX_CONTROL_BYTES - 64 * 1024
"""What is in the log must fit into a frame between heads: one entry that does not would be the last
that this grid ever committed."""

MAX_UNANSWERED = 8192
"""In the log and not yet applied; with a majority cut off, no more is taken than this."""

MAX_GAP_SECONDS = 5.0
"""Between two looks at the log's time, which come some times a second: for what is above it this
head did not run."""

_BUSY_SECONDS = 0.1

_GROWING = frozenset({"publish", "copy_file", "make_folder", "stage_chunks", "set_attributes"})
"""Commands that need room at the heads for good. All others go through on a full disk (R22)."""


class _Group:
    """When a group was begun, and when it was on this head's disk."""

    def __init__(self, now: float) -> None:
        self.begun_at = self.synced_at = now


class _Call:
    """Commands that were proposed together: what each came to, and who waits for all of that.

    :ivar answer: fires once each has come to something.
    :ivar group: the last one's, once it is in the log.
    """

    def __init__(self, count: int, now: float, withdraw: Callable[[_Call], None]) -> None:
        self.outcomes: list[Outcome | GridError] = [Outcome()] * count
        self.answer: Deferred[None] = Deferred(lambda _: withdraw(self))
        self.group: _Group | None = None
        self._left = count
        self._proposed_at = now

    def came_to(self, place: int, outcome: Outcome | GridError) -> None:
        self.outcomes[place] = outcome
        self._left -= 1
        if not self._left and not self.answer.called:  # by being cancelled
            self.answer.callback(None)

    def note_in(self, trace: Trace, now: float) -> None:
        """It was answered: where its time went."""
        if self.group is not None:
            trace.add("queue", self.group.begun_at - self._proposed_at)
            trace.add("log", self.group.synced_at - self.group.begun_at)
            trace.add("majority", now - self.group.synced_at)


class _Proposal(NamedTuple):
    """A command that waits for its turn, or for its outcome."""

    entry: Entry
    call: _Call
    place: int  # in its call

    def came_to(self, outcome: Outcome | GridError) -> None:
        self.call.came_to(self.place, outcome)


class Ledger:
    """One term's changes: from :meth:`start` on until :meth:`end`.

    :param log: of this head, which leads `epoch`.
    :param node: this head's name, for the barrier and for errors.
    :param lacks_room: whether too few heads have room for more names.
    :param check: raises where a command may not be written yet.
    """

    def __init__(
        self,
        runtime: Runtime,
        log: HeadLog,
        *,
        epoch: Epoch,
        node: str,
        lacks_room: Callable[[], bool] = lambda: False,
        check: Callable[[Command], None] = lambda command: None,
    ) -> None:
        self.epoch = epoch
        self._clock = runtime.clock
        self._wall_seconds = runtime.wall_seconds
        self._log = log
        self._node = node
        self._lacks_room = lacks_room
        self._check = check
        self._started_at = self._looked_at = 0.0
        self._first_log_time_ms = 0
        self._waiting: deque[_Proposal] = deque()
        self._unanswered: dict[int, _Proposal] = {}
        self._wake: Deferred[None] | None = None
        self._waking = False
        self._loop: Deferred[None] | None = None
        self._ended: GridError | None = None
        self._paused = False

    @property
    def log_time_ms(self) -> int:
        """What the log would say now: it goes on with monotonic time alone (R9), and stands still
        while the machine sleeps, or this process is stopped: nobody could renew anything then."""
        now = self._clock.seconds()
        self._started_at += max(0.0, now - self._looked_at - MAX_GAP_SECONDS)
        self._looked_at = now
        return self._first_log_time_ms + round((now - self._started_at) * 1000)

    async def start(self) -> None:
        """Commit the barrier of this epoch (R4); before that nothing may be served.

        :raises NotLeader: where the term ends first.
        """
        self._log.lead(True)
        self._first_log_time_ms = await self._log.last_log_time_ms()
        self._started_at = self._looked_at = self._clock.seconds()
        self._loop = Deferred.fromCoroutine(self._run())
        await self.propose(Command(barrier=Barrier(leader=self._node)))

    def end(self, error: NotLeader) -> None:
        """Take nothing any more. What is in the log may still be committed, by whoever leads next:
        its callers are told so, and ask again there under the same numbers (R10).
        """
        if self._ended is not None:
            return
        self._ended = error
        self._log.lead(False)
        doubt = Unavailable(f"{error.what}; the change may be in the log", self._node)
        waiting, self._waiting = self._waiting, deque()
        unanswered, self._unanswered = self._unanswered, {}
        for proposal in waiting:
            proposal.came_to(error)
        for proposal in unanswered.values():
            proposal.came_to(doubt)
        self._turn()

    async def drained(self) -> None:
        """Return once nothing of an ended term is being written any more."""
        if self._loop is not None:
            await self._loop

    def pause(self) -> None:
        """Begin nothing more; what comes waits for the end of the term, or for :meth:`resume`."""
        self._paused = True

    def resume(self) -> None:
        """The term goes on after all."""
        self._paused = False
        self._turn()

    async def propose(self, command: Command) -> Outcome:
        """Have a command committed and applied; log time and wall time are filled in here.

        :returns: what it came to, which may be a fault.
        :raises InvalidRequest: where it is too large for the log.
        :raises Busy: where too many wait already, and it is a client's; it was not taken.
        :raises NoSpace: where the heads' disks are nearly full, and it would make that worse.
        :raises UnsupportedVersion: where a head would not know it; it names that head.
        :raises NotLeader: where the term has ended; it may or may not become part of the log.
        """
        entry = Entry()
        entry.command.CopyFrom(command)  # as an argument it would be written out and read
        (outcome,) = await self.propose_many([entry])
        if isinstance(outcome, GridError):
            # Thousands may be told the same: the error would keep the frames of them all.
            raise outcome.with_traceback(None)
        return outcome

    async def propose_many(self, entries: Sequence[Entry]) -> list[Outcome | GridError]:
        """As :meth:`propose`, for each; in one group, where there is room for all in it.

        :param entries: each with its command alone. They are the log's from now on.
        """
        if not entries:
            return []
        call = _Call(len(entries), self._clock.seconds(), self._withdraw)
        for place, entry in enumerate(entries):
            try:
                self._admit(entry.command)
            except GridError as error:
                call.came_to(place, error)
            else:
                self._waiting.append(_Proposal(entry, call, place))
        if self._waiting and self._wake is not None and not self._waking:
            self._waking = True
            self._clock.callLater(0, self._turn)  # what else comes in this turn joins the group
        await call.answer
        if (trace := current()) is not None:
            call.note_in(trace, self._clock.seconds())
        return call.outcomes

    def _admit(self, command: Command) -> None:
        """See that it may join the queue; raises as :meth:`propose`."""
        if self._ended is not None:
            raise self._ended.with_traceback(None)
        self._check(command)
        is_full = len(self._waiting) >= MAX_WAITING or len(self._unanswered) >= MAX_UNANSWERED
        if is_full and command.client not in ("", self._node):  # of its own there are few
            raise Busy(
                "too many changes are waiting", self._node, retry_after_seconds=_BUSY_SECONDS
            )
        if command.WhichOneof("change") in _GROWING and self._lacks_room():
            raise NoSpace(
                "the disks of the heads are nearly full",
                self._node,
                advice="free or add space there; removing files goes on",
            )

    def applied(self, entries: Sequence[Entry], outcomes: Sequence[Outcome]) -> None:
        """These were applied: whoever proposed them gets the outcome."""
        for entry, outcome in zip(entries, outcomes, strict=True):
            proposal = self._unanswered.pop(entry.index, None)
            if proposal is not None:
                proposal.came_to(outcome)

    def _turn(self) -> None:
        self._waking = False
        wake, self._wake = self._wake, None
        if wake is not None:
            wake.callback(None)

    async def _run(self) -> None:
        while self._ended is None:
            if not self._waiting or self._paused:
                self._wake = Deferred()
                await self._wake
                continue
            group = _Group(self._clock.seconds())
            try:
                if entries := self._take(group):
                    await self._log.append(entries, lambda: self._ended is None)
                    group.synced_at = self._clock.seconds()
            except GridError as error:
                # Its own disk failed, and this head exits; or another leader was faster.
                self.end(NotLeader(f"this head lost its lead: {error.what}", self._node))
            except Exception as error:
                self._log.fail(error)  # or all changes would wait for ever under its lease
                self.end(NotLeader("this head ends", self._node))

    def _take(self, group: _Group) -> list[Logged]:
        """The next ones, with their places in the log."""
        log_time_ms, wall_ms = self.log_time_ms, round(self._wall_seconds() * 1000)
        entries: list[Logged] = []
        size = 0
        while self._waiting and len(entries) < MAX_GROUP_ENTRIES and size < MAX_GROUP_BYTES:
            proposal = self._waiting.popleft()
            index = self._log.last_index + 1 + len(entries)
            entry = proposal.entry
            entry.epoch, entry.index = self.epoch, index
            command = entry.command
            command.log_time_ms, command.wall_ms = log_time_ms, wall_ms
            logged = Logged.of(entry)
            length = len(logged.data)
            if length > MAX_ENTRY_BYTES:
                what = f"a change of {length} bytes; {MAX_ENTRY_BYTES} are the most"
                proposal.came_to(InvalidRequest(what, self._node))
                continue
            size += length
            self._unanswered[index] = proposal
            proposal.call.group = group
            entries.append(logged)
        return entries

    def _withdraw(self, call: _Call) -> None:
        """Those whose caller has gone are not begun; once in a group they are carried through."""
        self._waiting = deque(one for one in self._waiting if one.call is not call)
