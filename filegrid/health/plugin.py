"""The `twistd filegrid-health` plugin."""

from __future__ import annotations

from twisted.application.service import IService

from filegrid.health.service import HealthNode, open_health_node
from filegrid.model import Role
from filegrid.service.node import NodeArguments, NodeService
from filegrid.service.options import ServiceOptions


class Options(ServiceOptions):
    role = "health"


def make_service(options: Options) -> IService:
    """Return the service that runs a health node with these options.

    :raises GridError: if the node cannot start, with a one-line reason and fix.
    """
    return NodeService(
        Role.HEALTH, options.settings(), _open, create=False, config=options["config"]
    )


def _open(opening: NodeArguments) -> HealthNode:
    return open_health_node(
        opening.runtime,
        opening.settings,
        opening.identity,
        on_fatal=opening.on_fatal,
        certificate_expires_ms=opening.certificate_expires_ms,
    )
