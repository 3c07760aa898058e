"""Who asks, and the grid as he may use it.

A gateway's own certificate opens no file: it does everything for somebody who has a key or showed
a certificate, and the heads look at what he may do. So each of them has a client of his own here,
over the links of the gateway's one.
"""

from __future__ import annotations

import base64
import hmac
from datetime import datetime, timezone
from typing import NamedTuple

from filegrid.auth.access_keys import as_asker, signing_key
from filegrid.client import GridClient
from filegrid.errors import NoSuchPath, NotPermitted
from filegrid.http.messages import HttpError, Request
from filegrid.model import USERS

PROOF_SECONDS = 5.0
"""What proves a key is asked for anew after so long: a key that was removed is soon refused."""
MAX_PROOFS = 10_000
"""Known at once; then all are asked for anew."""

_SCOPE = ("filegrid", "basic")
"""Region and service of the signing key by which a secret is recognised that is shown itself."""

_CHALLENGE = [("WWW-Authenticate", 'Basic realm="FileGrid", charset="UTF-8"')]


class _Proof(NamedTuple):
    signing_key: bytes
    until: float


class Callers:
    """Of one gateway.

    :param client: the gateway's own.
    """

    def __init__(self, client: GridClient) -> None:
        self._client = client
        self._clients: dict[str, GridClient] = {}  # of keys, 10,000 at most, and certificates
        self._proofs: dict[tuple[str, ...], _Proof] = {}

    async def signing_key(
        self, access_key: str, date: str, region: str, service: str = "s3"
    ) -> bytes:
        """What requests of this day are signed with
        (:func:`filegrid.auth.access_keys.signing_key`).

        :raises NoSuchPath: where there is no such key, or no more.
        """
        scope = (access_key, date, region, service)
        now = self._client.runtime.clock.seconds()
        proof = self._proofs.get(scope)
        if proof is None or proof.until < now:
            try:
                _, found = await self._client.accounts.signing_key(*scope)
            except NotPermitted as error:
                raise NoSuchPath(error.what, error.subject, advice=error.advice) from None
            if len(self._proofs) >= MAX_PROOFS:
                self._proofs.clear()
            proof = self._proofs[scope] = _Proof(found, now + PROOF_SECONDS)
        return proof.signing_key

    def acting_for(self, access_key: str) -> GridClient:
        """The grid with the rights of a key; to be called once the key was proved."""
        if access_key not in self._clients:
            self._clients[access_key] = self._client.acting_for(access_key)
        return self._clients[access_key]

    async def client_for(self, request: Request) -> GridClient:
        """The grid as whoever sent this request may use it: by HTTP basic authentication, or else
        by his certificate.

        :raises HttpError: 401 where he does not say, or does not prove, who he is.
        """
        holder = request.identity
        if "authorization" not in request.headers and holder is not None and holder.role in USERS:
            return self.acting_for(as_asker(holder))
        access_key, secret_key = _shown(request)
        today = datetime.fromtimestamp(self._client.runtime.wall_seconds(), timezone.utc)
        scope = (f"{today:%Y%m%d}", *_SCOPE)
        try:
            wanted = await self.signing_key(access_key, *scope)
        except NoSuchPath as error:
            raise _refused(str(error)) from None
        if not hmac.compare_digest(signing_key(secret_key, *scope), wanted):
            raise _refused("this is not the secret key of that access key")
        return self.acting_for(access_key)

    async def close(self) -> None:
        """End what is under way for all of them; the gateway's own client is its owner's."""
        clients, self._clients = self._clients, {}
        for client in clients.values():
            await client.close()


def _shown(request: Request) -> tuple[str, str]:
    """Access key and secret key."""
    scheme, _, text = (request.headers.get("authorization") or "").partition(" ")
    if scheme.lower() != "basic":
        raise _refused("show an access key and its secret key, as user and password")
    try:
        access_key, colon, secret_key = (
            base64.b64decode(text, validate=True).decode().partition(":")
        )
    except ValueError:
        colon = ""
    if not colon:
        raise _refused("this is no access key with its secret key")
    return access_key, secret_key


def _refused(what: str) -> HttpError:
    return HttpError(401, what, _CHALLENGE)
