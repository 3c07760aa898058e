"""Authenticate callers, and provide a grid client that acts for each of them.

The gateway's own certificate gives no access to files. Every operation is performed on behalf of a
user with an access key or a certificate, and the heads check that user's permissions. Each user
therefore gets a separate client, which shares the gateway's connections.
"""

from __future__ import annotations

import base64
import hmac
from datetime import datetime, timezone
from typing import NamedTuple

from filegrid.auth.access_keys import encode_holder, signing_key
from filegrid.client import GridClient
from filegrid.errors import NoSuchPath, NotPermitted
from filegrid.http.messages import HttpError, Request
from filegrid.model import USERS

KEY_CACHE_SECONDS = 5.0
"""How long a signing key is cached. It is short so that a removed access key soon stops working."""
MAX_CACHED_KEYS = 10_000
"""The maximum number of cached signing keys. A full cache is cleared."""

_SCOPE = ("filegrid", "basic")
"""The region and service of the signing key that verifies a secret sent by basic authentication."""

_CHALLENGE = [("WWW-Authenticate", 'Basic realm="FileGrid", charset="UTF-8"')]


class _CachedKey(NamedTuple):
    signing_key: bytes
    until: float


class Callers:
    """The authenticated users of one gateway, and their grid clients.

    :param client: the gateway's own client.
    """

    def __init__(self, client: GridClient) -> None:
        self._client = client
        # one per access key (10,000 at most) or certificate
        self._clients: dict[str, GridClient] = {}
        self._keys: dict[tuple[str, ...], _CachedKey] = {}

    async def signing_key(
        self, access_key: str, date: str, region: str, service: str = "s3"
    ) -> bytes:
        """Return the AWS Signature Version 4 signing key that the heads derive from an access key's
        secret for a date, region and service. See :func:`filegrid.auth.access_keys.signing_key`.

        :raises NoSuchPath: if the access key does not exist.
        """
        scope = (access_key, date, region, service)
        now = self._client.runtime.clock.seconds()
        cached = self._keys.get(scope)
        if cached is None or cached.until < now:
            try:
                _, found = await self._client.accounts.signing_key(*scope)
            except NotPermitted as error:
                raise NoSuchPath(error.what, error.subject, advice=error.advice) from None
            if len(self._keys) >= MAX_CACHED_KEYS:
                self._keys.clear()
            cached = self._keys[scope] = _CachedKey(found, now + KEY_CACHE_SECONDS)
        return cached.signing_key

    def acting_for(self, access_key: str) -> GridClient:
        """Return a client with the permissions of an access key. Authenticate the key first."""
        if access_key not in self._clients:
            self._clients[access_key] = self._client.acting_for(access_key)
        return self._clients[access_key]

    async def client_for(self, request: Request) -> GridClient:
        """Return a client that acts for the sender of a request.

        The sender is identified by HTTP basic authentication, or else by the client certificate.

        :raises HttpError: 401 if the credentials are missing or wrong.
        """
        holder = request.identity
        if "authorization" not in request.headers and holder is not None and holder.role in USERS:
            return self.acting_for(encode_holder(holder))
        access_key, secret_key = _basic_credentials(request)
        today = datetime.fromtimestamp(self._client.runtime.wall_seconds(), timezone.utc)
        scope = (f"{today:%Y%m%d}", *_SCOPE)
        try:
            wanted = await self.signing_key(access_key, *scope)
        except NoSuchPath as error:
            raise _unauthorized(str(error)) from None
        if not hmac.compare_digest(signing_key(secret_key, *scope), wanted):
            raise _unauthorized("the secret key does not match the access key")
        return self.acting_for(access_key)

    async def close(self) -> None:
        """Close the clients of all users. The gateway's own client stays open."""
        clients, self._clients = self._clients, {}
        for client in clients.values():
            await client.close()


def _basic_credentials(request: Request) -> tuple[str, str]:
    """Return the access key and the secret key from the Authorization header."""
    scheme, _, text = (request.headers.get("authorization") or "").partition(" ")
    if scheme.lower() != "basic":
        raise _unauthorized(
            "authentication required: send an access key and its secret key as the user name "
            "and password"
        )
    try:
        access_key, colon, secret_key = (
            base64.b64decode(text, validate=True).decode().partition(":")
        )
    except ValueError:
        colon = ""
    if not colon:
        raise _unauthorized(
            "the Authorization header does not contain an access key and a secret key"
        )
    return access_key, secret_key


def _unauthorized(what: str) -> HttpError:
    return HttpError(401, what, _CHALLENGE)
