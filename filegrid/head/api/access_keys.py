"""For whom gateways act, and what they are told so that they can check what a key has signed."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from datetime import date, datetime, timedelta, timezone

from twisted.logger import Logger

from filegrid.auth.access_keys import holder_of, signing_key, token_of
from filegrid.auth.revocations import Revocations
from filegrid.errors import GridError, InvalidRequest, NotPermitted
from filegrid.head.state.access_keys import hour_of
from filegrid.head.state.view import View
from filegrid.head.worker import Worker
from filegrid.model import GATEWAYS, Role
from filegrid.net.rpc.calls import Caller, answers
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import access_pb2 as wire
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.runtime import Runtime

OWN_REQUESTS = frozenset(
    {
        *("open_session", "keep_session", "close_session", "renew"),
        *("get_status", "get_events", "complain", "get_signing_key"),
    }
)
"""What a gateway asks for itself; nothing of it touches files."""

FIRST_DAY, LAST_DAY = timedelta(days=-8), timedelta(days=1)
"""For which days a signing key is told, from today: links are signed for 7 days at most, and clocks
may be wrong. Who breaks into a gateway gets no more than this."""

MAX_NOTED = 1000
"""Keys in one entry of the log; more wait for the next."""

_log = Logger()


def acting(
    request: str,
    caller: Caller,
    view: View,
    revocations: Revocations,
    log_time_ms: Callable[[], int],
) -> Caller:
    """The same, and for whom it asks.

    :param request: its field in ``Call``.
    :param log_time_ms: now; links end by it.
    :raises NotPermitted: where a gateway has nobody to act for, or anybody else names somebody.
    """
    access_key = caller.call.acting_for
    if caller.peer.role is not Role.GATEWAY:
        if access_key:
            raise NotPermitted("only a gateway acts for others", caller.peer.name)
        return caller
    if not access_key:
        if request in OWN_REQUESTS:
            return caller
        raise NotPermitted("a gateway touches files only for others", caller.peer.name)
    if (holder := holder_of(access_key, caller.peer.grid_id)) is not None:
        revocations.check(holder)
        return caller._replace(acting_for=holder.name)
    if (token := token_of(access_key)) is not None:
        return caller._replace(acting_for=view.opened_by(token, log_time_ms()).holder)
    found = view.key(access_key)
    if found is None:
        raise _no_key(access_key)
    return caller._replace(acting_for=found.name)


class KeyUse(Worker):
    """One leader's: tells gateways what they need, and notes which keys are used.

    :param propose: commits a command.
    """

    def __init__(
        self,
        runtime: Runtime,
        view: View,
        *,
        propose: Callable[[journal.Command], Awaitable[journal.Outcome]],
    ) -> None:
        self._runtime = runtime
        self._view = view
        self._propose = propose
        self._used: dict[str, None] = {}  # in order: every run is alike
        self._tasks = Tasks("noting which keys are used")

    @answers(GATEWAYS, wire.GetSigningKey)
    async def _get_signing_key(
        self, caller: Caller, request: wire.GetSigningKey
    ) -> wire.SigningKey:
        self._need_near(request.date)
        found = self._view.key(request.access_key)
        secret_key = self._view.secret_of(request.access_key)
        if found is None:
            raise _no_key(request.access_key)
        if secret_key is None:
            raise NotPermitted(
                "its secret is not known since the grid was restored",
                found.name,
                advice=f"ask an operator for another: filegrid key renew {found.name}",
            )
        # Noted to the hour: that is one entry of the log, however often it is used.
        if found.used_ms < hour_of(self._wall_ms()) and len(self._used) < MAX_NOTED:
            self._used[request.access_key] = None
        derived = signing_key(secret_key, request.date, request.region, request.service)
        return wire.SigningKey(name=found.name, signing_key=derived)

    def housekeep(self) -> None:
        """Note what was used, where there is something to note."""
        if self._used and not len(self._tasks):
            self._tasks.begin(self._note())

    async def stop(self) -> None:
        await self._tasks.stop()

    async def _note(self) -> None:
        used, self._used = self._used, {}
        try:
            await self._propose(journal.Command(note_keys=wire.NoteKeys(access_keys=used)))
        except GridError as error:  # they are used again, or it does not matter
            _log.info("which keys were used is not noted: {error}", error=error)

    def _need_near(self, day: str) -> None:
        today = datetime.fromtimestamp(self._runtime.wall_seconds(), timezone.utc).date()
        try:
            away = date(int(day[:4]), int(day[4:6]), int(day[6:])) - today
        except ValueError:
            raise InvalidRequest("not a day like 20261231", repr(day[:20])) from None
        if not FIRST_DAY <= away <= LAST_DAY:
            raise NotPermitted(
                f"signed on {day}, and it is {today:%Y%m%d}", advice="compare the clocks"
            )

    def _wall_ms(self) -> int:
        return round(self._runtime.wall_seconds() * 1000)


def _no_key(access_key: str) -> NotPermitted:
    return NotPermitted(
        "there is no such access key, or no more", access_key[:64], advice="ask an operator"
    )
