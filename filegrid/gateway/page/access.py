"""The web page's API for grants, share links, access keys, invitations and revocations.

The last three are for operators. This module checks no permissions; the heads do.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict

from filegrid.client import invite, revoke
from filegrid.errors import InvalidRequest
from filegrid.gateway.page.json_api import (
    flag_in,
    json_response,
    number_in,
    read_json,
    read_strings,
    text_in,
)
from filegrid.gateway.page.sessions import Users
from filegrid.http.messages import Answer, Handler, Request
from filegrid.model import HOLDERS, Role
from filegrid.net.pki.authority import Authority


class AccessApi:
    """The request handlers of the web page's Access view, which manages permissions and
    credentials.

    :param authority: the grid's certificate authority, if it is available locally.
    :param gateway: the base URL of share links, or empty to use the page's own.
    """

    def __init__(self, users: Users, authority: Authority | None = None, gateway: str = "") -> None:
        self._users = users
        self._authority = authority
        self._gateway = gateway
        self.handlers: Mapping[tuple[str, str], Handler] = {
            ("GET", "access"): self._list,
            ("POST", "grant"): self._grant,
            ("POST", "share"): self._share,
            ("POST", "end-share"): self._end_share,
            ("POST", "key"): self._make_key,
            ("POST", "end-key"): self._end_key,
            ("POST", "invite"): self._invite,
            ("POST", "revoke"): self._revoke,
        }

    async def _list(self, request: Request) -> Answer:
        """List the grants, share links and keys that the user may see.

        Users see their own grants and links, and all of those in folders that they manage. Only
        operators see keys.
        """
        client = await self._users.client_for(request)
        keys = None
        if (await self._users.user(request)).is_operator:
            keys = [one._asdict() for one in await client.accounts.keys()]
        return json_response(
            {
                "grants": [asdict(one) for one in await client.grants()],
                "shares": [asdict(one) for one in await client.shares()],
                "keys": keys,
            }
        )

    async def _grant(self, request: Request) -> Answer:
        """Grant a user access to a path, or remove the grant if the requested permission level is
        empty.
        """
        client = await self._users.client_for(request)
        who, level, path = await read_strings(request, "who", "level", "path")
        if level:
            await client.grant(who, level, path)
        else:
            await client.revoke_grant(who, path)
        return Answer(status=204)

    async def _share(self, request: Request) -> Answer:
        client = await self._users.client_for(request)
        found = await read_json(request, "path", "seconds", "upload")
        made = await client.share(
            text_in(found, "path"),
            expires_seconds=number_in(found, "seconds"),
            upload=flag_in(found, "upload"),
        )
        return json_response({"link": f"{self._gateway}{made.link}", "expires": made.expires})

    async def _end_share(self, request: Request) -> Answer:
        client = await self._users.client_for(request)
        (share_id,) = await read_strings(request, "id")
        await client.remove_share(share_id)
        return Answer(status=204)

    async def _make_key(self, request: Request) -> Answer:
        client = await self._users.client_for(request)
        found = await read_json(request, "name", "renew")
        renew = flag_in(found, "renew")
        made = await client.accounts.add_key(text_in(found, "name"), renew=renew)
        return json_response(made._asdict())

    async def _end_key(self, request: Request) -> Answer:
        client = await self._users.client_for(request)
        (name,) = await read_strings(request, "name")
        await client.accounts.remove_key(name)
        return Answer(status=204)

    async def _invite(self, request: Request) -> Answer:
        client = await self._users.client_for(request)
        found = await read_json(request, "role", "name", "seconds")
        role, name = text_in(found, "role"), text_in(found, "name")
        if role not in {one.value for one in HOLDERS}:
            raise InvalidRequest("unknown role", role)
        seconds = number_in(found, "seconds")
        invitation = await invite(
            client, Role(role), name, lasts_seconds=seconds, authority=self._authority
        )
        return json_response({"invitation": invitation.to_text()})

    async def _revoke(self, request: Request) -> Answer:
        client = await self._users.client_for(request)
        (name,) = await read_strings(request, "name")
        revoked = await revoke(client, name, authority=self._authority)
        return json_response({"was_seen": revoked.was_seen})
