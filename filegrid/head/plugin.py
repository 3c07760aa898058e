"""The `twistd filegrid-head` plugin."""

from __future__ import annotations

from twisted.application.service import IService

from filegrid.head.service import Head
from filegrid.head.startup import open_head
from filegrid.model import Role
from filegrid.service.node import NodeArguments, NodeService
from filegrid.service.options import ServiceOptions
from filegrid.service.requirements import check_sqlite


class Options(ServiceOptions):
    role = "head"
    optFlags = [["create", None, "Create a new grid if the data folder is empty."]]


def make_service(options: Options) -> IService:
    """Return the service that runs a head with these options.

    :raises GridError: if the head cannot start, with a one-line reason and fix.
    """
    check_sqlite()
    return NodeService(
        Role.HEAD,
        options.settings(),
        _open,
        create=bool(options["create"]),
        config=options["config"],
    )


def _open(opening: NodeArguments) -> Head:
    return open_head(
        opening.runtime,
        opening.settings,
        opening.identity,
        create=opening.create,
        on_fatal=opening.on_fatal,
        certificate_expires_ms=opening.certificate_expires_ms,
    )
