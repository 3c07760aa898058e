"""The page on the machine of whoever looks at it, without a gateway."""

from __future__ import annotations

from typing import Any

from twisted.internet.defer import maybeDeferred
from twisted.internet.error import CannotListenError
from twisted.internet.interfaces import IAddress
from twisted.internet.protocol import Factory

from filegrid.client import GridClient
from filegrid.errors import Unavailable
from filegrid.gateway.page.local_user import Owner
from filegrid.gateway.page.router import Page
from filegrid.gateway.status_request import Glance
from filegrid.http.connection import Connection
from filegrid.net.pki.authority import Authority

HOST = "127.0.0.1"


class LocalPage(Factory):
    """:param client: what the page does is done with its certificate.
    :param authority: the grid's own, where it is at hand.
    :param gateway: where links lead that are made here.
    """

    noisy = False

    def __init__(self, client: GridClient, authority: Authority | None, gateway: str) -> None:
        self._client = client
        self._authority = authority
        self._gateway = gateway
        self._glance = Glance(client)
        self._connections: set[Connection] = set()

    async def start(self, reactor: Any, port: int) -> str:
        """Where it is, with what lets its owner in.

        :param port: 0 for any that is free.
        :raises Unavailable: where the port is taken.
        """
        try:
            self._port = reactor.listenTCP(port, self, interface=HOST)
        except CannotListenError as error:
            raise Unavailable(
                f"port {port} cannot be taken: {error.socketError}", advice="name another, or none"
            ) from None
        address = f"{HOST}:{self._port.getHost().port}"
        owner = Owner(self._client, self._client.identity, address)
        self._page = Page(
            self._client,
            owner,
            self._glance,
            authority=self._authority,
            gateway=self._gateway,
        )
        self._page.lookout.start()
        return f"http://{address}/#enter/{owner.secret}"

    async def stop(self) -> None:
        await self._page.lookout.stop()
        await self._glance.stop()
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
