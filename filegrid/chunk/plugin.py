"""The `twistd filegrid-chunk` plugin."""

from __future__ import annotations

import psutil
from twisted.application.service import IService

from filegrid.chunk.service import ChunkServer, open_chunk_server
from filegrid.model import Role
from filegrid.service.node import NodeArguments, NodeService
from filegrid.service.options import ServiceOptions


class Options(ServiceOptions):
    role = "chunk"
    optFlags = [["create", None, "Create the data folder for a new chunk server."]]


def make_service(options: Options) -> IService:
    """Build a chunk server service from command-line options.

    :raises GridError: with a one-line description of the problem and its fix.
    """
    return NodeService(
        Role.CHUNK,
        options.settings(),
        _open,
        create=bool(options["create"]),
        config=options["config"],
    )


def _open(opening: NodeArguments) -> ChunkServer:
    return open_chunk_server(
        opening.runtime,
        opening.settings,
        opening.identity,
        create=opening.create,
        cpu_percent=psutil.cpu_percent,
        certificate_expires_ms=opening.certificate_expires_ms,
    )
