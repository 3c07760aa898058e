"""Who may speak to the grid: certificates that were revoked, and keys."""

from __future__ import annotations

from typing import NamedTuple

from filegrid.auth.access_keys import Key, make_key
from filegrid.client.rpc.session import Session
from filegrid.protocol.wire import access_pb2 as wire
from filegrid.protocol.wire.frame_pb2 import Done


class Revoked(NamedTuple):
    """What became of a revocation.

    :ivar until: certificates of the name that are valid from this second since 1970 on, or from
        earlier, open nothing any more.
    :ivar was_seen: whether somebody of this name has been at the grid, as far as it remembers.
    """

    until: int
    was_seen: bool


class ListedKey(NamedTuple):
    """A key, as everybody but its holder sees it.

    :ivar made: seconds since 1970; :ivar used: the hour of its last use, likewise, or None.
    :ivar has_secret: false after the grid was restored from a backup, until it is renewed.
    """

    name: str
    access_key: str
    made: float
    used: float | None
    has_secret: bool


class Accounts:
    """Of one client, which needs an operator's certificate for all but :meth:`signing_key`."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def revoke(self, name: str, *, until: int = 0, lose_server: bool = False) -> Revoked:
        """Let no certificate of this name open anything any more; one that is issued later does.

        :param until: where it is known, from when the newest of them is valid.
        :param lose_server: also of a chunk server that may hold what no other has.
        :raises InvalidRequest: where the grid could not go on without it; it says what to do first.
        :raises NotPermitted: where our own certificate is not an operator's.
        """
        request = wire.Revoke(name=name, until=until, lose_server=lose_server)
        answer = await self._session.change(request, wire.Revoked)
        return Revoked(until=answer.revocation.until, was_seen=answer.was_seen)

    async def add_key(self, name: str, *, renew: bool = False) -> Key:
        """Make a key. Its secret is told this once.

        :param renew: in place of the one that `name` has, which opens nothing any more.
        :raises AlreadyExists: where `name` has one, and it is not to be renewed.
        :raises NoSuchPath: where it is to be renewed, and there is none.
        """
        key = make_key(name)
        request = wire.AddKey(
            name=name, access_key=key.access_key, secret_key=key.secret_key, renew=renew
        )
        await self._session.change(request, Done)
        return key

    async def remove_key(self, name: str) -> None:
        """:raises NoSuchPath: where `name` has no key."""
        await self._session.change(wire.RemoveKey(name=name), Done)

    async def keys(self) -> list[ListedKey]:
        """All keys, in the order of their names."""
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
        """For gateways: the key's name, and what its requests of a day are signed with
        (:func:`filegrid.auth.access_keys.signing_key`).

        A removed key has none. So keep it for a few seconds at most.

        :param date: ``YYYYMMDD``, from 8 days ago to tomorrow.
        :raises NotPermitted: where there is no such key, or not any more.
        """
        request = wire.GetSigningKey(
            access_key=access_key, date=date, region=region, service=service
        )
        answer = await self._session.call(request, wire.SigningKey)
        return answer.name, answer.signing_key
