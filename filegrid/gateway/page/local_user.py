"""Whoever runs the page on his own machine, with his own certificate.

So an operator has all his rights there, which no gateway lends to anybody.
"""

from __future__ import annotations

import hmac
import secrets

from filegrid.client import GridClient
from filegrid.gateway.page.sessions import User, cookie_in, refused
from filegrid.http.messages import HttpError, Request
from filegrid.model import Identity, Role


class Owner:
    """:class:`filegrid.gateway.page.sessions.Users` of one person, who has the address of the page
    with a secret in it.

    :param address: HOST:PORT where the page is. Another name for this machine, which a site may
        have made up, opens nothing.
    :ivar secret: for who opens the page first; it becomes the cookie.
    """

    def __init__(self, client: GridClient, identity: Identity, address: str) -> None:
        self._client = client
        self._address = address
        self._user = User(identity.name, has_key=False, is_operator=identity.role is Role.OPERATOR)
        # Browsers give a cookie to every port of a machine: each page needs its own.
        self._cookie = f"filegrid-{address.rpartition(':')[2]}"
        self.secret = secrets.token_urlsafe(32)

    async def user(self, request: Request) -> User:
        self._check(request)
        return self._user

    async def client_for(self, request: Request) -> GridClient:
        self._check(request)
        return self._client

    def _check(self, request: Request) -> None:
        if request.headers.get("host") != self._address:
            raise HttpError(403, f"this page is at {self._address}")
        if not self._is_secret(cookie_in(request, self._cookie)):
            raise refused("open the address that 'filegrid page' says")

    async def begin(self, access_key: str, secret_key: str) -> str:
        if not self._is_secret(secret_key):
            raise refused("open the address that 'filegrid page' says")
        return f"{self._cookie}={self.secret}; Path=/; HttpOnly; SameSite=Strict"

    def end(self) -> str:
        return f"{self._cookie}=; Path=/; Max-Age=0"

    def _is_secret(self, text: str) -> bool:
        return hmac.compare_digest(text.encode("utf-8", "replace"), self.secret.encode())
