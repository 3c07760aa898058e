"""What the page asks about who may do what: grants, links for people without an account, and for
operators keys, invitations, and the end of certificates.

Nothing is decided here: the heads refuse what somebody may not do.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import asdict

from filegrid.client import invite, revoke
from filegrid.errors import InvalidRequest
from filegrid.gateway.page.json_api import asked, asked_texts, flag_in, number_in, text_in, told
from filegrid.gateway.page.sessions import Users
from filegrid.http.messages import Answer, Handler, Request
from filegrid.model import HOLDERS, Role
from filegrid.net.pki.authority import Authority


class Access:
    """:param authority: the grid's own, where it is at hand.
    :param gateway: where links lead; empty where that is the address of the page.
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
        """All that he may know: his own grants and links, those of others where he manages a
        folder, and all keys where he is an operator."""
        client = await self._users.client_for(request)
        keys = None
        if (await self._users.user(request)).is_operator:
            keys = [one._asdict() for one in await client.accounts.keys()]
        return told(
            {
                "grants": [asdict(one) for one in await client.grants()],
                "shares": [asdict(one) for one in await client.shares()],
                "keys": keys,
            }
        )

    async def _grant(self, request: Request) -> Answer:
        """An empty level takes away what was granted."""
        client = await self._users.client_for(request)
        who, level, path = await asked_texts(request, "who", "level", "path")
        if level:
            await client.grant(who, level, path)
        else:
            await client.revoke_grant(who, path)
        return Answer(status=204)

    async def _share(self, request: Request) -> Answer:
        client = await self._users.client_for(request)
        found = await asked(request, "path", "seconds", "upload")
        made = await client.share(
            text_in(found, "path"),
            expires_seconds=number_in(found, "seconds"),
            upload=flag_in(found, "upload"),
        )
        return told({"link": f"{self._gateway}{made.link}", "expires": made.expires})

    async def _end_share(self, request: Request) -> Answer:
        client = await self._users.client_for(request)
        (share_id,) = await asked_texts(request, "id")
        await client.remove_share(share_id)
        return Answer(status=204)

    async def _make_key(self, request: Request) -> Answer:
        client = await self._users.client_for(request)
        found = await asked(request, "name", "renew")
        renew = flag_in(found, "renew")
        made = await client.accounts.add_key(text_in(found, "name"), renew=renew)
        return told(made._asdict())

    async def _end_key(self, request: Request) -> Answer:
        client = await self._users.client_for(request)
        (name,) = await asked_texts(request, "name")
        await client.accounts.remove_key(name)
        return Answer(status=204)

    async def _invite(self, request: Request) -> Answer:
        client = await self._users.client_for(request)
        found = await asked(request, "role", "name", "seconds")
        role, name = text_in(found, "role"), text_in(found, "name")
        if role not in {one.value for one in HOLDERS}:
            raise InvalidRequest("there is no such role", role)
        seconds = number_in(found, "seconds")
        invitation = await invite(
            client, Role(role), name, lasts_seconds=seconds, authority=self._authority
        )
        return told({"invitation": invitation.to_text()})

    async def _revoke(self, request: Request) -> Answer:
        client = await self._users.client_for(request)
        (name,) = await asked_texts(request, "name")
        revoked = await revoke(client, name, authority=self._authority)
        return told({"was_seen": revoked.was_seen})
