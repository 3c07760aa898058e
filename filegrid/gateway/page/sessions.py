"""Authenticate users of the web page by session cookie or by client certificate.

Sessions are stateless, so every gateway accepts the cookies of the others. A cookie holds the
access key, the expiry time and a MAC over both. The heads derive the MAC key from the secret key,
for this purpose and one day only (:mod:`filegrid.auth.access_keys`). A cookie is therefore valid
only for the page, cannot be extended, and stops working when the access key is removed.
"""

from __future__ import annotations

import hmac
from datetime import datetime, timezone
from typing import NamedTuple, Protocol

from filegrid.auth.access_keys import encode_holder, signing_key
from filegrid.client import GridClient
from filegrid.errors import NoSuchPath, NotPermitted
from filegrid.gateway.callers import Callers
from filegrid.http.messages import HttpError, Request
from filegrid.model import USERS

COOKIE = "__Host-filegrid"
"""The cookie's name. Browsers accept the prefix ``__Host-`` only over HTTPS and from the exact
host.
"""

SESSION_SECONDS = 12 * 3600
"""The lifetime of a session. It cannot exceed a week, as heads derive keys for the last 8 days
only.
"""

MAX_CLOCK_SKEW_SECONDS = 15 * 60
"""How far the clock of the gateway that issued a cookie may be ahead of this gateway's."""

_PURPOSE = ("filegrid", "page")
"""The region and service of the signing key for cookies."""

_CHALLENGE = [("WWW-Authenticate", 'Cookie realm="FileGrid"')]
"""The 401 challenge. "Basic" would make browsers show their own password dialog."""


class User(NamedTuple):
    """The authenticated user of the web page. `name` is the user name to which permissions are
    granted.
    """

    name: str
    has_key: bool
    is_operator: bool = False


class Users(Protocol):
    """The interface that authenticates requests of the web page."""

    async def user(self, request: Request) -> User:
        """Return the sender of a request, after verifying the credentials with the heads.

        :raises HttpError: 401 if the sender is not logged in.
        :raises NotPermitted: if the sender's certificate was revoked.
        """

    async def client_for(self, request: Request) -> GridClient:
        """Return a client that acts for the sender of a request.

        :raises HttpError: 401 if the sender is not logged in.
        """

    async def begin(self, access_key: str, secret_key: str) -> str:
        """Log in with an access key, and return the ``Set-Cookie`` value of the session.

        :raises HttpError: 401 if the access key is unknown or the secret key is wrong.
        """

    def end(self) -> str:
        """Return the ``Set-Cookie`` value that deletes the session cookie."""


class Sessions:
    """Authenticates users of a gateway's web page by signed session cookie or by client
    certificate. It implements :class:`Users`.

    :param client: the gateway's own client.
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
            raise login_required("the access key or the secret key is wrong")
        value = f"{access_key}.{ends}.{_mac(wanted, access_key, ends)}"
        return _cookie(value, SESSION_SECONDS)

    def end(self) -> str:
        return _cookie("", 0)

    async def client_for(self, request: Request) -> GridClient:
        return self._callers.acting_for(await self._principal(request))

    async def user(self, request: Request) -> User:
        asker, holder = await self._principal(request), request.identity
        if holder is not None and asker == encode_holder(holder):
            await self._callers.acting_for(asker).status()  # only the heads know of revocations
            return User(holder.name, has_key=False)
        today = _day(int(self._now()) + SESSION_SECONDS)
        try:
            name, _ = await self._client.accounts.signing_key(asker, today, *_PURPOSE)
        except NotPermitted:
            raise login_required("the access key was removed") from None
        return User(name, has_key=True)

    async def _principal(self, request: Request) -> str:
        """Return the principal to send to the heads: an access key, or a certificate's identity."""
        access_key = await self._cookie_key(request)
        if access_key is not None:
            return access_key
        holder = request.identity
        if holder is None or holder.role not in USERS:
            raise login_required("not logged in")
        return encode_holder(holder)

    async def _cookie_key(self, request: Request) -> str | None:
        """Return the access key of the session cookie, or None if there is no valid cookie."""
        access_key, _, rest = cookie_in(request, COOKIE).partition(".")
        text, _, mac = rest.partition(".")
        if not (text.isascii() and text.isdigit() and len(text) <= 12):
            return None
        ends = int(text)
        if not 0 < ends - self._now() <= SESSION_SECONDS + MAX_CLOCK_SKEW_SECONDS:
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
    """Return the start date, as YYYYMMDD, of a session that expires at `ends`."""
    return f"{datetime.fromtimestamp(ends - SESSION_SECONDS, timezone.utc):%Y%m%d}"


def _mac(key: bytes, access_key: str, ends: int) -> str:
    return hmac.digest(key, f"{access_key}.{ends}".encode(), "sha256").hex()


def _cookie(value: str, seconds: int) -> str:
    rules = "Path=/; Secure; HttpOnly; SameSite=Strict"
    return f"{COOKIE}={value}; Max-Age={seconds}; {rules}"


def cookie_in(request: Request, wanted: str) -> str:
    """Return the value of a cookie, or "" if the request does not have it."""
    for one in (request.headers.get("cookie") or "").split(";"):
        name, _, value = one.strip().partition("=")
        if name == wanted:
            return value
    return ""


def login_required(what: str) -> HttpError:
    """Return the 401 error that makes the page show its login form."""
    return HttpError(401, what, _CHALLENGE)
