"""The twistd plugin behind `twistd filegrid-gateway`."""

from __future__ import annotations

from collections.abc import Callable

from twisted.application.service import IService

from filegrid.client import GridClient
from filegrid.gateway.service import Gateway
from filegrid.http.connection import Connection
from filegrid.model import Identity, Role
from filegrid.net.transport.public_listener import PublicCredentials, PublicListener, PublicSide
from filegrid.net.transport.records import Slabs
from filegrid.service.node import NodeArguments, NodeService
from filegrid.service.options import ServiceOptions


class Options(ServiceOptions):
    role = "gateway"


def make_service(options: Options) -> IService:
    """Create the gateway service from its options.

    :raises GridError: if the configuration is invalid. The message is one line and includes the
        fix.
    """
    return NodeService(
        Role.GATEWAY, options.settings(), _open, create=False, config=options["config"]
    )


def _open(opening: NodeArguments) -> Gateway:
    settings = opening.settings
    credentials = PublicCredentials(settings.tls.certificate, settings.tls.authority)

    def listen(connect: Callable[[str, Identity | None], Connection]) -> PublicListener:
        from twisted.internet import reactor

        side = PublicSide(credentials, connect, opening.runtime.clock, Slabs())
        shared = settings.gateway.shared_port == "yes"
        return PublicListener(reactor, settings.node.listen, side, shared=shared)

    node = settings.node
    client = GridClient(opening.runtime, opening.identity, node.heads, rack=node.rack)
    return Gateway(client, listen, credentials.hosts)
