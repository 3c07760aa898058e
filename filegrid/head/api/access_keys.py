"""Resolve the user that a gateway acts for, and give gateways the keys to verify S3 signatures."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from datetime import date, datetime, timedelta, timezone

from twisted.logger import Logger

from filegrid.auth.access_keys import decode_holder, decode_link, signing_key
from filegrid.auth.revocations import Revocations
from filegrid.errors import GridError, InvalidRequest, NotPermitted
from filegrid.head.state.access_keys import hour_of
from filegrid.head.state.view import NamespaceView
from filegrid.head.worker import Worker
from filegrid.model import GATEWAYS, Role
from filegrid.net.rpc.calls import Caller, answers
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import access_pb2 as wire
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.runtime import Runtime

GATEWAY_OWN_REQUESTS = frozenset(
    {
        *("open_session", "keep_session", "close_session", "renew"),
        *("get_status", "get_events", "complain", "get_signing_key"),
    }
)
"""The requests that a gateway may make on its own behalf. None of them touches files."""

FIRST_DAY, LAST_DAY = timedelta(days=-8), timedelta(days=1)
"""The range of dates, relative to today, for which signing keys are issued. Presigned URLs last at
most 7 days, and clocks may be wrong. This limits what a compromised gateway can obtain.
"""

MAX_KEYS_PER_ENTRY = 1000
"""The maximum number of used keys recorded in one log entry. Others wait for a later entry."""

_log = Logger()


def resolve_acting_user(
    request: str,
    caller: Caller,
    view: NamespaceView,
    revocations: Revocations,
    log_time_ms: Callable[[], int],
) -> Caller:
    """Return `caller` with the name of the user that it acts for, if it is a gateway.

    :param request: the request's type, as the name of its field in the ``Call`` message.
    :param log_time_ms: returns the time recorded in the replicated log, by which share links
        expire.
    :raises NotPermitted: if a gateway names no user, or a caller that is not a gateway names one.
    """
    access_key = caller.call.acting_for
    if caller.peer.role is not Role.GATEWAY:
        if access_key:
            raise NotPermitted("only a gateway may act on behalf of another user", caller.peer.name)
        return caller
    if not access_key:
        if request in GATEWAY_OWN_REQUESTS:
            return caller
        raise NotPermitted("a gateway may access files only on behalf of a user", caller.peer.name)
    if (holder := decode_holder(access_key, caller.peer.grid_id)) is not None:
        revocations.check(holder)
        return caller._replace(acting_for=holder.name)
    if (token := decode_link(access_key)) is not None:
        return caller._replace(acting_for=view.opened_by(token, log_time_ms()).holder)
    found = view.key(access_key)
    if found is None:
        raise _no_key(access_key)
    return caller._replace(acting_for=found.name)


class AccessKeyUsage(Worker):
    """Issues signing keys to gateways, and records when each access key was last used."""

    def __init__(
        self,
        runtime: Runtime,
        view: NamespaceView,
        *,
        propose: Callable[[journal.Command], Awaitable[journal.Outcome]],
    ) -> None:
        self._runtime = runtime
        self._view = view
        self._propose = propose
        self._used: dict[str, None] = {}  # an ordered set, to keep runs deterministic
        self._tasks = Tasks("recording access key usage")

    @answers(GATEWAYS, wire.GetSigningKey)
    async def _get_signing_key(
        self, caller: Caller, request: wire.GetSigningKey
    ) -> wire.SigningKey:
        self._check_date(request.date)
        found = self._view.key(request.access_key)
        secret_key = self._view.secret_of(request.access_key)
        if found is None:
            raise _no_key(request.access_key)
        if secret_key is None:
            raise NotPermitted(
                "the secret of this access key was lost when the grid was restored",
                found.name,
                advice=f"ask an operator to run 'filegrid key renew {found.name}'",
            )
        # Usage is recorded by the hour, so a busy key costs one log entry per hour.
        if found.used_ms < hour_of(self._wall_ms()) and len(self._used) < MAX_KEYS_PER_ENTRY:
            self._used[request.access_key] = None
        derived = signing_key(secret_key, request.date, request.region, request.service)
        return wire.SigningKey(name=found.name, signing_key=derived)

    def housekeep(self) -> None:
        """Record in the replicated log which access keys were used since the last such record."""
        if self._used and not len(self._tasks):
            self._tasks.begin(self._record_usage())

    async def stop(self) -> None:
        await self._tasks.stop()

    async def _record_usage(self) -> None:
        used, self._used = self._used, {}
        try:
            await self._propose(journal.Command(note_keys=wire.NoteKeys(access_keys=used)))
        except GridError as error:  # harmless: the next use is recorded
            _log.info("could not record access key usage: {error}", error=error)

    def _check_date(self, day: str) -> None:
        today = datetime.fromtimestamp(self._runtime.wall_seconds(), timezone.utc).date()
        try:
            away = date(int(day[:4]), int(day[4:6]), int(day[6:])) - today
        except ValueError:
            raise InvalidRequest(
                "the signing date must have the form YYYYMMDD", repr(day[:20])
            ) from None
        if not FIRST_DAY <= away <= LAST_DAY:
            raise NotPermitted(
                f"the request was signed on {day}, but today is {today:%Y%m%d}",
                advice="check the clocks of the client and the heads",
            )

    def _wall_ms(self) -> int:
        return round(self._runtime.wall_seconds() * 1000)


def _no_key(access_key: str) -> NotPermitted:
    return NotPermitted(
        "the access key does not exist or was removed",
        access_key[:64],
        advice="ask an operator for a new key",
    )
