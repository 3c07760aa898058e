"""The tickets that a leading head hands out, and what chunk servers check them with.

:mod:`filegrid.auth.tickets` says what they are.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from twisted.logger import Logger

from filegrid.auth.tickets import SECRET_BYTES, Keys
from filegrid.errors import Busy, GridError, UnsupportedVersion
from filegrid.head.state.tickets import TO_END
from filegrid.head.state.view import View
from filegrid.head.worker import Worker
from filegrid.levels import RELEASES, Level, release_of, supported_level
from filegrid.net.rpc.calls import Caller
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.values_pb2 import TicketKeys

SECRET_PERIODS = 256
"""Each secret is used for so many, some 21 hours by default, and told to chunk servers as long
before: for so long they can do without a leader."""

_OF_TICKETS = frozenset({"begin_ticket_period", "set_grant"})

SOON_SECONDS = 0.5
"""Within this the first secret is in the log."""

_log = Logger()


class Tickets(Worker):
    """Of one term.

    :param propose: commits a command.
    :param log_time_ms: of the log, now.
    :param period_seconds: each period costs an entry of the log, and everybody who reads on one
        more question.
    :param servers_have_keys: whether all live chunk servers have received the secrets.
    """

    def __init__(
        self,
        view: View,
        secret_bytes: Callable[[int], bytes],
        *,
        propose: Callable[[journal.Command], Awaitable[journal.Outcome]],
        log_time_ms: Callable[[], int],
        period_seconds: float,
        servers_have_keys: Callable[[], bool],
    ) -> None:
        self._view = view
        self._secret_bytes = secret_bytes
        self._propose = propose
        self._log_time_ms = log_time_ms
        self._period_ms = 1000 * period_seconds
        self._servers_have_keys = servers_have_keys
        # Later secrets reach the servers long before they are used. The first one does not, and
        # after a restore the servers still check tickets with the secrets of the old lineage.
        self._distributing_first_secret = False
        # Looked up again once something was applied that is about them.
        self._known: tuple[Keys, int] | None = None
        self._is_open: bool | None = None

    def applied(
        self, entries: Sequence[journal.Entry], outcomes: Sequence[journal.Outcome]
    ) -> None:
        """What these say may be about tickets."""
        if any(entry.command.WhichOneof("change") in _OF_TICKETS for entry in entries):
            self._known = self._is_open = None

    def maker(self, caller: Caller) -> Callable[[bytes], bytes]:
        """What makes the caller's tickets; empty ones where nobody needs any.

        :raises UnsupportedVersion: where his release does not know what to do with them.
        :raises Busy: where the first secret is still on its way into the log or to the servers.
        """
        if self._nobody_needs_any:
            return _no_ticket
        hello = caller.link.peer_hello
        if supported_level(hello) < Level.RIGHTS:
            raise UnsupportedVersion(
                f"release {release_of(hello)} cannot read or write files of a grid with grants",
                caller.peer.name,
                advice=f"install release {RELEASES[Level.RIGHTS]} or a later one",
            )
        keys, _ = self._find()
        if keys and self._distributing_first_secret:
            self._distributing_first_secret = not self._servers_have_keys()
        if not keys or self._distributing_first_secret:
            raise Busy(
                "the chunk servers cannot check tickets yet", retry_after_seconds=SOON_SECONDS
            )
        return keys.maker(caller.peer.name)

    def word(self) -> TicketKeys | None:
        """What chunk servers are told with their heartbeats; None where there is nothing yet."""
        if self._nobody_needs_any:
            return TicketKeys()
        keys, _ = self._find()
        return keys.to_wire() if keys else None

    async def turn(self) -> None:
        """Begin the next period where it is time."""
        if self._nobody_needs_any:
            return
        self._known = None  # many a command says that all tickets are to end
        keys, begun_ms = self._find()
        is_over = begun_ms == TO_END or self._log_time_ms() - begun_ms >= self._period_ms
        if keys and not is_over:
            return
        self._distributing_first_secret |= not keys
        change = journal.BeginTicketPeriod()
        if keys.newest < keys.period // SECRET_PERIODS + 2:  # one in use, and the next one
            change.secret = self._secret_bytes(SECRET_BYTES)
        try:
            await self._propose(journal.Command(begin_ticket_period=change))
        except GridError as error:
            _log.warn("tickets last longer for now: {error}", error=error)

    @property
    def _nobody_needs_any(self) -> bool:
        if self._is_open is None:
            self._is_open = self._view.is_open
        return self._is_open

    def _find(self) -> tuple[Keys, int]:
        if self._known is None:
            keys, begun_ms = self._view.ticket_keys()
            self._known = Keys.from_wire(keys), begun_ms
        return self._known


def _no_ticket(what: bytes) -> bytes:
    return b""
