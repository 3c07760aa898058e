"""The leader's log on its way to the other heads, and what that commits.

Entries are sent as they come, also while earlier messages are not answered: where the other head
is far away, or its disk slow, several are on their way. They arrive in order, as they travel over
one link, and the other head takes them one after the other. As long as it is not known to follow,
because it was not asked yet, refused, or did not answer, one message at a time looks for the place
from which on its log is to be made ours.

A head without a vote gets only what is committed. Otherwise one that is being removed could be the
only one to hear of that before the leader is lost: the others, who may still need its vote, would
not get it for their shorter logs, and it would not stand, as it has none.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.logger import Logger

from filegrid.election.quorum import Member
from filegrid.errors import GridError, IntegrityError, NoSpace
from filegrid.head.log.entry import Logged
from filegrid.head.log.head_log import HeadLog
from filegrid.head.log.rollback import Facts, RollbackDetector
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import Tasks
from filegrid.protocol.connection import Written
from filegrid.protocol.frames import embed, tag
from filegrid.protocol.wire import replication_pb2 as wire
from filegrid.runtime import Runtime

MAX_ENTRIES = 256
"""In one message; with 1 MiB groups, below the limit of a frame."""

MAX_BYTES = 1024 * 1024

MAX_UNANSWERED = 4
"""Messages to one head; what comes meanwhile gathers for the next."""

_ENTRIES = tag(wire.AppendEntries.ENTRIES_FIELD_NUMBER)

ANSWER_SECONDS = 5.0
AGAIN_SECONDS = 0.05
"""After a failure; a head that comes back is behind no longer than that."""

ROOM_SECONDS = 5.0
"""After one of the two had no room for the whole state: somebody has to make it."""

OBEY_SECONDS = 0.005
"""A head that does not obey yet is about to hear who was elected; then all wait for it."""

TELL_SECONDS = 0.02
"""After which followers learn of a commit that no later entry told them of, or after twice as long.
Entries never wait."""

_log = Logger()


@dataclass(slots=True)
class _Peer:
    """:ivar link: the last that led to it.
    :ivar matched: the other's log is ours up to here, on its stable storage.
    :ivar next_index: of what is to be sent next.
    :ivar follows: whether the last answer was that it took what was sent.
    :ivar leap: how many entries are left out on the way back to where both logs are alike.
    :ivar unanswered: messages.
    :ivar told_commit: by what was sent last.
    :ivar again_seconds: after which one that does not obey is asked again.
    :ivar news: what its sending waits for, where there is nothing to send.
    """

    member: Member
    next_index: int
    link: Link | None = None
    matched: int = 0
    follows: bool = False
    leap: int = 0
    unanswered: int = 0
    told_commit: int = 0
    again_seconds: float = OBEY_SECONDS
    news: Deferred[None] | None = None
    lacks_room: bool = False
    certificate_expires_ms: int = 0

    @property
    def takes_more(self) -> bool:
        return self.unanswered < (MAX_UNANSWERED if self.follows else 1)


def committed(matched: dict[Member, int], voters: Collection[Member]) -> int:
    """The highest index that a majority of the voters holds."""
    held = sorted([matched.get(voter, 0) for voter in voters])
    return held[(len(held) - 1) // 2] if held else 0


def _resume(peer: _Peer) -> None:
    news, peer.news = peer.news, None
    if news is not None and not news.called:  # by being cancelled
        news.callback(None)


def _fitting(entries: Sequence[Logged]) -> int:
    """How many go into one message; at least one."""
    size = 0
    for count, entry in enumerate(entries):
        size += len(entry.data)
        if count and size > MAX_BYTES:
            return count
    return len(entries)


@dataclass(frozen=True, slots=True)
class _Message:
    """:ivar first: the index of its first entry, or of the one that would be next."""

    first: int
    count: int
    commit_index: int
    request: Written


def _with(request: wire.AppendEntries, entries: Sequence[Logged]) -> Written:
    """The request with these entries, whose bytes are copied once: with many short files they are
    most of what a leader has to send."""
    pieces = [request.SerializeToString()]
    for one in entries:
        pieces += embed(_ENTRIES, len(one.data)), one.data
    return Written(request.DESCRIPTOR, b"".join(pieces))


class Shipping:
    """One term's sending, to everybody who votes or wants to.

    :param first_index: of this epoch; only an entry of the leader's own epoch commits itself and
        what is before it (R4; Ongaro 2014, 3.6.2).
    :param link_to: the link to a head in its present incarnation, where it is up, and the head can
        read the log.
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
        self._tasks = Tasks("shipping the log", log.ends)
        self._ended = False
        self._telling: IDelayedCall | None = None
        self._overdue_commit = 0  # whom no entry tells of this one by now gets a message for it
        self._made: tuple[tuple[int, ...], _Message] | None = None

    @property
    def voters(self) -> frozenset[Member]:
        return self._log.voters

    def matched(self, member: Member) -> int:
        """Up to where this head's log is known to be ours."""
        if member == self._me:
            return self._log.position.index
        peer = self._peers.get(member)
        return peer.matched if peer is not None else 0

    def lacks_room(self, is_short: bool) -> bool:
        """Whether those that have room for more names are no majority.

        :param is_short: whether this head has none.
        """
        short = {member for member, peer in self._peers.items() if peer.lacks_room}
        if is_short:
            short.add(self._me)
        return bool(short) and 2 * len(self.voters - short) <= len(self.voters)

    @property
    def others_have_room(self) -> bool:
        """Whether none of the heads that can be reached is short of it."""
        return not any(
            peer.lacks_room and self._link_to(member) for member, peer in self._peers.items()
        )

    def certificate_expiries(self) -> list[tuple[str, int]]:
        """When those of the other heads expire, in milliseconds since 1970; 0 where unknown."""
        return [(member.name, peer.certificate_expires_ms) for member, peer in self._peers.items()]

    def serve(self, members: Collection[Member]) -> None:
        """Ship to these from now on, and to no others."""
        for member in set(self._peers) - set(members):
            _resume(self._peers.pop(member))  # to see that it is to end
        for member in sorted(members, key=lambda one: one.name):  # in order: every run is alike
            if member != self._me and member not in self._peers:
                peer = self._peers[member] = _Peer(member, self._log.last_index + 1)
                self._tasks.begin(self._ship(peer))
        for peer in self._peers.values():
            link = self._link_to(peer.member)
            if link is not None and link is not peer.link:
                # It may have started again, and not know what is committed.
                peer.link, peer.follows = link, False
        self.tell()

    def tell(self) -> None:
        """There is something new to ship."""
        self.count()
        self._wake()

    def count(self) -> None:
        """See what a majority holds by now."""
        commit_index, voters = self._log.commit_index, self._log.voters
        if self._ended or commit_index == self._log.last_index:
            return
        index = committed({voter: self.matched(voter) for voter in voters}, voters)
        if max(self._first_index, commit_index + 1) <= index:
            self._log.commit_to(index)
            self._tell_in_time()
            self._wake()

    def _wake(self) -> None:
        """Go on sending to those for whom there is something."""
        for peer in list(self._peers.values()):
            if peer.news is not None and self._has_news_for(peer):
                _resume(peer)

    def followed(self) -> int:
        """Up to where nobody needs the log who can be reached: the last entry that a head has says
        whether the next one fits there."""
        reached = (peer for peer in self._peers.values() if self._link_to(peer.member) is not None)
        return min((peer.matched - 1 for peer in reached), default=self._log.last_index)

    def end(self) -> None:
        """Count nothing any more: from now on the log here may be another leader's."""
        self._ended = True

    async def ended(self) -> None:
        """Return once nothing is being sent any more."""
        await self._tasks.stop()
        if self._telling is not None:
            self._telling.cancel()
            self._telling = None

    async def _ship(self, peer: _Peer) -> None:
        while self._peers.get(peer.member) is peer and not self._ended:
            if not self._has_news_for(peer):
                peer.news = Deferred()
                await peer.news
                continue
            link = self._link_to(peer.member)
            if link is None:
                await self._runtime.sleep(AGAIN_SECONDS)
                continue
            try:
                await self._send(link, peer)
            except NoSpace as error:
                _log.warn("{peer} stays behind: {error}", peer=peer.member, error=error)
                await self._runtime.sleep(ROOM_SECONDS)
            except GridError as error:
                _log.info("{peer} does not follow yet: {error}", peer=peer.member, error=error)
                await self._runtime.sleep(AGAIN_SECONDS)

    def _last_for(self, member: Member) -> int:
        """The last entry that may be shipped to it now."""
        return self._log.last_index if member in self.voters else self._log.commit_index

    def _has_news_for(self, peer: _Peer) -> bool:
        """Whether a message is to go to it now: for entries, for a commit of which none told in
        time, or to find out where its log is like ours."""
        return peer.takes_more and (
            not peer.follows
            or peer.next_index <= self._last_for(peer.member)
            or peer.told_commit < self._overdue_commit
        )

    def _tell_in_time(self) -> None:
        """One timer for many commits: a reactor wakes up for those that were taken back, too."""
        if self._telling is None:
            self._telling = self._runtime.clock.callLater(
                TELL_SECONDS, self._fall_due, self._log.commit_index
            )

    def _fall_due(self, commit_index: int) -> None:
        self._telling = None
        self._overdue_commit = commit_index
        if commit_index < self._log.commit_index and not self._ended:
            self._tell_in_time()
        self._wake()

    async def _send(self, link: Link, peer: _Peer) -> None:
        first = peer.next_index
        try:
            prev_epoch = await self._log.epoch_before(first)
            most = min(MAX_ENTRIES, max(0, self._last_for(peer.member) + 1 - first))
            entries = await self._log.entries_from(first, most)
        except IntegrityError:
            prev_epoch = None
        if self._ended or peer.next_index != first or self._link_to(peer.member) is not link:
            # What was read may be of two logs, before and after another leader's entries; an answer
            # said meanwhile that something else is to be sent; or the other cannot read this.
            return
        if prev_epoch is None:
            # Its log ends before ours begins.
            peer.matched = await self._install(link, self._epoch)
            peer.next_index = peer.matched + 1
            return
        message = self._message(first, prev_epoch, entries)
        peer.next_index += message.count
        peer.told_commit = message.commit_index
        peer.unanswered += 1
        self._tasks.begin(self._ask(link, peer, message))

    def _message(self, first: int, prev_epoch: int, entries: Sequence[Logged]) -> _Message:
        """With as many of these as fit. Heads that are sent the same, as they are mostly, share it:
        within a term this log only grows."""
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
                _Message(first, len(entries), commit_index, _with(request, entries)),
            )
        return self._made[1]

    async def _ask(self, link: Link, peer: _Peer, message: _Message) -> None:
        """Send it, and go by the answer: entries count for a majority once they are taken."""
        try:
            # At once, before this head's own disk is at work: that is done sooner than the other's.
            answer = await link.call(
                message.request, wire.Appended, timeout_seconds=ANSWER_SECONDS, at_once=True
            )
            peer.follows, peer.lacks_room = answer.accepted, answer.lacks_room
            peer.certificate_expires_ms = answer.certificate_expires_ms
            if answer.accepted:
                peer.leap = 0
                peer.matched = max(peer.matched, answer.last_index)
                peer.next_index = max(peer.next_index, peer.matched + 1)
                self.count()
                held_index = min(peer.matched, self._log.commit_index)
                self._rollback.hear(link, Facts(log_index=held_index))
            elif answer.obeyed:
                hint = min(peer.next_index, message.first - 1, answer.last_index + 1)
                # Twice as far each time: a former leader may have thousands that nobody else has.
                # But not beyond the beginning of our log: that would take the whole state.
                peer.next_index = max(1, hint - peer.leap, min(hint, self._log.first_index + 1))
                peer.leap = 2 * peer.leap + 1
            else:
                peer.next_index = min(peer.next_index, message.first)
                await self._runtime.sleep(peer.again_seconds)  # the election tells who is right
                peer.again_seconds = min(2 * peer.again_seconds, AGAIN_SECONDS)
        except GridError as error:
            # It may have come or not: again from there.
            peer.follows, peer.next_index = False, min(peer.next_index, message.first)
            _log.info("{peer} does not follow yet: {error}", peer=peer.member, error=error)
            await self._runtime.sleep(AGAIN_SECONDS)
        peer.unanswered -= 1
        self._wake()
