"""Revoke certificates and manage access keys."""

from __future__ import annotations

from typing import NamedTuple

from filegrid.auth.access_keys import Key, make_key
from filegrid.client.rpc.session import Session
from filegrid.protocol.wire import access_pb2 as wire
from filegrid.protocol.wire.frame_pb2 import Done


class Revoked(NamedTuple):
    """The result of a revocation.

    :ivar until: certificates of the name whose validity starts at or before this time, in seconds
        since 1970, are revoked.
    :ivar was_seen: whether the grid has a record of a connection under this name.
    """

    until: int
    was_seen: bool


class ListedKey(NamedTuple):
    """An access key as it is listed, without its secret.

    :ivar made: the creation time, in seconds since 1970.
    :ivar used: the hour of its last use, in seconds since 1970, or None.
    :ivar has_secret: false after the grid was restored from a backup, until the key is renewed.
    """

    name: str
    access_key: str
    made: float
    used: float | None
    has_secret: bool


class Accounts:
    """The account operations of a client. All but :meth:`signing_key` require an operator."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def revoke(self, name: str, *, until: int = 0, lose_server: bool = False) -> Revoked:
        """Revoke all existing certificates of a name. Certificates issued later are valid.

        :param name: the name in the certificates.
        :param until: the start of validity of the newest one, in seconds since 1970, if known.
        :param lose_server: revoke a chunk server even if it may hold the only replica of a chunk.
        :returns: a :class:`Revoked`.
        :raises InvalidRequest: if the grid depends on the node; the error says what to do first.
        :raises NotPermitted: if the caller is not an operator.
        """
        request = wire.Revoke(name=name, until=until, lose_server=lose_server)
        answer = await self._session.change(request, wire.Revoked)
        return Revoked(until=answer.revocation.until, was_seen=answer.was_seen)

    async def add_key(self, name: str, *, renew: bool = False) -> Key:
        """Create an access key and return it. Its secret cannot be retrieved again later.

        :param name: the name to which permissions are granted.
        :param renew: replace the name's existing key, which stops working.
        :raises AlreadyExists: if `name` has a key and `renew` is false.
        :raises NoSuchPath: if `name` has no key and `renew` is true.
        """
        key = make_key(name)
        request = wire.AddKey(
            name=name, access_key=key.access_key, secret_key=key.secret_key, renew=renew
        )
        await self._session.change(request, Done)
        return key

    async def remove_key(self, name: str) -> None:
        """Remove the access key of `name`.

        :raises NoSuchPath: if `name` has no key.
        """
        await self._session.change(wire.RemoveKey(name=name), Done)

    async def keys(self) -> list[ListedKey]:
        """Return all access keys, sorted by name."""
        found = await self._session.call(wire.ListAccessKeys(), wire.AccessKeys)
        return [
            ListedKey(
                name=one.name,
                access_key=one.access_key,
                made=one.made_ms / 1000,
                used=one.used_ms / 1000 if one.used_ms else None,
                has_secret=one.has_secret,
            )
            for one in found.keys
        ]

    async def signing_key(
        self, access_key: str, date: str, region: str, service: str = "s3"
    ) -> tuple[str, bytes]:
        """Return an access key's name and its request signing key for one day, for gateways.

        Cache the result for a few seconds at most, because the key may be removed. See
        :func:`filegrid.auth.access_keys.signing_key`.

        :param date: ``YYYYMMDD``, from 8 days ago to tomorrow.
        :raises NotPermitted: if there is no such key.
        """
        request = wire.GetSigningKey(
            access_key=access_key, date=date, region=region, service=service
        )
        answer = await self._session.call(request, wire.SigningKey)
        return answer.name, answer.signing_key
