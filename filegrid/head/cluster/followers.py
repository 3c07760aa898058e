"""The heads beside the one that leads: which of them vote, how they are, and who leads next."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from twisted.internet.defer import CancelledError
from twisted.logger import Logger

from filegrid import __version__
from filegrid.election.quorum import Member
from filegrid.errors import GridError, InvalidRequest, Unavailable
from filegrid.head.disk_space import DiskSpace
from filegrid.head.log.commit_pipeline import Ledger
from filegrid.head.log.head_log import HeadLog
from filegrid.head.log.replication import Shipping
from filegrid.head.log.upgrade import Upgrade
from filegrid.head.servers.connectivity import joined
from filegrid.head.servers.roster import Roster
from filegrid.head.state.membership import CAUGHT_UP_ENTRIES, heir, next_voters
from filegrid.head.state.view import View
from filegrid.levels import release_of
from filegrid.model import Address
from filegrid.net.election_driver import Council
from filegrid.protocol.wire import head_pb2 as wire
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.values_pb2 import AddHead
from filegrid.runtime import Runtime

HAND_OVER_SECONDS = 1.0
"""How long changes wait for a head that is to lead and lacks the end of the log."""

LOOK_SECONDS = 0.01

_log = Logger()


class OtherHeads:
    """Looks after them, for a leader.

    :param address: of this head, whose certificate expires at `certificate_expires_ms`.
    :param need_lead: raises NotLeader where this head leads no more.
    """

    def __init__(
        self,
        runtime: Runtime,
        namespace: View,
        roster: Roster,
        *,
        address: Address,
        certificate_expires_ms: Callable[[], int],
        council: Council,
        log: HeadLog,
        ledger: Ledger,
        shipping: Shipping,
        upgrade: Upgrade,
        disk_space: DiskSpace,
        need_lead: Callable[[], None],
    ) -> None:
        self._runtime = runtime
        self._namespace = namespace
        self._roster = roster
        self._address = address
        self._certificate_expires_ms = certificate_expires_ms
        self._council = council
        self._log = log
        self._ledger = ledger
        self._shipping = shipping
        self._upgrade = upgrade
        self._disk_space = disk_space
        self._need_lead = need_lead

    def meet(self) -> None:
        """Ship the log to every head that can be reached, and to all voters."""
        linked = {member for member, _ in self._council.linked()}
        self._council.admit(linked)
        self._shipping.serve(linked | self._log.voters)

    @property
    def lack_room(self) -> bool:
        """Whether too few of all that vote have room for more names."""
        return self._shipping.lacks_room(self._disk_space.is_short)

    # Who votes.

    async def keep_voters(self) -> None:
        """One step towards the heads that are to vote, safe as
        :mod:`filegrid.head.state.membership` argues. None is begun before the one before is
        committed (R7)."""
        await self._record_addresses()
        if self._log.configuration_index > self._log.commit_index:
            return
        me, voters = self._council.me, self._log.voters
        present = [member for member, _ in self._council.linked()]
        removed = self._removed()
        following = next_voters(
            voters, me=me, present=present, removed=removed, ready=self._is_ready
        )
        if following is not None:
            _log.info(
                "the heads that vote are to be {voters}",
                voters=", ".join(one.name for one in sorted(following)),
            )
            assert len(voters ^ following) == 1, (voters, following)
            await self.configure(set(following))
            return
        target = heir(
            voters, me=me, present=present, removed=removed, matched=self._shipping.matched
        )
        if target is not None:
            try:
                await self.hand_over(target)
            except GridError as error:
                _log.warn("a head that is to be removed still leads: {error}", error=error)

    async def _record_addresses(self) -> None:
        """Log the address of a head that has returned after a restore, so that all learn it."""
        reached = {member.name: address for member, address in self._council.linked()}
        reached[self._council.me.name] = self._address
        for head in self._namespace.heads():
            if head.wanted and not head.address and head.name in reached:
                change = AddHead(name=head.name, address=str(reached[head.name]))
                try:
                    await self._ledger.propose(journal.Command(add_head=change))
                except GridError as error:
                    _log.warn("could not log where {name} is: {error}", name=head.name, error=error)
                return  # the next call sees removals that were logged meanwhile

    def _is_ready(self, member: Member) -> bool:
        matched = self._shipping.matched(member)
        reads = self._upgrade.link_to(member) is not None
        return reads and bool(matched) and self._log.commit_index - matched <= CAUGHT_UP_ENTRIES

    async def configure(self, voters: set[Member]) -> None:
        named = [
            journal.Voter(name=one.name, incarnation=one.incarnation) for one in sorted(voters)
        ]
        change = journal.Configure(voters=named)
        try:
            await self._ledger.propose(journal.Command(configure=change))
        except GridError as error:
            _log.warn("the voters stay as they are for now: {error}", error=error)

    def _removed(self) -> set[str]:
        """Names of heads that are to have no vote."""
        return {one.name for one in self._namespace.heads() if not one.wanted}

    # Who leads next.

    async def hand_over(self, target: Member) -> None:
        """Let another head lead, once it has all of the log: changes wait meanwhile.

        :raises InvalidRequest: where it has no vote or cannot be reached.
        :raises Unavailable: where it does not get the end of the log in time; this head leads on.
        :raises NotLeader: where this head leads no more.
        """
        if target not in self._log.voters or self._council.link_to(target) is None:
            raise InvalidRequest("this head cannot lead now", target.name)
        if self._log.last_index - self._shipping.matched(target) > CAUGHT_UP_ENTRIES:
            raise Unavailable("it is far behind", target.name, advice="it catches up by itself")
        self._ledger.pause()
        try:
            await self._ship_the_end(target)
            self._need_lead()  # or it would be another term of this head that ends
        except (GridError, CancelledError):  # whoever asked may be gone; the term goes on
            self._ledger.resume()
            raise
        self._council.hand_over(target)

    async def _ship_the_end(self, target: Member) -> None:
        deadline_at = self._runtime.clock.seconds() + HAND_OVER_SECONDS
        while self._shipping.matched(target) < self._log.last_index:
            if self._runtime.clock.seconds() > deadline_at:
                raise Unavailable("it does not get the end of the log", target.name)
            await self._runtime.sleep(LOOK_SECONDS)

    # What people are told.

    def status(self) -> list[wire.HeadStatus]:
        """Every head that votes or can be reached. One that could not lead now counts as down:
        without a vote, silent, or not joined by most chunk servers."""
        heads = {
            self._council.me.name: wire.HeadStatus(
                name=self._council.me.name,
                address=str(self._address),
                role="leader",
                log_index=self._namespace.registers().applied_index,
                release=__version__,
                certificate_expires_ms=self._certificate_expires_ms(),
            )
        }
        voters, removed = self._log.voters, self._removed()
        expiries = dict(self._shipping.certificate_expiries())
        for member, address in self._council.linked():
            if member not in voters and member.name in removed:
                continue
            stands_by = member in voters and not self._council.is_silent(member)
            link = self._council.link_to(member)
            if link is not None:
                servers, of = joined(self._roster, link)
                stands_by = stands_by and 2 * servers >= of
            heads[member.name] = wire.HeadStatus(
                name=member.name,
                address=str(address),
                role="standby" if stands_by else "down",
                log_index=self._shipping.matched(member),
                release=release_of(link.peer_hello if link is not None else None),
                certificate_expires_ms=expiries.get(member.name, 0),
            )
        for name in {voter.name for voter in voters} - heads.keys():
            last_address = self._council.last_address_of(name)
            heads[name] = wire.HeadStatus(name=name, address=last_address, role="down")
        return [heads[name] for name in sorted(heads)]

    def lacking(self) -> dict[str, str]:
        """What heads lack of the chunk servers, by name; without these they could not lead well."""
        lacking = {}
        for member, _ in self._council.linked():
            link = self._council.link_to(member)
            if member in self._log.voters and link is not None:
                servers, of = joined(self._roster, link)
                if servers < of:
                    lacking[member.name] = f"{servers} of {of} chunk servers have joined it"
        return lacking

    def missing(self) -> Iterator[str]:
        """Describe each head that should vote, has no vote yet and cannot be reached."""
        present = {one.name for one in self._log.voters}
        present |= {member.name for member, _ in self._council.linked()}
        for head in self._namespace.heads():
            if head.wanted and head.name not in present:
                fact = (
                    "was added and has no vote" if head.address else "is missing since the restore"
                )
                yield (f"{head.name} {fact}: start it, or run 'filegrid heads remove {head.name}'")

    def certificate_expiries(self) -> list[tuple[str, int]]:
        """When those of all heads expire, in milliseconds since 1970; 0 where unknown."""
        own = self._council.me.name, self._certificate_expires_ms()
        return [own, *self._shipping.certificate_expiries()]

    def warnings(self) -> Iterator[str]:
        """What operators should know of them."""
        unable = self._upgrade.unable()
        explained = self._removed() | unable.keys()
        for member, _ in self._council.linked():
            if member not in self._log.voters and member.name not in explained:
                yield f"{member.name} is catching up and has no vote yet"
        yield from self._changing()
        yield from (f"{name} gets nothing of the log: {why}" for name, why in unable.items())

    def _changing(self) -> Iterator[str]:
        voters, removed = {one.name for one in self._log.voters}, self._removed()
        linked = {member.name for member, _ in self._council.linked()}
        for name in sorted(removed):
            if name in voters:
                yield f"{name} is being removed: that waits until the other heads can decide alone"
            elif name in linked:
                yield f"{name} was removed and still runs: stop it"
        for one in self._namespace.heads():
            if not one.wanted or one.name in voters:
                continue
            if one.name not in linked:
                if one.address:
                    yield f"{one.name} was added and cannot be reached at {one.address}"
            elif away := sorted(voters - linked - {self._council.me.name}):
                yield (
                    f"{one.name} was added and gets no vote before {', '.join(away)} can be"
                    " reached, or is removed"
                )
