"""This head's log and the state that is made of it, whatever its part in the grid.

Entries come in at one end: numbered by this head while it leads, or sent by the one that does.
Those that are committed, held by a majority, and on stable storage here, are applied at the other
end, in order, each once. Between the two everything may still be taken back.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import TypeVar

from twisted.internet.defer import Deferred, DeferredLock
from twisted.internet.task import deferLater
from twisted.logger import Logger

from filegrid.election.messages import LogPosition
from filegrid.election.quorum import Member
from filegrid.errors import Busy, GridError, IntegrityError, NoSpace, NotLeader, WrongGrid
from filegrid.head.log.corruption import reason_of
from filegrid.head.log.entry import Logged
from filegrid.head.log.entry_cache import Recent
from filegrid.head.log.journal import Journal
from filegrid.head.log.state_executor import MAX_APPLIED, StateWork
from filegrid.head.state.namespace import Namespace
from filegrid.levels import check_entry_supported
from filegrid.protocol.wire import replication_pb2 as wire
from filegrid.protocol.wire.journal_pb2 import Entry, Outcome
from filegrid.runtime import Runtime

T = TypeVar("T")

LONG_SHARE = 50
"""What a checkpoint costs is never more than some percent of what was applied since the last."""

ROOM_TIMES = 3
"""So often there has to be room for short contents that are written into the state: SQLite has them
twice for a moment, and a head whose log cannot grow meanwhile ends (R22)."""

GATHER_SECONDS = 0.2
"""How long a head that only follows lets committed entries wait for more: nobody waits for them
there, and a transaction of many costs each of them a fraction. Never more than one transaction of
them waits, so that a new leader has as good as nothing to catch up with."""

STUCK_SECONDS = 5.0
"""Of one write to the log. Health nodes, where there are any, act sooner and say why."""

_log = Logger()


class HeadLog:
    """Used in the reactor's thread; what blocks is done in the lanes "journal" and "state".

    :param journal: opened; from now on used in its lane alone.
    :param founder: the head that may vote for itself alone, where there is no grid yet.
    :param on_applied: called with each group that was applied and its outcomes, in log order.
    :param on_fatal: called once, with the error after which this head has to exit (R16).
    :ivar commit_index: up to here nothing can be lost any more.
    :ivar position: the end of what is on stable storage here, for elections: never above it.
    :ivar moved: told whenever the position or the configuration has changed.
    :ivar grown: told when entries were added that can be shipped.
    :ivar followed: says up to where no head needs the log that is following it.
    :ivar is_roomy: says whether its disk has room for a log that is kept for others, and for short
        contents that are in nothing else.
    """

    def __init__(
        self,
        runtime: Runtime,
        journal: Journal,
        namespace: Namespace,
        *,
        founder: Member | None = None,
        on_applied: Callable[[Sequence[Entry], Sequence[Outcome]], None],
        on_fatal: Callable[[GridError], None],
    ) -> None:
        self.moved: Callable[[], None] = lambda: None
        self.grown: Callable[[], None] = lambda: None
        self.followed: Callable[[], int] = lambda: self.last_index
        self.is_roomy: Callable[[], bool] = lambda: True
        self.failure: GridError | None = None
        self.last_index = max(journal.last_index, namespace.applied_index)
        self.last_epoch = journal.last_epoch or namespace.registers().applied_epoch
        self.position = LogPosition(self.last_epoch, self.last_index)
        self.applied_index = self.commit_index = namespace.applied_index
        self._journal = journal
        self._namespace = namespace
        namespace.lost = self.fail
        self._clock = runtime.clock
        self._journal_work: list[float] = []  # when each that has not ended was begun
        self._journal_lane = runtime.threads.lane("journal")
        self._state = StateWork(runtime, namespace, failure=lambda: self.failure, fail=self.fail)
        self._on_applied = on_applied
        self._on_fatal = on_fatal
        self._checkpointed_index = namespace.applied_index
        self._recent = Recent(journal.sizes)
        self._founding = b""
        self._writing = DeferredLock()
        voters = frozenset(namespace.voters())
        if founder is not None and not namespace.registers().grid_id:
            voters = frozenset({founder})  # until it has logged that it is (R1)
        self._configurations = [(0, voters)]
        self._levels = [(0, namespace.registers().level)]
        self.added: dict[str, str] = {}
        """Addresses of heads, by their names, as entries say that came here; applied or not."""
        self._wake: Deferred[None] | None = None
        self._gathering: Deferred[None] | None = None
        self._applying: Deferred[None] | None = None
        self._stopped = False

    async def start(self) -> None:
        """Read what the log has beyond the state; none of it is known to be committed yet.

        :raises UnsupportedVersion: where only a later release can apply it: until that is installed
            this head neither votes nor leads.
        """
        index = self._namespace.applied_index + 1
        while found := await self._journal_lane.run(self._journal.read, index, MAX_APPLIED):
            for one in found:
                check_entry_supported(one.entry)
            self._remember(found)
            self._recent.forget_old()
            index = found[-1].index + 1
        self._applying = Deferred.fromCoroutine(self._apply_loop())

    async def stop(self) -> None:
        """Return once nothing is applied or written any more: the next process may open it."""
        self._stopped = True
        self._turn()
        self._hurry()
        if self._applying is not None:
            await self._applying
        self._state.commit()
        await self._writing.acquire()  # for good, though the leader may still send something
        await self._journal_lane.run(self._journal.close)

    @property
    def first_index(self) -> int:
        """Of the oldest entry that is still in the log."""
        return self._journal.first_index

    @property
    def voters(self) -> frozenset[Member]:
        """As of the newest configuration in the log, committed or not (R7)."""
        return self._configurations[-1][1]

    @property
    def configuration_index(self) -> int:
        """Of the entry that made it; 0 for one that is in the state."""
        return self._configurations[-1][0]

    @property
    def level(self) -> int:
        """What may follow the newest entry; see :mod:`filegrid.levels`."""
        return self._levels[-1][1]

    @property
    def is_filling(self) -> bool:
        """Whether it is kept for a head that is catching up, and soon cannot be any more."""
        return self._journal.is_filling

    @property
    def disk_waits_seconds(self) -> float:
        """How long the oldest write to the log has not ended; 0 where none is under way."""
        begun = self._journal_work
        return self._clock.seconds() - begun[0] if begun else 0.0

    @property
    def is_outrun(self) -> bool:
        """Whether others have on disk what this head's own disk does not take: they could lead."""
        lacks_some = self.commit_index > self.position.index
        return lacks_some and self.disk_waits_seconds > STUCK_SECONDS

    async def last_log_time_ms(self) -> int:
        """Where the log's own time has come to, also in entries that are not applied (R9)."""
        applied_ms = self._namespace.registers().log_time_ms
        if self.last_index == self.applied_index:
            return applied_ms
        last = (await self.entries_from(self.last_index, 1))[0]
        return max(applied_ms, last.entry.command.log_time_ms)

    # In

    async def append(self, entries: Sequence[Logged], leads: Callable[[], bool]) -> None:
        """Add entries that this head numbered, leading; they can be shipped before this returns.

        :param leads: whether the term in which they were numbered still lasts. Its entries must
            not come into the log once another leader's may have.
        :raises NotLeader: where it has ended meanwhile.
        :raises DiskFailed: where they could not be made durable; this head must exit.
        """
        await self._writing.acquire()
        try:
            if not leads() or entries[0].index != self.last_index + 1:
                raise NotLeader("another head leads")
            self.last_index, self.last_epoch = entries[-1].index, entries[-1].epoch
            self._remember(entries)
            self.grown()
            await self._write(entries)
        finally:
            self._writing.release()

    async def follow(self, request: wire.AppendEntries, obeys: Callable[[], bool]) -> wire.Appended:
        """Take in what the leader sent.

        :param obeys: whether its sender is still the leader to follow. It is asked again once the
            entries are on stable storage: a vote that was given meanwhile was given for the log
            without them, and acknowledging them now could commit what that candidate lacks. And
            before anything is changed: this head may have begun to lead while it was reading.
        """
        await self._writing.acquire()
        try:
            if self.failure is not None:
                raise self.failure  # it remembers entries that may not be on disk
            if not obeys():
                return wire.Appended()
            self._refuse_other_founding(request.founding)
            if not await self._has(request.prev_index, request.prev_epoch):
                hint = min(self.last_index, max(request.prev_index - 1, self.commit_index))
                return wire.Appended(obeyed=True, last_index=hint)
            new = await self._new_among([Logged.parse(data) for data in request.entries])
            epoch_before = await self._epoch_at(new[0].index - 1) if new else None
            if not obeys():  # looking into the log took its time
                return wire.Appended()
            if new and new[0].index <= self.last_index:
                await self._truncate_from(new[0].index, epoch_before)
                if not obeys():
                    return wire.Appended()
            if new:
                self._remember(new)
                self.last_index, self.last_epoch = new[-1].index, new[-1].epoch
                await self._write(new)
            if not obeys():
                return wire.Appended()
        finally:
            self._writing.release()
        last = request.prev_index + len(request.entries)
        self.commit_to(min(request.commit_index, last))
        return wire.Appended(accepted=True, obeyed=True, last_index=last)

    @property
    def founding(self) -> bytes:
        """Which creation of the grid this log belongs to; empty before that is known."""
        if not self._founding:  # once it is known it stays as it is
            self._founding = bytes.fromhex(self._namespace.registers().founding)
        return self._founding

    def _refuse_other_founding(self, founding: bytes) -> None:
        """Two heads that were both told to create the grid must never mix their logs (R1)."""
        if founding and self.founding and founding != self.founding:
            raise WrongGrid(
                "the leader's grid was created apart from this head's",
                advice="move the data folder of the head aside that was not to create a grid",
            )

    async def _has(self, index: int, epoch: int) -> bool:
        """Whether the log up to `index` is the leader's: that one entry tells (Ongaro 2014)."""
        if index <= self.commit_index:
            return True
        return index <= self.last_index and await self._epoch_at(index) == epoch

    async def _new_among(self, entries: Sequence[Logged]) -> Sequence[Logged]:
        """Those that are not in the log, from the first that has another's place on."""
        for place, entry in enumerate(entries):
            if entry.index > self.last_index:
                return entries[place:]
            if entry.index <= self.commit_index:
                continue
            if await self._epoch_at(entry.index) != entry.epoch:
                return entries[place:]
        return []

    async def _truncate_from(self, index: int, epoch: int | None) -> None:
        """Take back what another leader had sent and nobody committed.

        :param epoch: of the entry before `index`.
        """
        assert index > self.commit_index, (index, self.commit_index)
        assert epoch is not None, index
        self._recent.take_back(index)
        while self._configurations[-1][0] >= index:
            self._configurations.pop()
        while self._levels[-1][0] >= index:
            self._levels.pop()
        # Whoever holds the writing lock sees no entry that is not durable. Elections learn of the
        # shorter log first: what is being taken back must not win a vote any more.
        self.last_index, self.last_epoch = index - 1, epoch
        self.position = LogPosition(epoch, index - 1)
        self.moved()
        await self._in_journal(self._journal.truncate_from, index)

    async def _write(self, entries: Sequence[Logged]) -> None:
        await self._in_journal(self._journal.append, entries)
        self.position = LogPosition(entries[-1].epoch, entries[-1].index)
        self._recent.forget_old()
        self.moved()
        self._turn()

    async def write_ahead(self) -> bool:
        """As :meth:`Journal.write_ahead`."""
        return await self._in_journal(self._journal.write_ahead)

    async def _in_journal(self, work: Callable[..., T], *arguments: object) -> T:
        if self.failure is not None:
            raise self.failure
        begun_at = self._clock.seconds()
        self._journal_work.append(begun_at)
        try:
            return await self._patiently(work, *arguments)
        except Exception as error:
            self.fail(error)
            raise
        finally:
            self._journal_work.remove(begun_at)

    async def _patiently(self, work: Callable[..., T], *arguments: object) -> T:
        """Work on the journal; again, where no descriptor was left for it and nothing was done."""
        while True:
            try:
                return await self._journal_lane.run(work, *arguments)
            except Busy as busy:
                if self._stopped:
                    raise
                await deferLater(self._clock, busy.retry_after_seconds)

    def _remember(self, entries: Sequence[Logged]) -> None:
        self._recent.add(entries)
        for one in entries:
            self._note(one.entry)

    def _note(self, entry: Entry) -> None:
        """What counts as soon as it is in the log, committed or not."""
        kind = entry.command.WhichOneof("change")
        if kind == "raise_level":
            level = max(self.level, entry.command.raise_level.level)
            self._levels.append((entry.index, level))
        elif kind == "add_head":
            self.added[entry.command.add_head.name] = entry.command.add_head.address
        elif kind == "configure":
            voters = entry.command.configure.voters
            members = frozenset(Member(voter.name, voter.incarnation) for voter in voters)
            self._configurations.append((entry.index, members))
            self.moved()

    async def replace_state(self, replace: Callable[[], None], index: int, epoch: int) -> None:
        """Go on from another head's state, which ends with the entry `index` of `epoch`.

        :param replace: puts it in the place of ours, durably; it blocks, and runs in its lane.
        """
        await self._writing.acquire()
        try:
            if index <= self.commit_index:
                return  # it was on its way for too long
            await self._state.run(replace)
            # At once: whoever applies entries must not look for ours, which are on their way out.
            self.applied_index = self.commit_index = index
            await self._in_journal(self._journal.begin_at, index + 1)
            self._recent.clear()
            self._founding = b""
            self.added.clear()
            self._configurations = [(0, frozenset(self._namespace.voters()))]
            self._levels = [(0, self._namespace.registers().level)]
            self.last_index = index
            # Due at once: SQLite's own log has all that came, and is as long.
            self._checkpointed_index = index - self._journal.sizes.checkpoint_entries
            self.last_epoch, self.position = epoch, LogPosition(epoch, index)
        finally:
            self._writing.release()
        self.moved()

    # Looking

    async def entries_from(self, index: int, limit: int) -> Sequence[Logged]:
        """Entries from `index` on, those not yet durable with them; none after the last.

        :raises IntegrityError: where the log here begins only later.
        """
        found = self._recent.find(index, limit)
        return await self._patiently(self._journal.read, index, limit) if found is None else found

    async def epoch_before(self, index: int) -> int | None:
        """Of the entry before `index`; None where the log does not know any more."""
        return await self._epoch_at(index - 1)

    async def _epoch_at(self, index: int) -> int | None:
        if index == self.last_index:
            return self.last_epoch
        if index == 0:
            return 0
        try:
            entries = await self.entries_from(index, 1)
        except IntegrityError:
            registers = self._namespace.registers()
            return registers.applied_epoch if registers.applied_index == index else None
        return entries[0].epoch if entries else None

    # Out

    def lead(self, leads: bool) -> None:
        """Whether somebody waits here for what is applied."""
        self._state.leads = leads
        self._hurry()

    def commit_to(self, index: int) -> None:
        """Entries up to `index` are held by a majority."""
        if index > self.commit_index:
            self.commit_index = index
            self._turn()
            if index - self.applied_index >= MAX_APPLIED:
                self._hurry()

    def _turn(self) -> None:
        wake, self._wake = self._wake, None
        if wake is not None:
            wake.callback(None)

    async def _gather(self) -> None:
        if not self._state.leads and not self._stopped:
            self._gathering = Deferred()
            timer = self._clock.callLater(GATHER_SECONDS, self._hurry)
            await self._gathering
            if timer.active():
                timer.cancel()

    def _hurry(self) -> None:
        gathering, self._gathering = self._gathering, None
        if gathering is not None:
            gathering.callback(None)

    async def _apply_loop(self) -> None:
        try:
            while not self._stopped:
                # What is not durable here is not applied: the state must never be ahead of the log.
                end = min(self.commit_index, self.position.index)
                if self.applied_index >= end:
                    self._wake = Deferred()
                    await self._wake
                    await self._gather()
                    continue
                most = self._state.most
                count = min(end - self.applied_index, most)
                found = await self.entries_from(self.applied_index + 1, count)
                entries = [one.entry for one in found]
                outcomes = await self._state.apply(entries)
                self.applied_index = max(self.applied_index, entries[-1].index)
                self._on_applied(entries, outcomes)
                self._state.commit_soon(more_come=self.last_index > self.applied_index)
                self._recent.done_with(min(entries[-1].index, self.followed()))
                if len(entries) == most < MAX_APPLIED:
                    await deferLater(self._clock, 0)  # they get their answers first
                if self._namespace.is_long:
                    await self._state.run_if_room(self._namespace.write_back)
                await self._checkpoint_if_due()
        except Exception as error:
            self.fail(error)

    @asynccontextmanager
    async def whole_state(self) -> AsyncIterator[None]:
        """Inside, who opens the database finds all that was applied there.

        :raises NoSpace: where the disk has no room for that.
        """
        if not await self._fits_in_state():
            raise NoSpace("there is no room to write short files that wait for chunk servers")
        async with self._state.whole():
            yield

    async def _checkpoint_if_due(self) -> None:
        """Cut the log only below what is on stable storage without it (R8).

        Nor, if it can be helped, below what another head is about to get: that would need the whole
        state, again and again where more is written meanwhile than the log has.
        """
        share = LONG_SHARE if self._journal.is_long else 1
        wanted = self._journal.sizes.checkpoint_entries // share
        if self.applied_index - self._checkpointed_index < wanted or self._state.was_full:
            return
        is_kept = self.is_roomy() and not self._journal.is_too_long
        if not is_kept and await self._fits_in_state():  # what only it has, and nobody takes
            await self._state.run_if_room(self._namespace.complete)
        applied_index = self.applied_index
        index = await self._state.run_if_room(self._namespace.checkpoint)
        if index:
            end = min(index, self.followed()) if is_kept else index
            await self._in_journal(self._journal.compact_below, end + 1)
            self._checkpointed_index = applied_index

    async def _fits_in_state(self) -> bool:
        """Whether the disk has room there for the short contents that the log has."""
        free_bytes = await self._journal_lane.run(self._journal.free_bytes)
        return free_bytes >= ROOM_TIMES * self._namespace.registers().inline_bytes

    def ends(self, reason: BaseException | None) -> bool:
        """As :meth:`fail`, for tasks without which no head can lead (:data:`.tasks.Ends`)."""
        self.fail(reason)
        return True

    def fail(self, reason: BaseException | None) -> None:
        """This head must end: others have the same, and may lead (R3)."""
        if self.failure is None:
            self.failure = error = reason_of(reason)
            _log.critical("this head cannot go on: {error}", error=error)
            self._on_fatal(error)
