"""The commands `twistd filegrid-head`, `-chunk`, `-health` and `-gateway`.

Every twistd process loads this file, so it must not import FileGrid.
"""

from __future__ import annotations

from typing import Any

from twisted.application.service import ServiceMaker
from twisted.python.reflect import namedAny


class GridServiceMaker(ServiceMaker):
    """A service whose module, given by name, defines ``Options`` and ``make_service(options)``."""

    @property
    def makeService(self) -> Any:
        return namedAny("filegrid.start").maker(self.module, self.tapname)


head = GridServiceMaker(
    "FileGrid head",
    "filegrid.head.plugin",
    "Run a FileGrid head, which stores metadata and directs the chunk servers.",
    "filegrid-head",
)
chunk = GridServiceMaker(
    "FileGrid chunk server",
    "filegrid.chunk.plugin",
    "Run a FileGrid chunk server, which stores and serves replicas.",
    "filegrid-chunk",
)
health = GridServiceMaker(
    "FileGrid health node",
    "filegrid.health.plugin",
    "Run a FileGrid health node, which monitors the leader.",
    "filegrid-health",
)
gateway = GridServiceMaker(
    "FileGrid gateway",
    "filegrid.gateway.plugin",
    "Run a FileGrid gateway, which serves files over HTTPS and S3.",
    "filegrid-gateway",
)
