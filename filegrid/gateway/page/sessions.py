"""Who uses the page: a cookie that was given for a key, or a client's certificate.

No gateway keeps a session, and each knows those that others began. The cookie says whose it is and
when it ends, with a MAC over both. The key of the MAC is derived from the secret key, by heads, for
this purpose and day alone (:mod:`filegrid.auth.access_keys`). So the cookie opens nothing but the
page, its end cannot be put off, and it is worth nothing any more once the key is removed.
"""

from __future__ import annotations

import hmac
from datetime import datetime, timezone
from typing import NamedTuple, Protocol

from filegrid.auth.access_keys import as_asker, signing_key
from filegrid.client import GridClient
from filegrid.errors import NoSuchPath, NotPermitted
from filegrid.gateway.callers import Callers
from filegrid.http.messages import HttpError, Request
from filegrid.model import USERS

COOKIE = "__Host-filegrid"
"""Browsers take a name that begins so only over HTTPS, and from this very host."""

SESSION_SECONDS = 12 * 3600
"""Heads derive keys of the last 8 days, so it could be a week at most."""

AHEAD_SECONDS = 15 * 60
"""That the clock of the gateway where a session began may be ahead of another's."""

_PURPOSE = ("filegrid", "page")
"""Region and service of the signing key."""

_CHALLENGE = [("WWW-Authenticate", 'Cookie realm="FileGrid"')]
"""Not "Basic": browsers would ask for a password in a window of their own."""


class User(NamedTuple):
    """Whoever sent a request; rights are granted to his name."""

    name: str
    has_key: bool
    is_operator: bool = False


class Users(Protocol):
    """Knows who sent a request."""

    async def user(self, request: Request) -> User:
        """As the heads know him now.

        :raises HttpError: 401 where nobody is logged in.
        :raises NotPermitted: where his certificate was revoked.
        """

    async def client_for(self, request: Request) -> GridClient:
        """The grid as he may use it.

        :raises HttpError: 401 where nobody is logged in.
        """

    async def begin(self, access_key: str, secret_key: str) -> str:
        """The cookie for who shows a key, as ``Set-Cookie`` has it.

        :raises HttpError: 401 where there is no such key, or it has another secret.
        """

    def end(self) -> str:
        """What takes the cookie away again."""


class Sessions:
    """:class:`Users` of a gateway.

    :param client: the gateway's own.
    """

    def __init__(self, client: GridClient, callers: Callers) -> None:
        self._client = client
        self._callers = callers

    async def begin(self, access_key: str, secret_key: str) -> str:
        ends = int(self._now()) + SESSION_SECONDS
        shown = signing_key(secret_key, _day(ends), *_PURPOSE)
        try:
            wanted = await self._callers.signing_key(access_key, _day(ends), *_PURPOSE)
        except NoSuchPath:
            wanted = b""
        if not hmac.compare_digest(shown, wanted):
            raise refused("there is no such access key, or its secret key is another one")
        value = f"{access_key}.{ends}.{_mac(wanted, access_key, ends)}"
        return _cookie(value, SESSION_SECONDS)

    def end(self) -> str:
        return _cookie("", 0)

    async def client_for(self, request: Request) -> GridClient:
        return self._callers.acting_for(await self._asker(request))

    async def user(self, request: Request) -> User:
        asker, holder = await self._asker(request), request.identity
        if holder is not None and asker == as_asker(holder):
            await self._callers.acting_for(asker).status()  # only the heads know who was revoked
            return User(holder.name, has_key=False)
        today = _day(int(self._now()) + SESSION_SECONDS)
        try:
            name, _ = await self._client.accounts.signing_key(asker, today, *_PURPOSE)
        except NotPermitted:
            raise refused("the key was removed") from None
        return User(name, has_key=True)

    async def _asker(self, request: Request) -> str:
        """What the heads are told of him: an access key, or what stands for a certificate."""
        access_key = await self._holder(request)
        if access_key is not None:
            return access_key
        holder = request.identity
        if holder is None or holder.role not in USERS:
            raise refused("log in")
        return as_asker(holder)

    async def _holder(self, request: Request) -> str | None:
        """The access key that the cookie was given for; None where there is no good one."""
        access_key, _, rest = cookie_in(request, COOKIE).partition(".")
        text, _, mac = rest.partition(".")
        if not (text.isascii() and text.isdigit() and len(text) <= 12):
            return None
        ends = int(text)
        if not 0 < ends - self._now() <= SESSION_SECONDS + AHEAD_SECONDS:
            return None
        try:
            key = await self._callers.signing_key(access_key, _day(ends), *_PURPOSE)
        except NoSuchPath:
            return None
        good = hmac.compare_digest(mac.encode("latin-1"), _mac(key, access_key, ends).encode())
        return access_key if good else None

    def _now(self) -> float:
        return self._client.runtime.wall_seconds()


def _day(ends: int) -> str:
    """On which a session began that ends then."""
    return f"{datetime.fromtimestamp(ends - SESSION_SECONDS, timezone.utc):%Y%m%d}"


def _mac(key: bytes, access_key: str, ends: int) -> str:
    return hmac.digest(key, f"{access_key}.{ends}".encode(), "sha256").hex()


def _cookie(value: str, seconds: int) -> str:
    rules = "Path=/; Secure; HttpOnly; SameSite=Strict"
    return f"{COOKIE}={value}; Max-Age={seconds}; {rules}"


def cookie_in(request: Request, wanted: str) -> str:
    """The value of a cookie; empty where it is not there."""
    for one in (request.headers.get("cookie") or "").split(";"):
        name, _, value = one.strip().partition("=")
        if name == wanted:
            return value
    return ""


def refused(what: str) -> HttpError:
    """He has to log in, or to do so again."""
    return HttpError(401, what, _CHALLENGE)
