"""The level of the log while heads of several releases run: what may be written, and who waits.

:mod:`filegrid.levels` says what the levels are. The rule is kept from the leader's side alone, as
the first release cannot refuse what it does not know: nothing of a level is written before all that
vote or are joining know it, and a head that does not know the log's level is sent nothing of it any
more, nor the state. Without the log it gets no vote.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping

from twisted.logger import Logger

from filegrid.election.quorum import Member
from filegrid.errors import Busy, GridError, UnsupportedVersion
from filegrid.head.log.head_log import HeadLog
from filegrid.head.state.view import NamespaceView
from filegrid.levels import LATEST, RELEASES, Level, release_of, required_level, supported_level
from filegrid.net.election_driver import ElectionDriver
from filegrid.net.rpc.link import Link
from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire import journal_pb2 as journal

SOON_SECONDS = 0.5
"""The leader looks that often whether it can raise the level."""

_log = Logger()


class Upgrade:
    """One leader's view of it.

    :param propose: commits a command.
    """

    def __init__(
        self,
        log: HeadLog,
        council: ElectionDriver,
        namespace: NamespaceView,
        *,
        propose: Callable[[journal.Command], Awaitable[journal.Outcome]],
    ) -> None:
        self._log = log
        self._council = council
        self._namespace = namespace
        self._propose = propose

    def link_to(self, member: Member) -> Link | None:
        """The link to a head that can read the log, where it is up."""
        link = self._council.link_to(member)
        return (
            link
            if link is not None and supported_level(link.peer_hello) >= self._log.level
            else None
        )

    def unable(self) -> dict[str, str]:
        """Heads that came too late with a release that cannot read the log any more, and why."""
        found = {}
        for member, _ in self._council.linked():
            link = self._council.link_to(member)
            if link is not None and self.link_to(member) is None:
                found[member.name] = (
                    f"it runs release {release_of(link.peer_hello)}, and the grid's log needs"
                    f" {RELEASES[Level(self._log.level)]} or a later one"
                )
        return found

    def behind(self, level: int) -> dict[str, str]:
        """The heads for which a level has to wait, and why."""
        linked = {member: self._council.link_to(member) for member, _ in self._council.linked()}
        removed = {one.name for one in self._namespace.heads() if not one.wanted}
        found = {}
        for voter in self._log.voters - linked.keys() - {self._council.me}:
            found[voter.name] = "it cannot be reached, and has to say which release it runs"
        for member, link in linked.items():
            counts = member in self._log.voters or member.name not in removed
            if counts and supported_level(link.peer_hello if link is not None else None) < level:
                found[member.name] = f"it needs release {RELEASES[Level(level)]} or a later one"
        return dict(sorted(found.items()))

    def check(self, command: journal.Command) -> None:
        """See that a command may be written now.

        :raises UnsupportedVersion: where a head does not know it; it names that head.
        :raises Busy: where all know it, and only the level has still to be raised.
        """
        if self._log.level == LATEST:
            return
        level = required_level(command)
        if level <= self._log.level:
            return
        for name, why in self.behind(level).items():
            raise UnsupportedVersion(
                f"this has to wait until all heads know it: {why}",
                name,
                advice="upgrade it, or remove it from the grid",
            )
        raise Busy(
            "the heads are about to agree on a later release",
            self._council.me.name,
            retry_after_seconds=SOON_SECONDS,
        )

    def status(self) -> head_pb2.UpgradeStatus:
        """For people: how far it is."""
        level = self._log.level
        behind = self.behind(level + 1) if level < LATEST else {}
        return head_pb2.UpgradeStatus(
            log_level=level,
            latest_level=LATEST,
            waits_for=_named(behind),
            unable=_named(self.unable()),
        )

    async def turn(self) -> None:
        """Raise the level as far as all heads know it."""
        level = self._log.level
        while level < LATEST and not self.behind(level + 1):
            level += 1
        if level == self._log.level:
            return
        change = journal.RaiseLevel(level=level, release=RELEASES[Level(level)])
        try:
            await self._propose(journal.Command(raise_level=change))
            _log.info("the log has level {number} now", number=int(level))
        except GridError as error:
            _log.warn("the log's level stays for now: {error}", error=error)


def _named(heads: Mapping[str, str]) -> list[head_pb2.UpgradeStatus.Waiting]:
    return [head_pb2.UpgradeStatus.Waiting(head=name, reason=why) for name, why in heads.items()]
