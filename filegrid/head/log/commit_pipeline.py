"""The leader's group commit pipeline: queue, append, replicate to a quorum, apply, respond."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from typing import NamedTuple

from twisted.internet.defer import Deferred

from filegrid.errors import Busy, GridError, InvalidRequest, NoSpace, NotLeader, Unavailable
from filegrid.head.log.entry import EncodedEntry
from filegrid.head.log.head_log import HeadLog
from filegrid.model import Epoch
from filegrid.protocol.frames import MAX_CONTROL_BYTES
from filegrid.protocol.wire.journal_pb2 import Barrier, Command, Entry, Outcome
from filegrid.runtime import Runtime
from filegrid.trace import Trace, current

MAX_WAITING = 4096
"""The queue limit, above which clients get Busy. A longer queue would outlast their timeouts."""

MAX_GROUP_ENTRIES = 256
MAX_GROUP_BYTES = 1024 * 1024
"""The limits of one commit group. In larger groups the first entry is noticeably delayed."""

MAX_ENTRY_BYTES = MAX_CONTROL_BYTES - 64 * 1024
"""The largest log entry. An entry that did not fit in a frame between heads would block all later
commits.
"""

MAX_UNANSWERED = 8192
"""The most log entries appended but not yet applied. It bounds the backlog if quorum is lost."""

MAX_GAP_SECONDS = 5.0
"""The longest gap between two reads of the log time, normally made several times per second. Any
excess is treated as time during which this head was suspended.
"""

_BUSY_SECONDS = 0.1

_GROWING = frozenset({"publish", "copy_file", "make_folder", "stage_chunks", "set_attributes"})
"""The commands that permanently use disk space on the heads. All others are accepted even if the
disks are full (R22).
"""


class _Group:
    """The times at which a batch of log entries (a group commit) was started and was synced to this
    head's disk.
    """

    def __init__(self, now: float) -> None:
        self.begun_at = self.synced_at = now


class _Call:
    """Commands that were proposed together, and their outcomes.

    :ivar answer: fires once every command has an outcome.
    :ivar group: the commit group of the last command, once it is in the log.
    """

    def __init__(self, count: int, now: float, withdraw: Callable[[_Call], None]) -> None:
        self.outcomes: list[Outcome | GridError] = [Outcome()] * count
        self.answer: Deferred[None] = Deferred(lambda _: withdraw(self))
        self.group: _Group | None = None
        self._left = count
        self._proposed_at = now

    def resolve(self, place: int, outcome: Outcome | GridError) -> None:
        self.outcomes[place] = outcome
        self._left -= 1
        if not self._left and not self.answer.called:  # already called if it was cancelled
            self.answer.callback(None)

    def add_to_trace(self, trace: Trace, now: float) -> None:
        """Add to a request's trace the time that its commands spent queued, being written to the
        log, and waiting for a majority.
        """
        if self.group is not None:
            trace.add("queue", self.group.begun_at - self._proposed_at)
            trace.add("log", self.group.synced_at - self.group.begun_at)
            trace.add("majority", now - self.group.synced_at)


class _Proposal(NamedTuple):
    """A command that is queued or is waiting for its outcome."""

    entry: Entry
    call: _Call
    place: int  # the index within its call

    def resolve(self, outcome: Outcome | GridError) -> None:
        self.call.resolve(self.place, outcome)


class CommitPipeline:
    """The commit pipeline of one leadership term, active from :meth:`start` until :meth:`end`.

    :param log: the log of this head, which is the leader of `epoch`.
    :param node: this head's name, for the barrier and for errors.
    :param lacks_room: returns whether too few heads have free space for more metadata.
    :param check: raises if a command may not be written yet.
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
        self._started_at = self._last_read_at = 0.0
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
        """The current log time: the clock that the leader stamps on log entries, by which sessions
        expire. It advances with the monotonic clock only (R9).

        It pauses while the machine or process is suspended, since clients cannot renew leases then.
        """
        now = self._clock.seconds()
        self._started_at += max(0.0, now - self._last_read_at - MAX_GAP_SECONDS)
        self._last_read_at = now
        return self._first_log_time_ms + round((now - self._started_at) * 1000)

    async def start(self) -> None:
        """Commit this leader's first, empty log entry. No request may be served before that (R4).

        :raises NotLeader: if the term ends first.
        """
        self._log.lead(True)
        self._first_log_time_ms = await self._log.last_log_time_ms()
        self._started_at = self._last_read_at = self._clock.seconds()
        self._loop = Deferred.fromCoroutine(self._run())
        await self.propose(Command(barrier=Barrier(leader=self._node)))

    def end(self, error: NotLeader) -> None:
        """End this head's term as leader, and fail all commands that are waiting to be committed.

        The next leader may still commit entries that are already in the log. Their callers get an
        error that says so, and retry there with the same sequence numbers (R10).
        """
        if self._ended is not None:
            return
        self._ended = error
        self._log.lead(False)
        uncertain = Unavailable(f"{error.what}; the change may still be committed", self._node)
        waiting, self._waiting = self._waiting, deque()
        unanswered, self._unanswered = self._unanswered, {}
        for proposal in waiting:
            proposal.resolve(error)
        for proposal in unanswered.values():
            proposal.resolve(uncertain)
        self._wake_up()

    async def drained(self) -> None:
        """Wait until the last log write of the ended leadership term has finished."""
        if self._loop is not None:
            await self._loop

    def pause(self) -> None:
        """Stop appending to the log. Commands stay queued until :meth:`resume` or the term ends."""
        self._paused = True

    def resume(self) -> None:
        """Resume appending after :meth:`pause`."""
        self._paused = False
        self._wake_up()

    async def propose(self, command: Command) -> Outcome:
        """Commit and apply a command, filling in its log time and wall time.

        :returns: the outcome, which may be a fault.
        :raises InvalidRequest: if the command is too large for the log.
        :raises Busy: if the queue is full; the client's command was not accepted.
        :raises NoSpace: if the heads' disks are nearly full and the command would use more space.
        :raises UnsupportedVersion: if a head does not support the command; the error names it.
        :raises NotLeader: if the term has ended; the command may or may not be committed.
        """
        entry = Entry()
        entry.command.CopyFrom(command)  # a constructor argument would be serialized and parsed
        (outcome,) = await self.propose_many([entry])
        if isinstance(outcome, GridError):
            # Thousands of callers can share this error, which would retain all their frames.
            raise outcome.with_traceback(None)
        return outcome

    async def propose_many(self, entries: Sequence[Entry]) -> list[Outcome | GridError]:
        """Propose several commands, in one group if they fit; return an outcome or error for each.

        :param entries: entries with only their command set. The log takes ownership of them.
        """
        if not entries:
            return []
        call = _Call(len(entries), self._clock.seconds(), self._withdraw)
        for place, entry in enumerate(entries):
            try:
                self._admit(entry.command)
            except GridError as error:
                call.resolve(place, error)
            else:
                self._waiting.append(_Proposal(entry, call, place))
        if self._waiting and self._wake is not None and not self._waking:
            self._waking = True
            self._clock.callLater(
                0, self._wake_up
            )  # let this tick's other proposals join the group
        await call.answer
        if (trace := current()) is not None:
            call.add_to_trace(trace, self._clock.seconds())
        return call.outcomes

    def _admit(self, command: Command) -> None:
        """Check that a command may be queued; raise the errors of :meth:`propose` otherwise."""
        if self._ended is not None:
            raise self._ended.with_traceback(None)
        self._check(command)
        is_full = len(self._waiting) >= MAX_WAITING or len(self._unanswered) >= MAX_UNANSWERED
        if is_full and command.client not in ("", self._node):  # the head's own commands are few
            raise Busy(
                "the leader has too many pending changes",
                self._node,
                retry_after_seconds=_BUSY_SECONDS,
            )
        if command.WhichOneof("change") in _GROWING and self._lacks_room():
            raise NoSpace(
                "the heads' disks are nearly full",
                self._node,
                advice="free or add disk space on the heads; removing files still works",
            )

    def applied(self, entries: Sequence[Entry], outcomes: Sequence[Outcome]) -> None:
        """Deliver the results of applied log entries to the callers that proposed them."""
        for entry, outcome in zip(entries, outcomes, strict=True):
            proposal = self._unanswered.pop(entry.index, None)
            if proposal is not None:
                proposal.resolve(outcome)

    def _wake_up(self) -> None:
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
                # The local disk failed and this head is exiting, or another leader took over.
                self.end(NotLeader(f"this head is no longer the leader: {error.what}", self._node))
            except Exception as error:
                self._log.fail(error)  # otherwise changes would hang while it holds the lease
                self.end(NotLeader("this head is stopping", self._node))

    def _take(self, group: _Group) -> list[EncodedEntry]:
        """Dequeue the next batch of commands to append to the log, and assign their log indexes."""
        log_time_ms, wall_ms = self.log_time_ms, round(self._wall_seconds() * 1000)
        entries: list[EncodedEntry] = []
        size = 0
        while self._waiting and len(entries) < MAX_GROUP_ENTRIES and size < MAX_GROUP_BYTES:
            proposal = self._waiting.popleft()
            index = self._log.last_index + 1 + len(entries)
            entry = proposal.entry
            entry.epoch, entry.index = self.epoch, index
            command = entry.command
            command.log_time_ms, command.wall_ms = log_time_ms, wall_ms
            logged = EncodedEntry.of(entry)
            length = len(logged.data)
            if length > MAX_ENTRY_BYTES:
                what = f"the change is {length} bytes, but the limit is {MAX_ENTRY_BYTES}"
                proposal.resolve(InvalidRequest(what, self._node))
                continue
            size += length
            self._unanswered[index] = proposal
            proposal.call.group = group
            entries.append(logged)
        return entries

    def _withdraw(self, call: _Call) -> None:
        """Remove a cancelled caller's queued commands. Those already being committed still
        complete.
        """
        self._waiting = deque(one for one in self._waiting if one.call is not call)
