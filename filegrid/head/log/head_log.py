"""A head's copy of the replicated log, and the loop that applies it to the metadata database.

Entries are appended by this head while it leads, or received from the leader otherwise. Once an
entry is committed by a majority and is on stable storage here, it is applied, in order and exactly
once. An uncommitted entry can still be truncated.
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
from filegrid.head.log.corruption import as_fatal_error
from filegrid.head.log.entry import EncodedEntry
from filegrid.head.log.entry_cache import EntryCache
from filegrid.head.log.journal import Journal
from filegrid.head.log.state_executor import MAX_APPLIED, StateExecutor
from filegrid.head.state.namespace import Namespace
from filegrid.levels import check_entry_supported
from filegrid.protocol.wire import replication_pb2 as wire
from filegrid.protocol.wire.journal_pb2 import Entry, Outcome
from filegrid.runtime import Runtime

T = TypeVar("T")

LONG_LOG_CHECKPOINT_FACTOR = 50
"""The factor by which checkpoints become more frequent while the log exceeds its usual number of
segments. A checkpoint then still costs only a few percent of applying the entries since the last.
"""

INLINE_SPACE_FACTOR = 3
"""The free space needed to write inline data to the database, as a multiple of its size. SQLite
briefly holds it twice, and a head whose log cannot grow must exit (R22).
"""

FOLLOWER_BATCH_SECONDS = 0.2
"""How long a follower delays applying committed entries in order to batch them.

