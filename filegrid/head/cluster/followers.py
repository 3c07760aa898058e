"""The leader's management of the other heads: voter changes, leadership transfer and status."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from twisted.internet.defer import CancelledError
from twisted.logger import Logger

from filegrid import __version__
from filegrid.election.quorum import Member
from filegrid.errors import GridError, InvalidRequest, Unavailable
from filegrid.head.disk_space import DiskSpace
from filegrid.head.log.commit_pipeline import CommitPipeline
from filegrid.head.log.head_log import HeadLog
from filegrid.head.log.replication import LogReplicator
from filegrid.head.log.upgrade import RollingUpgrade
from filegrid.head.servers.connectivity import count_joined
from filegrid.head.servers.roster import Roster
from filegrid.head.state.membership import CAUGHT_UP_ENTRIES, choose_successor, next_voters
from filegrid.head.state.view import NamespaceView
from filegrid.levels import release_of
from filegrid.model import Address
from filegrid.net.election_driver import ElectionDriver
from filegrid.protocol.wire import head_pb2 as wire
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.values_pb2 import AddHead
from filegrid.runtime import Runtime

HAND_OVER_SECONDS = 1.0
"""How long changes are paused while the next leader receives the end of the log."""

POLL_SECONDS = 0.01

_log = Logger()


class Followers:
    """Manages the other heads on behalf of the leader.

    :param address: the address of this head, whose certificate expires at `certificate_expires_ms`.
    :param require_leadership: raises NotLeader if this head is no longer the leader.
    """

    def __init__(
        self,
        runtime: Runtime,
        namespace: NamespaceView,
        roster: Roster,
        *,
        address: Address,
        certificate_expires_ms: Callable[[], int],
        election_driver: ElectionDriver,
        log: HeadLog,
        pipeline: CommitPipeline,
        replicator: LogReplicator,
        upgrade: RollingUpgrade,
        disk_space: DiskSpace,
        require_leadership: Callable[[], None],
    ) -> None:
        self._runtime = runtime
        self._namespace = namespace
        self._roster = roster
        self._address = address
        self._certificate_expires_ms = certificate_expires_ms
        self._election = election_driver
        self._log = log
        self._pipeline = pipeline
        self._replicator = replicator
        self._upgrade = upgrade
        self._disk_space = disk_space
        self._require_leadership = require_leadership

    def replicate_to_all(self) -> None:
        """Replicate the log to all voters and to every other reachable head."""
        linked = {member for member, _ in self._election.linked()}
        self._election.admit(linked)
        self._replicator.set_followers(linked | self._log.voters)

    @property
    def lack_space(self) -> bool:
        """Whether too few voters have the free disk space to create more files."""
        return self._replicator.quorum_lacks_space(self._disk_space.is_short)

    # Voter changes.

    async def reconcile_voters(self) -> None:
        """Add or remove one voting head, to approach the membership that the operator requested.

        A change starts only after the previous one is committed, so that the old and new majorities
        always overlap (R7). See :mod:`filegrid.head.state.membership`.
        """
        await self._record_addresses()
        if self._log.configuration_index > self._log.commit_index:
            return
        me, voters = self._election.me, self._log.voters
        present = [member for member, _ in self._election.linked()]
        removed = self._removed()
        following = next_voters(
            voters, me=me, present=present, removed=removed, ready=self._is_ready
        )
        if following is not None:
            _log.info(
                "changing the voting heads to {voters}",
                voters=", ".join(one.name for one in sorted(following)),
            )
            assert len(voters ^ following) == 1, (voters, following)
            await self.configure(set(following))
            return
        target = choose_successor(
            voters, me=me, present=present, removed=removed, matched=self._replicator.matched
        )
        if target is not None:
            try:
                await self.hand_over(target)
            except GridError as error:
                _log.warn(
                    "could not transfer leadership away from this head, which is being removed: "
                    "{error}",
                    error=error,
                )

    async def _record_addresses(self) -> None:
        """Commit to the log the address of a head that has reconnected after a restore from backup
        lost that address, so that all nodes learn it.
        """
        reached = {member.name: address for member, address in self._election.linked()}
        reached[self._election.me.name] = self._address
        for head in self._namespace.heads():
            if head.wanted and not head.address and head.name in reached:
                change = AddHead(name=head.name, address=str(reached[head.name]))
                try:
                    await self._pipeline.propose(journal.Command(add_head=change))
                except GridError as error:
                    _log.warn(
                        "could not record the address of {name}: {error}",
                        name=head.name,
                        error=error,
                    )
                return  # the next call sees removals that were logged meanwhile

    def _is_ready(self, member: Member) -> bool:
        matched = self._replicator.matched(member)
        reads = self._upgrade.link_to(member) is not None
        return reads and bool(matched) and self._log.commit_index - matched <= CAUGHT_UP_ENTRIES

    async def configure(self, voters: set[Member]) -> None:
        named = [
            journal.Voter(name=one.name, incarnation=one.incarnation) for one in sorted(voters)
        ]
        change = journal.Configure(voters=named)
        try:
            await self._pipeline.propose(journal.Command(configure=change))
        except GridError as error:
            _log.warn("could not change the voting heads: {error}", error=error)

    def _removed(self) -> set[str]:
        """Return the names of the heads that were removed or are being removed."""
        return {one.name for one in self._namespace.heads() if not one.wanted}

    # Leadership transfer.

    async def hand_over(self, target: Member) -> None:
        """Transfer leadership to `target` once it has the whole log. Changes are paused meanwhile.

        :raises InvalidRequest: if the target is not a voter or is unreachable.
        :raises Unavailable: if the target does not catch up in time. This head remains the leader.
        :raises NotLeader: if this head is no longer the leader.
        """
        if target not in self._log.voters or self._election.link_to(target) is None:
            raise InvalidRequest(
                "this head cannot become the leader because it has no vote or is unreachable",
                target.name,
            )
        if self._log.last_index - self._replicator.matched(target) > CAUGHT_UP_ENTRIES:
            raise Unavailable(
                "this head's log is too far behind for it to become the leader",
                target.name,
                advice="try again when it has caught up",
            )
        self._pipeline.pause()
        try:
            await self._await_catch_up(target)
            self._require_leadership()  # otherwise this could end a later term of this head
        except (GridError, CancelledError):  # the caller may have gone, but the term continues
            self._pipeline.resume()
            raise
        self._election.hand_over(target)

    async def _await_catch_up(self, target: Member) -> None:
        deadline_at = self._runtime.clock.seconds() + HAND_OVER_SECONDS
        while self._replicator.matched(target) < self._log.last_index:
            if self._runtime.clock.seconds() > deadline_at:
                raise Unavailable("this head did not catch up with the log in time", target.name)
            await self._runtime.sleep(POLL_SECONDS)

    # Status reporting.

    def status(self) -> list[wire.HeadStatus]:
        """Return the status of every head that votes or is reachable.

        A head that could not take over as leader counts as down: it has no vote, is unresponsive,
        or has connections from fewer than half of the chunk servers.
        """
        heads = {
            self._election.me.name: wire.HeadStatus(
                name=self._election.me.name,
                address=str(self._address),
                role="leader",
                log_index=self._namespace.registers().applied_index,
                release=__version__,
                certificate_expires_ms=self._certificate_expires_ms(),
            )
        }
        voters, removed = self._log.voters, self._removed()
        expiries = dict(self._replicator.certificate_expiries())
        for member, address in self._election.linked():
            if member not in voters and member.name in removed:
                continue
            stands_by = member in voters and not self._election.is_silent(member)
            link = self._election.link_to(member)
            if link is not None:
                servers, total = count_joined(self._roster, link)
                stands_by = stands_by and 2 * servers >= total
            heads[member.name] = wire.HeadStatus(
                name=member.name,
                address=str(address),
                role="standby" if stands_by else "down",
                log_index=self._replicator.matched(member),
                release=release_of(link.peer_hello if link is not None else None),
                certificate_expires_ms=expiries.get(member.name, 0),
            )
        for name in {voter.name for voter in voters} - heads.keys():
            last_address = self._election.last_address_of(name)
            heads[name] = wire.HeadStatus(name=name, address=last_address, role="down")
        return [heads[name] for name in sorted(heads)]

    def lacking(self) -> dict[str, str]:
        """Return a warning, by head name, for each voting head to which some live chunk servers are
        not connected.
        """
        lacking = {}
        for member, _ in self._election.linked():
            link = self._election.link_to(member)
            if member in self._log.voters and link is not None:
                servers, total = count_joined(self._roster, link)
                if servers < total:
                    lacking[member.name] = f"only {servers} of {total} chunk servers have joined it"
        return lacking

    def missing(self) -> Iterator[str]:
        """Yield a status warning for each head that should be a voter, but has no vote yet and
        cannot be reached.
        """
        present = {one.name for one in self._log.voters}
        present |= {member.name for member, _ in self._election.linked()}
        for head in self._namespace.heads():
            if head.wanted and head.name not in present:
                fact = (
                    "was added but has no vote yet"
                    if head.address
                    else "has been missing since the restore"
                )
                yield (f"{head.name} {fact}: start it, or run 'filegrid heads remove {head.name}'")

    def certificate_expiries(self) -> list[tuple[str, int]]:
        """Return each head's name and certificate expiry, in Unix milliseconds or 0 if unknown."""
        own = self._election.me.name, self._certificate_expires_ms()
        return [own, *self._replicator.certificate_expiries()]

    def warnings(self) -> Iterator[str]:
        """Yield the status warnings about the other heads."""
        unable = self._upgrade.outdated_heads()
        explained = self._removed() | unable.keys()
        for member, _ in self._election.linked():
            if member not in self._log.voters and member.name not in explained:
                yield f"{member.name} is catching up and has no vote yet"
        yield from self._membership_warnings()
        yield from (
            f"the log cannot be replicated to {name}: {why}" for name, why in unable.items()
        )

    def _membership_warnings(self) -> Iterator[str]:
        voters, removed = {one.name for one in self._log.voters}, self._removed()
        linked = {member.name for member, _ in self._election.linked()}
        for name in sorted(removed):
            if name in voters:
                yield f"{name} will be removed as soon as the other heads have a quorum without it"
            elif name in linked:
                yield f"{name} was removed but is still running: stop it"
        for one in self._namespace.heads():
            if not one.wanted or one.name in voters:
                continue
            if one.name not in linked:
                if one.address:
                    yield f"{one.name} was added but cannot be reached at {one.address}"
            elif away := sorted(voters - linked - {self._election.me.name}):
                yield (
                    f"{one.name} was added but cannot become a voter while other heads are "
                    f"unreachable: start or remove {', '.join(away)}"
                )
