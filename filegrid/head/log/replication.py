"""Replicate the leader's log to the other heads, and advance the commit index.

Replication is pipelined: several messages can be in flight to a distant or slow follower. They
share one link, so they arrive and are processed in order. While a follower's position is unknown,
because it is new, rejected a message or did not respond, the leader probes with one message at a
time for the point where their logs match.

A non-voting head receives only committed entries. Otherwise a head that is being removed could be
the only one to receive its removal before the leader fails. It would then deny the others its vote,
which they may need, because their logs are shorter, and it would not stand for election itself.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.logger import Logger

from filegrid.election.quorum import Member
from filegrid.errors import GridError, IntegrityError, NoSpace
from filegrid.head.log.entry import EncodedEntry
from filegrid.head.log.head_log import HeadLog
from filegrid.head.log.rollback import DiskProgress, RollbackDetector
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import Tasks
from filegrid.protocol.connection import SerializedRequest
from filegrid.protocol.frames import embed, tag
from filegrid.protocol.wire import replication_pb2 as wire
from filegrid.runtime import Runtime

MAX_ENTRIES = 256
"""The most entries per message. Together with `MAX_BYTES`, a message fits in a frame."""

MAX_BYTES = 1024 * 1024

MAX_IN_FLIGHT = 4
"""The most messages in flight to one head. Further entries are batched into the next."""

_ENTRIES = tag(wire.AppendEntries.ENTRIES_FIELD_NUMBER)

ANSWER_SECONDS = 5.0
RETRY_SECONDS = 0.05
"""The retry delay after a failure, which is also how soon a returning head is served."""

NO_SPACE_RETRY_SECONDS = 5.0
"""The retry delay after either head had no disk space for a snapshot."""

FIRST_RETRY_SECONDS = 0.005
"""The first retry delay for a head that has not accepted this leader yet. It is short because the
election result is about to arrive, and commits may be waiting for that head.
"""

COMMIT_NOTICE_SECONDS = 0.02
"""How long the leader waits for a new log entry to carry its commit index to the followers, before
sending the index by itself. The wait can be twice this long. Entries are never delayed.
"""

_log = Logger()


@dataclass(slots=True)
class _Peer:
    """The replication progress of one follower.

    :ivar link: the most recent link to the follower.
    :ivar matched: the index up to which its log matches ours and is on stable storage.
    :ivar next_index: the index of the next entry to send.
    :ivar follows: whether it accepted the last message.
    :ivar leap: how many entries to skip when searching backwards for the matching point.
    :ivar in_flight: the number of messages in flight.
    :ivar sent_commit: the commit index in the last message sent.
    :ivar retry_seconds: the retry delay while it does not accept this leader.
    :ivar wakeup: wakes its sender, which waits while there is nothing to send.
    """

    member: Member
    next_index: int
    link: Link | None = None
    matched: int = 0
    follows: bool = False
    leap: int = 0
    in_flight: int = 0
    sent_commit: int = 0
    retry_seconds: float = FIRST_RETRY_SECONDS
    wakeup: Deferred[None] | None = None
    lacks_room: bool = False
    certificate_expires_ms: int = 0

    @property
    def can_send_more(self) -> bool:
        return self.in_flight < (MAX_IN_FLIGHT if self.follows else 1)


def quorum_index(matched: dict[Member, int], voters: Collection[Member]) -> int:
    """Return the highest log index that a majority of the voters has stored."""
    held = sorted([matched.get(voter, 0) for voter in voters])
    return held[(len(held) - 1) // 2] if held else 0


def _resume(peer: _Peer) -> None:
    wakeup, peer.wakeup = peer.wakeup, None
    if wakeup is not None and not wakeup.called:  # already called if it was cancelled
        wakeup.callback(None)


def _fitting(entries: Sequence[EncodedEntry]) -> int:
    """Return how many of the log entries fit in one AppendEntries request; at least one."""
    size = 0
    for count, entry in enumerate(entries):
        size += len(entry.data)
        if count and size > MAX_BYTES:
            return count
    return len(entries)


@dataclass(frozen=True, slots=True)
class _Message:
    """A serialized AppendEntries request.

    :ivar first: the index of its first entry, or of the next entry if it has none.
    """

    first: int
    count: int
    commit_index: int
    request: SerializedRequest


def _serialize(request: wire.AppendEntries, entries: Sequence[EncodedEntry]) -> SerializedRequest:
    """Serialize a request with its entries, copying their bytes only once.

    With many inline files, entries are most of what a leader sends.
    """
    pieces = [request.SerializeToString()]
    for one in entries:
        pieces += embed(_ENTRIES, len(one.data)), one.data
    return SerializedRequest(request.DESCRIPTOR, b"".join(pieces))


class LogReplicator:
    """The replication of the log to all voting and joining heads during one term.

    :param first_index: the first index of this epoch. Only an entry of the leader's own epoch
        commits itself and the entries before it (R4; Ongaro 2014, 3.6.2).
    :param link_to: returns the link to a head's current incarnation, if it is up and the head's
        release can read the log.
    """

    def __init__(
        self,
        runtime: Runtime,
        log: HeadLog,
        *,
        me: Member,
        epoch: int,
        first_index: int,
        link_to: Callable[[Member], Link | None],
        install: Callable[[Link, int], Awaitable[int]],
        rollback: RollbackDetector,
    ) -> None:
        self._runtime = runtime
        self._log = log
        self._me = me
        self._epoch = epoch
        self._first_index = first_index
        self._link_to = link_to
        self._install = install
        self._rollback = rollback
        self._peers: dict[Member, _Peer] = {}
        self._tasks = Tasks("replicating the log", log.ends)
        self._ended = False
        self._commit_timer: IDelayedCall | None = None
        self._overdue_commit = 0  # peers below this commit index need a message
        self._made: tuple[tuple[int, ...], _Message] | None = None

    @property
    def voters(self) -> frozenset[Member]:
        return self._log.voters

    def matched(self, member: Member) -> int:
        """Return the index up to which a head's log is known to match the leader's."""
        if member == self._me:
            return self._log.position.index
        peer = self._peers.get(member)
        return peer.matched if peer is not None else 0

    def quorum_lacks_space(self, is_short: bool) -> bool:
        """Return whether too few voting heads have disk space for more metadata to form a quorum.

        :param is_short: whether this head is short of space.
        """
        short = {member for member, peer in self._peers.items() if peer.lacks_room}
        if is_short:
            short.add(self._me)
        return bool(short) and 2 * len(self.voters - short) <= len(self.voters)

    @property
    def others_have_space(self) -> bool:
        """Whether all other reachable heads have enough disk space."""
        return not any(
            peer.lacks_room and self._link_to(member) for member, peer in self._peers.items()
        )

    def certificate_expiries(self) -> list[tuple[str, int]]:
        """Return each follower's certificate expiry in Unix milliseconds, or 0 if unknown."""
        return [(member.name, peer.certificate_expires_ms) for member, peer in self._peers.items()]

    def set_followers(self, members: Collection[Member]) -> None:
        """Set the heads to which the log is replicated, starting and stopping senders as needed."""
        for member in set(self._peers) - set(members):
            _resume(self._peers.pop(member))  # wake its sender so that it exits
        for member in sorted(members, key=lambda one: one.name):  # sorted for determinism
            if member != self._me and member not in self._peers:
                peer = self._peers[member] = _Peer(member, self._log.last_index + 1)
                self._tasks.begin(self._ship(peer))
        for peer in self._peers.values():
            link = self._link_to(peer.member)
            if link is not None and link is not peer.link:
                # The head may have restarted and lost its commit index.
                peer.link, peer.follows = link, False
        self.replicate()

    def replicate(self) -> None:
        """Update the commit index, and send any new log entries to the followers."""
        self.advance_commit()
        self._wake()

    def advance_commit(self) -> None:
        """Advance the commit index to the highest entry that a majority has."""
        commit_index, voters = self._log.commit_index, self._log.voters
        if self._ended or commit_index == self._log.last_index:
            return
        index = quorum_index({voter: self.matched(voter) for voter in voters}, voters)
        if max(self._first_index, commit_index + 1) <= index:
            self._log.commit_to(index)
            self._schedule_commit_notice()
            self._wake()

    def _wake(self) -> None:
        """Wake the replication task of each follower for which there is something to send."""
        for peer in list(self._peers.values()):
            if peer.wakeup is not None and self._has_work_for(peer):
                _resume(peer)

    def followed(self) -> int:
        """Return the index up to which the log can be discarded without a reachable follower
        missing it.

        A follower's last entry is retained too, because the next append is checked against it.
        """
        reached = (peer for peer in self._peers.values() if self._link_to(peer.member) is not None)
        return min((peer.matched - 1 for peer in reached), default=self._log.last_index)

    def end(self) -> None:
        """Stop advancing the commit index, because this head is no longer the leader.

        Its log may now receive another leader's entries.
        """
        self._ended = True

    async def ended(self) -> None:
        """Wait until the replication tasks of all followers have stopped."""
        await self._tasks.stop()
        if self._commit_timer is not None:
            self._commit_timer.cancel()
            self._commit_timer = None

    async def _ship(self, peer: _Peer) -> None:
        while self._peers.get(peer.member) is peer and not self._ended:
            if not self._has_work_for(peer):
                peer.wakeup = Deferred()
                await peer.wakeup
                continue
            link = self._link_to(peer.member)
            if link is None:
                await self._runtime.sleep(RETRY_SECONDS)
                continue
            try:
                await self._send(link, peer)
            except NoSpace as error:
                _log.warn(
                    "cannot send a snapshot to {peer}: {error}", peer=peer.member, error=error
                )
                await self._runtime.sleep(NO_SPACE_RETRY_SECONDS)
            except GridError as error:
                _log.info(
                    "cannot replicate the log to {peer} yet: {error}", peer=peer.member, error=error
                )
                await self._runtime.sleep(RETRY_SECONDS)

    def _last_for(self, member: Member) -> int:
        """Return the index of the last log entry that may be sent to a head now."""
        return self._log.last_index if member in self.voters else self._log.commit_index

    def _has_work_for(self, peer: _Peer) -> bool:
        """Return whether the leader must send a follower something: a probe for where their logs
        match, new entries, or an overdue commit index.
        """
        return peer.can_send_more and (
            not peer.follows
            or peer.next_index <= self._last_for(peer.member)
            or peer.sent_commit < self._overdue_commit
        )

    def _schedule_commit_notice(self) -> None:
        """Schedule sending the commit index to the followers.

        One timer serves many commits, because even a cancelled timer wakes the reactor.
        """
        if self._commit_timer is None:
            self._commit_timer = self._runtime.clock.callLater(
                COMMIT_NOTICE_SECONDS, self._fall_due, self._log.commit_index
            )

    def _fall_due(self, commit_index: int) -> None:
        self._commit_timer = None
        self._overdue_commit = commit_index
        if commit_index < self._log.commit_index and not self._ended:
            self._schedule_commit_notice()
        self._wake()

    async def _send(self, link: Link, peer: _Peer) -> None:
        first = peer.next_index
        try:
            prev_epoch = await self._log.epoch_before(first)
            limit = min(MAX_ENTRIES, max(0, self._last_for(peer.member) + 1 - first))
            entries = await self._log.entries_from(first, limit)
        except IntegrityError:
            prev_epoch = None
        if self._ended or peer.next_index != first or self._link_to(peer.member) is not link:
            # During the reads another leader may have rewritten the log, a response may have moved
            # next_index, or the follower may have become unable to read these entries.
            return
        if prev_epoch is None:
            # The follower needs entries that were compacted away, so send a snapshot.
            peer.matched = await self._install(link, self._epoch)
            peer.next_index = peer.matched + 1
            return
        message = self._message(first, prev_epoch, entries)
        peer.next_index += message.count
        peer.sent_commit = message.commit_index
        peer.in_flight += 1
        self._tasks.begin(self._ask(link, peer, message))

    def _message(self, first: int, prev_epoch: int, entries: Sequence[EncodedEntry]) -> _Message:
        """Build an AppendEntries request with as many of the log entries as fit.

        Followers usually need the same message and can share it, because the log only grows within
        a term.
        """
        commit_index = self._log.commit_index
        held_index = min(commit_index, self._log.position.index)
        made_of = first, len(entries), commit_index, held_index
        if self._made is None or self._made[0] != made_of:
            entries = entries[: _fitting(entries)]
            request = wire.AppendEntries(
                epoch=self._epoch,
                prev_index=first - 1,
                prev_epoch=prev_epoch,
                commit_index=commit_index,
                founding=self._log.founding,
                held_index=held_index,
            )
            self._made = (
                made_of,
                _Message(first, len(entries), commit_index, _serialize(request, entries)),
            )
        return self._made[1]

    async def _ask(self, link: Link, peer: _Peer, message: _Message) -> None:
        """Send an AppendEntries request, and update the follower's progress from the response."""
        try:
            # Send now, before the local sync starts: the follower's round trip takes longer.
            answer = await link.call(
                message.request, wire.Appended, timeout_seconds=ANSWER_SECONDS, at_once=True
            )
            peer.follows, peer.lacks_room = answer.accepted, answer.lacks_room
            peer.certificate_expires_ms = answer.certificate_expires_ms
            if answer.accepted:
                peer.leap = 0
                peer.matched = max(peer.matched, answer.last_index)
                peer.next_index = max(peer.next_index, peer.matched + 1)
                self.advance_commit()
                held_index = min(peer.matched, self._log.commit_index)
                self._rollback.record_progress(link, DiskProgress(log_index=held_index))
            elif answer.obeyed:
                hint = min(peer.next_index, message.first - 1, answer.last_index + 1)
                # Back off exponentially, since a former leader can have thousands of conflicting
                # entries. Stop at the start of our log, to avoid needing a snapshot.
                peer.next_index = max(1, hint - peer.leap, min(hint, self._log.first_index + 1))
                peer.leap = 2 * peer.leap + 1
            else:
                peer.next_index = min(peer.next_index, message.first)
                await self._runtime.sleep(peer.retry_seconds)  # wait for the election result
                peer.retry_seconds = min(2 * peer.retry_seconds, RETRY_SECONDS)
        except GridError as error:
            # The message may or may not have arrived, so resend from its first entry.
            peer.follows, peer.next_index = False, min(peer.next_index, message.first)
            _log.info(
                "cannot replicate the log to {peer} yet: {error}", peer=peer.member, error=error
            )
            await self._runtime.sleep(RETRY_SECONDS)
        peer.in_flight -= 1
        self._wake()