No client waits on a follower, and large transactions are much cheaper per entry. At most one
transaction's worth is delayed, so a new leader has almost nothing to catch up on.
"""

STUCK_SECONDS = 5.0
"""The duration after which a log write counts as stalled. Health nodes, if present, react sooner
and report the cause.
"""

_log = Logger()


class HeadLog:
    """A head's copy of the replicated log, used on the reactor thread.

    Blocking work runs on worker threads: the "journal" lane for the log files, and the "state" lane
    for the metadata database.

    :param journal: an open journal, from now on used only in its lane.
    :param founder: the head that may elect itself alone if the grid does not exist yet.
    :param on_applied: called with each applied group and its outcomes, in log order.
    :param on_fatal: called once, with the error after which this head must exit (R16).
    :ivar commit_index: the last index known to be committed.
    :ivar position: the end of the log for elections; never beyond what is on stable storage.
    :ivar moved: called whenever the position or the configuration changes.
    :ivar grown: called when new entries are ready to be replicated.
    :ivar followed: returns the index up to which no follower needs the log.
    :ivar has_ample_space: returns whether the disk can retain the log for lagging heads and for
        unflushed inline data.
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
        self.has_ample_space: Callable[[], bool] = lambda: True
        self.failure: GridError | None = None
        self.last_index = max(journal.last_index, namespace.applied_index)
        self.last_epoch = journal.last_epoch or namespace.registers().applied_epoch
        self.position = LogPosition(self.last_epoch, self.last_index)
        self.applied_index = self.commit_index = namespace.applied_index
        self._journal = journal
        self._namespace = namespace
        namespace.lost = self.fail
        self._clock = runtime.clock
        self._journal_work: list[float] = []  # start times of the operations in flight
        self._journal_lane = runtime.threads.lane("journal")
        self._state = StateExecutor(
            runtime, namespace, failure=lambda: self.failure, fail=self.fail
        )
        self._on_applied = on_applied
        self._on_fatal = on_fatal
        self._checkpointed_index = namespace.applied_index
        self._cache = EntryCache(journal.sizes)
        self._founding = b""
        self._writing = DeferredLock()
        voters = frozenset(namespace.voters())
        if founder is not None and not namespace.registers().grid_id:
            voters = frozenset({founder})  # until the first configuration is logged (R1)
        self._configurations = [(0, voters)]
        self._levels = [(0, namespace.registers().level)]
        self.added: dict[str, str] = {}
        """The addresses of heads by name, from received add_head entries, applied or not."""
        self._wake: Deferred[None] | None = None
        self._gathering: Deferred[None] | None = None
        self._applying: Deferred[None] | None = None
        self._stopped = False
        self._inherited_index = 0  # the end of the log when this head became the leader

    async def start(self) -> None:
        """Load the unapplied entries, none yet known to be committed, and start applying.

        :raises UnsupportedVersion: if an entry requires a later release. This head can neither vote
            nor lead until that is installed.
        """
        index = self._namespace.applied_index + 1
        while found := await self._journal_lane.run(self._journal.read, index, MAX_APPLIED):
            for one in found:
                check_entry_supported(one.entry)
            self._remember(found)
            self._cache.evict_old()
            index = found[-1].index + 1
        self._applying = Deferred.fromCoroutine(self._apply_loop())

    async def stop(self) -> None:
        """Wait for all applying and writing to finish, then close the log for the next process."""
        self._stopped = True
        self._wake_up()
        self._end_batch_delay()
        if self._applying is not None:
            await self._applying
        self._state.commit()
        await self._writing.acquire()  # never released: the leader may still send entries
        await self._journal_lane.run(self._journal.close)

    @property
    def first_index(self) -> int:
        """The index of the oldest entry still in the log."""
        return self._journal.first_index

    @property
    def voters(self) -> frozenset[Member]:
        """The voters of the newest configuration in the log, committed or not (R7)."""
        return self._configurations[-1][1]

    @property
    def configuration_index(self) -> int:
        """The log index of the latest change to the voters; 0 if they were loaded from the
        database.
        """
        return self._configurations[-1][0]

    @property
    def level(self) -> int:
        """The log's feature level, which determines the commands that the next entry may use; see
        :mod:`filegrid.levels`.
        """
        return self._levels[-1][1]

    @property
    def is_filling(self) -> bool:
        """Whether the log retained for a lagging head is approaching its size limit."""
        return self._journal.is_filling

    @property
    def disk_waits_seconds(self) -> float:
        """The age of the oldest log write in flight, or 0 if there is none."""
        begun = self._journal_work
        return self._clock.seconds() - begun[0] if begun else 0.0

    @property
    def is_disk_stalled(self) -> bool:
        """Whether the local disk is stalled on log entries that other heads have already stored.

        One of those heads could then take over as leader.
        """
        lacks_some = self.commit_index > self.position.index
        return lacks_some and self.disk_waits_seconds > STUCK_SECONDS

    async def last_log_time_ms(self) -> int:
        """Return the latest timestamp in the log, including unapplied entries. A new leader
        continues the log's clock from it (R9).
        """
        applied_ms = self._namespace.registers().log_time_ms
        if self.last_index == self.applied_index:
            return applied_ms
        last = (await self.entries_from(self.last_index, 1))[0]
        return max(applied_ms, last.entry.command.log_time_ms)

    # Appending

    async def append(self, entries: Sequence[EncodedEntry], leads: Callable[[], bool]) -> None:
        """Append entries as the leader. They can be replicated before this returns.

        :param leads: returns whether the term that numbered the entries is still current. They must
            not be appended once another leader's entries may have been.
        :raises NotLeader: if the term has ended.
        :raises DiskFailed: if the entries could not be made durable; this head must exit.
        """
        await self._writing.acquire()
        try:
            if not leads() or entries[0].index != self.last_index + 1:
                raise NotLeader("another head is now the leader")
            self.last_index, self.last_epoch = entries[-1].index, entries[-1].epoch
            self._remember(entries)
            self.grown()
            await self._write(entries)
        finally:
            self._writing.release()

    async def follow(
        self, request: wire.AppendEntries, is_from_leader: Callable[[], bool]
    ) -> wire.Appended:
        """Handle an AppendEntries request as a follower.

        :param is_from_leader: returns whether the sender is still the accepted leader. It is
            checked before any change, because this head may have become leader while reading. It is
            checked again after the sync: a vote cast meanwhile was based on the log without these
            entries, so acknowledging them could commit entries that the candidate lacks.
        """
        await self._writing.acquire()
        try:
            if self.failure is not None:
                raise self.failure  # cached entries may not be on disk
            if not is_from_leader():
                return wire.Appended()
            self._refuse_other_founding(request.founding)
            if not await self._matches(request.prev_index, request.prev_epoch):
                hint = min(self.last_index, max(request.prev_index - 1, self.commit_index))
                return wire.Appended(obeyed=True, last_index=hint)
            new = await self._new_among([EncodedEntry.parse(data) for data in request.entries])
            epoch_before = await self._epoch_at(new[0].index - 1) if new else None
            if not is_from_leader():  # leadership may have changed during the reads
                return wire.Appended()
            if new and new[0].index <= self.last_index:
                await self._truncate_from(new[0].index, epoch_before)
                if not is_from_leader():
                    return wire.Appended()
            if new:
                self._remember(new)
                self.last_index, self.last_epoch = new[-1].index, new[-1].epoch
                await self._write(new)
            if not is_from_leader():
                return wire.Appended()
        finally:
            self._writing.release()
        last = request.prev_index + len(request.entries)
        self.commit_to(min(request.commit_index, last))
        return wire.Appended(accepted=True, obeyed=True, last_index=last)

    @property
    def founding(self) -> bytes:
        """The random id chosen when this log's grid was created; empty until it is known."""
        if not self._founding:  # immutable once known
            self._founding = bytes.fromhex(self._namespace.registers().founding)
        return self._founding

    def _refuse_other_founding(self, founding: bytes) -> None:
        """Raise WrongGrid if the leader and this head each created a separate grid, as shown by the
        random id `founding`. Their logs must not mix (R1).
        """
        if founding and self.founding and founding != self.founding:
            raise WrongGrid(
                "the leader and this head each created a separate grid",
                advice="move aside the data folder of the head that should not have created one",
            )

    async def _matches(self, index: int, epoch: int) -> bool:
        """Return whether the log matches the leader's up to `index` (log matching, Ongaro 2014)."""
        if index <= self.commit_index:
            return True
        return index <= self.last_index and await self._epoch_at(index) == epoch

    async def _new_among(self, entries: Sequence[EncodedEntry]) -> Sequence[EncodedEntry]:
        """Return the leader's `entries` from the first that this head's log lacks or conflicts
        with.
        """
        for place, entry in enumerate(entries):
            if entry.index > self.last_index:
                return entries[place:]
            if entry.index <= self.commit_index:
                continue
            if await self._epoch_at(entry.index) != entry.epoch:
                return entries[place:]
        return []

    async def _truncate_from(self, index: int, epoch: int | None) -> None:
        """Discard an earlier leader's uncommitted entries, from `index` on.

        :param epoch: the epoch of the entry before `index`.
        """
        assert index > self.commit_index, (index, self.commit_index)
        assert epoch is not None, index
        self._cache.truncate_from(index)
        while self._configurations[-1][0] >= index:
            self._configurations.pop()
        while self._levels[-1][0] >= index:
            self._levels.pop()
        # A holder of the write lock sees only durable entries. Report the shorter log to the
        # election first, so that the entries being truncated cannot win a vote.
        self.last_index, self.last_epoch = index - 1, epoch
        self.position = LogPosition(epoch, index - 1)
        self.moved()
        await self._in_journal(self._journal.truncate_from, index)

    async def _write(self, entries: Sequence[EncodedEntry]) -> None:
        await self._in_journal(self._journal.append, entries)
        self.position = LogPosition(entries[-1].epoch, entries[-1].index)
        self._cache.evict_old()
        self.moved()
        self._wake_up()

    async def preallocate(self) -> bool:
        """Preallocate space at the end of the log, and return whether any was added."""
        return await self._in_journal(self._journal.preallocate)

    async def _in_journal(self, work: Callable[..., T], *arguments: object) -> T:
        if self.failure is not None:
            raise self.failure
        begun_at = self._clock.seconds()
        self._journal_work.append(begun_at)
        try:
            return await self._run_with_retry(work, *arguments)
        except Exception as error:
            self.fail(error)
            raise
        finally:
            self._journal_work.remove(begun_at)

    async def _run_with_retry(self, work: Callable[..., T], *arguments: object) -> T:
        """Run work on the log's I/O thread, retrying while no file descriptor is available."""
        while True:
            try:
                return await self._journal_lane.run(work, *arguments)
            except Busy as busy:
                if self._stopped:
                    raise
                await deferLater(self._clock, busy.retry_after_seconds)

    def _remember(self, entries: Sequence[EncodedEntry]) -> None:
        self._cache.add(entries)
        for one in entries:
            self._track(one.entry)

    def _track(self, entry: Entry) -> None:
        """Adopt a log entry's change to the voters, head addresses or feature level. These take
        effect when the entry is appended, before it commits.
        """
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
        """Install another head's database snapshot, which ends with log entry `index` of `epoch`.

        :param replace: durably installs the snapshot. It blocks, and runs in the state lane.
        """
        await self._writing.acquire()
        try:
            if index <= self.commit_index:
                return  # the snapshot became obsolete in transit
            await self._state.run(replace)
            # Update these first, so that the apply loop does not read entries being discarded.
            self.applied_index = self.commit_index = index
            await self._in_journal(self._journal.begin_at, index + 1)
            self._cache.clear()
            self._founding = b""
            self.added.clear()
            self._configurations = [(0, frozenset(self._namespace.voters()))]
            self._levels = [(0, self._namespace.registers().level)]
            self.last_index = index
            # Make a checkpoint due now, because SQLite's WAL holds the whole snapshot.
            self._checkpointed_index = index - self._journal.sizes.checkpoint_entries
            self.last_epoch, self.position = epoch, LogPosition(epoch, index)
        finally:
            self._writing.release()
        self.moved()

    # Reading

    async def entries_from(self, index: int, limit: int) -> Sequence[EncodedEntry]:
        """Return up to `limit` entries from `index` on, including those not yet durable.

        :raises IntegrityError: if `index` has been compacted away.
        """
        found = self._cache.find(index, limit)
        return (
            await self._run_with_retry(self._journal.read, index, limit) if found is None else found
        )

    async def epoch_before(self, index: int) -> int | None:
        """Return the epoch of the entry before `index`, or None if it has been compacted away."""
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

    # Applying

    def lead(self, leads: bool) -> None:
        """Set whether this head leads, in which case entries are applied without delay."""
        self._state.leads = leads
        self._inherited_index = self.last_index if leads else 0
        self._end_batch_delay()

    def commit_to(self, index: int) -> None:
        """Advance the commit index: a majority has the entries up to `index`."""
        if index > self.commit_index:
            self.commit_index = index
            self._wake_up()
            if index - self.applied_index >= MAX_APPLIED:
                self._end_batch_delay()

    def _wake_up(self) -> None:
        wake, self._wake = self._wake, None
        if wake is not None:
            wake.callback(None)

    async def _batch_delay(self) -> None:
        if not self._state.leads and not self._stopped:
            self._gathering = Deferred()
            timer = self._clock.callLater(FOLLOWER_BATCH_SECONDS, self._end_batch_delay)
            await self._gathering
            if timer.active():
                timer.cancel()

    def _end_batch_delay(self) -> None:
        gathering, self._gathering = self._gathering, None
        if gathering is not None:
            gathering.callback(None)

    async def _apply_loop(self) -> None:
        try:
            while not self._stopped:
                # Apply only entries that are durable here: the state must never be ahead of the
                # log.
                end = min(self.commit_index, self.position.index)
                if self.applied_index >= end:
                    self._wake = Deferred()
                    await self._wake
                    await self._batch_delay()
                    continue
                # A new leader serves nothing until it has applied the entries of earlier terms, so
                # throughput matters more than latency there: each batch may wait for the disk.
                is_replaying = self.applied_index < self._inherited_index
                batch_size = MAX_APPLIED if is_replaying else self._state.batch_size
                count = min(end - self.applied_index, batch_size)
                found = await self.entries_from(self.applied_index + 1, count)
                entries = [one.entry for one in found]
                outcomes = await self._state.apply(entries)
                self.applied_index = max(self.applied_index, entries[-1].index)
                self._on_applied(entries, outcomes)
                self._state.commit_soon(more_come=self.last_index > self.applied_index)
                self._cache.evict_through(min(entries[-1].index, self.followed()))
                if len(entries) == batch_size < MAX_APPLIED:
                    await deferLater(self._clock, 0)  # send these responses first
                if self._namespace.needs_write_back:
                    await self._state.run_unless_full(self._namespace.write_back)
                await self._checkpoint_if_due()
        except Exception as error:
            self.fail(error)

    @asynccontextmanager
    async def complete_database(self) -> AsyncIterator[None]:
        """Keep small files' inline data, which is normally only in the log, in the metadata
        database while the `with` block copies the database.

        :raises NoSpace: if the disk has no space for the inline data.
        """
        if not await self._fits_in_state():
            raise NoSpace("not enough disk space to write unflushed inline data to the database")
        async with self._state.complete_database():
            yield

    async def _checkpoint_if_due(self) -> None:
        """Checkpoint the metadata database if due, and delete the log entries that it covers (R8).

        If possible, retain the entries that a follower still needs. Otherwise it would need a
        snapshot, and again repeatedly if the log turns over during each transfer.
        """
        share = LONG_LOG_CHECKPOINT_FACTOR if self._journal.is_long else 1
        wanted = self._journal.sizes.checkpoint_entries // share
        if self.applied_index - self._checkpointed_index < wanted or self._state.was_full:
            return
        is_kept = self.has_ample_space() and not self._journal.is_too_long
        if not is_kept and await self._fits_in_state():  # save unflushed inline data
            await self._state.run_unless_full(self._namespace.persist_inline)
        applied_index = self.applied_index
        index = await self._state.run_unless_full(self._namespace.checkpoint)
        if index:
            end = min(index, self.followed()) if is_kept else index
            await self._in_journal(self._journal.compact_below, end + 1)
            self._checkpointed_index = applied_index

    async def _fits_in_state(self) -> bool:
        """Return whether the disk has space to write unflushed inline data to the database."""
        free_bytes = await self._journal_lane.run(self._journal.free_bytes)
        return free_bytes >= INLINE_SPACE_FACTOR * self._namespace.registers().inline_bytes

    def ends(self, reason: BaseException | None) -> bool:
        """Stop the head with the error of a task that is essential for leading. Return True, to
        show the caller that the error was fatal.
        """
        self.fail(reason)
        return True

    def fail(self, reason: BaseException | None) -> None:
        """Stop this head with a fatal error, so that another head can lead (R3)."""
        if self.failure is None:
            self.failure = error = as_fatal_error(reason)
            _log.critical("this head is stopping after a fatal error: {error}", error=error)
            self._on_fatal(error)
