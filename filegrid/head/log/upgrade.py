"""Rolling upgrades: raise the log's feature level once every head supports it.

:mod:`filegrid.levels` defines the levels. Only the leader enforces them, because the first release
    cannot reject entries that it does not understand. No command of a level is written until all
    voting and joining heads support that level. A head that does not support the log's level
    receives neither entries nor snapshots, and therefore gets no vote.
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

LEVEL_CHECK_SECONDS = 0.5
"""The interval at which the leader checks whether it can raise the log's feature level."""

_log = Logger()


class RollingUpgrade:
    """The leader's coordinator of a rolling upgrade.

    :param propose: commits a command.
    """

    def __init__(
        self,
        log: HeadLog,
        election_driver: ElectionDriver,
        namespace: NamespaceView,
        *,
        propose: Callable[[journal.Command], Awaitable[journal.Outcome]],
    ) -> None:
        self._log = log
        self._election = election_driver
        self._namespace = namespace
        self._propose = propose

    def link_to(self, member: Member) -> Link | None:
        """Return the link to a head, if it is up and the head's release can read the log."""
        link = self._election.link_to(member)
        return (
            link
            if link is not None and supported_level(link.peer_hello) >= self._log.level
            else None
        )

    def outdated_heads(self) -> dict[str, str]:
        """Return the connected heads whose release is too old to read the log, with the reason."""
        found = {}
        for member, _ in self._election.linked():
            link = self._election.link_to(member)
            if link is not None and self.link_to(member) is None:
                found[member.name] = (
                    f"it runs release {release_of(link.peer_hello)}, but the grid's log needs "
                    f"{RELEASES[Level(self._log.level)]} or later"
                )
        return found

    def blocking_heads(self, level: int) -> dict[str, str]:
        """Return the heads that are not known to support a feature level, each with the reason."""
        linked = {member: self._election.link_to(member) for member, _ in self._election.linked()}
        removed = {one.name for one in self._namespace.heads() if not one.wanted}
        found = {}
        for voter in self._log.voters - linked.keys() - {self._election.me}:
            found[voter.name] = "it cannot be reached, so its release is unknown"
        for member, link in linked.items():
            counts = member in self._log.voters or member.name not in removed
            if counts and supported_level(link.peer_hello if link is not None else None) < level:
                found[member.name] = f"it needs release {RELEASES[Level(level)]} or later"
        return dict(sorted(found.items()))

    def check(self, command: journal.Command) -> None:
        """Check that a command may be logged: the log's feature level, which rises only once all
        heads run a release that supports it, must be high enough.

        :raises UnsupportedVersion: if a head does not support the command; the error names it.
        :raises Busy: if all heads support the command, but the level has not been raised yet.
        """
        if self._log.level == LATEST:
            return
        level = required_level(command)
        if level <= self._log.level:
            return
        for name, why in self.blocking_heads(level).items():
            raise UnsupportedVersion(
                f"this head blocks a feature that all heads must support: {why}",
                name,
                advice="upgrade the head, or remove it from the grid",
            )
        raise Busy(
            "the heads are about to enable the features of a newer release",
            self._election.me.name,
            retry_after_seconds=LEVEL_CHECK_SECONDS,
        )

    def status(self) -> head_pb2.UpgradeStatus:
        """Return the progress of the upgrade, for status output."""
        level = self._log.level
        behind = self.blocking_heads(level + 1) if level < LATEST else {}
        return head_pb2.UpgradeStatus(
            log_level=level,
            latest_level=LATEST,
            waits_for=_named(behind),
            unable=_named(self.outdated_heads()),
        )

    async def raise_level(self) -> None:
        """Raise the log's feature level to the highest that all heads support."""
        level = self._log.level
        while level < LATEST and not self.blocking_heads(level + 1):
            level += 1
        if level == self._log.level:
            return
        change = journal.RaiseLevel(level=level, release=RELEASES[Level(level)])
        try:
            await self._propose(journal.Command(raise_level=change))
            _log.info("raised the log's feature level to {number}", number=int(level))
        except GridError as error:
            _log.warn("could not raise the log's feature level: {error}", error=error)


def _named(heads: Mapping[str, str]) -> list[head_pb2.UpgradeStatus.Waiting]:
    return [head_pb2.UpgradeStatus.Waiting(head=name, reason=why) for name, why in heads.items()]
