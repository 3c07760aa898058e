"""Issue chunk access tickets, and distribute the secrets with which chunk servers verify them.

:mod:`filegrid.auth.tickets` defines the tickets.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from twisted.logger import Logger

from filegrid.auth.tickets import SECRET_BYTES, TicketKeyring
from filegrid.errors import Busy, GridError, UnsupportedVersion
from filegrid.head.state.tickets import EXPIRE_ALL
from filegrid.head.state.view import NamespaceView
from filegrid.head.worker import Worker
from filegrid.levels import RELEASES, Level, release_of, supported_level
from filegrid.net.rpc.calls import Caller
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.values_pb2 import TicketKeys

SECRET_PERIODS = 256
"""The number of ticket periods for which each signing secret is used, about 21 hours by default.
Chunk servers receive a secret that far in advance, so they can verify tickets that long without a
leader.
"""

_TICKET_COMMANDS = frozenset({"begin_ticket_period", "set_grant"})

RETRY_SECONDS = 0.5
"""How long a client waits to retry while the first ticket secret is being committed and sent to the
chunk servers.
"""

_log = Logger()


class TicketIssuer(Worker):
    """Issues tickets, the short-lived tokens that authorize a client to access a chunk, and rotates
    their signing secrets during one leadership term.

    :param propose: commits a command to the replicated log.
    :param log_time_ms: returns the current time according to the replicated log.
    :param period_seconds: how often a new validity period for tickets starts. Each period costs one
        log entry, and one more request from every active reader.
    :param servers_have_keys: returns whether all live chunk servers have received the secrets.
    """

    def __init__(
        self,
        view: NamespaceView,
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
        # Cached values, invalidated when a command that affects tickets is applied.
        self._cached_keys: tuple[TicketKeyring, int] | None = None
        self._is_open: bool | None = None

    def applied(
        self, entries: Sequence[journal.Entry], outcomes: Sequence[journal.Outcome]
    ) -> None:
        """Drop the cached ticket signing keys if a newly applied log entry changes a permission
        grant or starts a new validity period for chunk access tickets.
        """
        if any(entry.command.WhichOneof("change") in _TICKET_COMMANDS for entry in entries):
            self._cached_keys = self._is_open = None

    def maker(self, caller: Caller) -> Callable[[bytes], bytes]:
        """Return a function that creates chunk access tickets for the caller. The tickets are empty
        if the grid has no permission grants.

        :raises UnsupportedVersion: if the caller's release does not support tickets.
        :raises Busy: if the first secret has not yet reached the log or the chunk servers.
        """
        if self._tickets_disabled:
            return _no_ticket
        hello = caller.link.peer_hello
        if supported_level(hello) < Level.RIGHTS:
            raise UnsupportedVersion(
                f"release {release_of(hello)} cannot read or write files in a grid with grants",
                caller.peer.name,
                advice=f"upgrade to release {RELEASES[Level.RIGHTS]} or later",
            )
        keys, _ = self._load_keys()
        if keys and self._distributing_first_secret:
            self._distributing_first_secret = not self._servers_have_keys()
        if not keys or self._distributing_first_secret:
            raise Busy(
                "the chunk servers cannot check tickets yet", retry_after_seconds=RETRY_SECONDS
            )
        return keys.maker(caller.peer.name)

    def keys_for_servers(self) -> TicketKeys | None:
        """Return the ticket verification keys to send to chunk servers with heartbeats, or None if
        there are none yet.
        """
        if self._tickets_disabled:
            return TicketKeys()
        keys, _ = self._load_keys()
        return keys.to_wire() if keys else None

    async def rotate_if_due(self) -> None:
        """Start the next validity period of chunk access tickets if the current one is over."""
        if self._tickets_disabled:
            return
        self._cached_keys = None  # many commands can invalidate all tickets
        keys, begun_ms = self._load_keys()
        is_over = begun_ms == EXPIRE_ALL or self._log_time_ms() - begun_ms >= self._period_ms
        if keys and not is_over:
            return
        self._distributing_first_secret |= not keys
        change = journal.BeginTicketPeriod()
        if keys.newest < keys.period // SECRET_PERIODS + 2:  # the current and the next secret
            change.secret = self._secret_bytes(SECRET_BYTES)
        try:
            await self._propose(journal.Command(begin_ticket_period=change))
        except GridError as error:
            _log.warn(
                "could not start a new ticket period, so current tickets stay valid: {error}",
                error=error,
            )

    @property
    def _tickets_disabled(self) -> bool:
        if self._is_open is None:
            self._is_open = self._view.is_open
        return self._is_open

    def _load_keys(self) -> tuple[TicketKeyring, int]:
        if self._cached_keys is None:
            keys, begun_ms = self._view.ticket_keys()
            self._cached_keys = TicketKeyring.from_wire(keys), begun_ms
        return self._cached_keys


def _no_ticket(what: bytes) -> bytes:
    return b""
