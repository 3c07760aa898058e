"""Authenticate the user who runs `filegrid page` with their own certificate.

The page uses that certificate directly, so an operator keeps operator permissions, which a page
served by a gateway never has.
"""

from __future__ import annotations

import hmac
import secrets

from filegrid.client import GridClient
from filegrid.gateway.page.sessions import User, cookie_in, login_required
from filegrid.http.messages import HttpError, Request
from filegrid.model import Identity, Role


class LocalUser:
    """Authenticates the single user of `filegrid page`, who logs in with a secret URL. It
    implements :class:`filegrid.gateway.page.sessions.Users`.

    :param address: the page's HOST:PORT. Other Host headers are rejected, to prevent DNS rebinding.
    :ivar secret: the login secret in the URL, which then becomes the session cookie.
    """

    def __init__(self, client: GridClient, identity: Identity, address: str) -> None:
        self._client = client
        self._address = address
        self._user = User(identity.name, has_key=False, is_operator=identity.role is Role.OPERATOR)
        # Browsers share cookies between the ports of a host, so the name includes the port.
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
            raise HttpError(403, f"this page is only served at {self._address}")
        if not self._is_secret(cookie_in(request, self._cookie)):
            raise login_required("not logged in; open the URL that 'filegrid page' printed")

    async def begin(self, access_key: str, secret_key: str) -> str:
        if not self._is_secret(secret_key):
            raise login_required("wrong login secret; open the URL that 'filegrid page' printed")
        return f"{self._cookie}={self.secret}; Path=/; HttpOnly; SameSite=Strict"

    def end(self) -> str:
        return f"{self._cookie}=; Path=/; Max-Age=0"

    def _is_secret(self, text: str) -> bool:
        return hmac.compare_digest(text.encode("utf-8", "replace"), self.secret.encode())
