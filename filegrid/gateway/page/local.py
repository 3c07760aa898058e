"""Serve the web page on the user's own machine, without a gateway (`filegrid page`)."""

from __future__ import annotations

from typing import Any

from twisted.internet.defer import maybeDeferred
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IAddress
from twisted.internet.protocol import Factory

from filegrid.client import GridClient
from filegrid.errors import Unavailable
from filegrid.gateway.page.local_user import LocalUser
from filegrid.gateway.page.router import PageRouter
from filegrid.gateway.status_request import StatusPoller
from filegrid.http.connection import Connection
from filegrid.net.pki.authority import Authority

HOST = "127.0.0.1"


class LocalPage(Factory):
    """A server for the web page on the loopback interface.

    :param client: the client whose certificate the page acts with.
    :param authority: the grid's certificate authority, if it is available locally.
    :param gateway: the base URL of the share links that this page creates.
    """

    noisy = False

    def __init__(self, client: GridClient, authority: Authority | None, gateway: str) -> None:
        self._client = client
        self._authority = authority
        self._gateway = gateway
        self._poller = StatusPoller(client)
        self._connections: set[Connection] = set()

    async def start(self, reactor: Any, port: int) -> str:
        """Start listening, and return the page's URL including the login secret.

        :param port: the TCP port, or 0 for any free port.
        :raises Unavailable: if the port cannot be bound.
        """
        try:
            self._port = reactor.listenTCP(port, self, interface=HOST)
        except CannotListenError as error:
            raise Unavailable(
                f"cannot listen on port {port}: {error.socketError}",
                advice="choose another port, or omit it to use any free port",
            ) from None
        address = f"{HOST}:{self._port.getHost().port}"
        owner = LocalUser(self._client, self._client.identity, address)
        self._page = PageRouter(
            self._client,
            owner,
            self._poller,
            authority=self._authority,
            gateway=self._gateway,
        )
        self._page.status_cache.start()
        return f"http://{address}/#enter/{owner.secret}"

    async def stop(self) -> None:
        await self._page.status_cache.stop()
        await self._poller.stop()
        for connection in list(self._connections):
            connection.abort()
        await maybeDeferred(self._port.stopListening)

    def buildProtocol(self, addr: IAddress | None) -> Connection:
        runtime = self._client.runtime
        connection = Connection(
            self._page.answer,
            runtime.clock,
            runtime.wall_seconds,
            HOST,
            gone=self._connections.discard,
        )
        self._connections.add(connection)
        return connection
