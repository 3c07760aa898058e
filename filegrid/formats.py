"""The registry of on-disk formats: their versions, and which release reads each version.

The first release writes version 1 of each format, and version 5 of the heads' metadata database. A
version newer than this release supports is rejected with an error that names it (R24). Older
versions are read, and upgraded when they are modified. A new version is written only when every
release that may have to read it supports it: the heads write a new version only after the feature
level of their log has been raised (:mod:`filegrid.levels`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from filegrid.levels import RELEASES, Level


@dataclass(frozen=True, slots=True, kw_only=True)
class Format:
    """An on-disk format.

    :ivar what: a human-readable description.
    :ivar defined_in: the module that documents the layout.
    :ivar releases: for each version that this release reads, the oldest release that can read it.
    """

    what: str
    defined_in: str
    releases: Mapping[int, str]

    @property
    def newest(self) -> int:
        return max(self.releases)


_FIRST = RELEASES[Level.FIRST]

STATE_OF_FIRST_LEVEL = 5
"""The schema version of the heads' metadata database at the log's first feature level. Each later
feature level adds one.
"""

STATE = Format(
    what="head state database; each log level adds a version",
    defined_in="filegrid.head.state.schema",
    releases={3: _FIRST, 4: _FIRST}
    | {STATE_OF_FIRST_LEVEL + level - Level.FIRST: RELEASES[level] for level in Level},
)
LOG = Format(
    what="head log segment; version 2 once the log level has been raised",
    defined_in="filegrid.head.log.segment",
    releases={1: _FIRST, 2: RELEASES[Level.RAISED]},
)
CHUNK = Format(
    what="chunk stored in its own file", defined_in="filegrid.chunk.format", releases={1: _FIRST}
)
SEGMENT = Format(
    what="segment file that packs small chunks",
    defined_in="filegrid.chunk.record",
    releases={1: _FIRST},
)
FENCE = Format(
    what="fence file of a chunk server", defined_in="filegrid.chunk.fence", releases={1: _FIRST}
)
TICKETS = Format(
    what="ticket verification keys of a chunk server",
    defined_in="filegrid.chunk.ticket_check",
    releases={1: RELEASES[Level.RIGHTS]},
)
VERIFIED = Format(
    what="scrub times of a chunk server",
    defined_in="filegrid.chunk.scrub_times",
    releases={1: _FIRST},
)
VOTE = Format(
    what="persisted vote of a head or health node",
    defined_in="filegrid.storage.ballot_file",
    releases={1: _FIRST},
)
BACKUP = Format(
    what="metadata backup, which wraps a head state database",
    defined_in="filegrid.storage.backup_file",
    releases={1: _FIRST},
)
NODE = Format(
    what="the `node` file in a node's data folder",
    defined_in="filegrid.storage.data_folder",
    releases={1: _FIRST},
)
HOME = Format(
    what="`home.json` of a single-machine grid",
    defined_in="filegrid.deploy.local_home",
    releases={1: _FIRST},
)

REVOKED = Format(
    what="certificate revocation list of a chunk server or health node",
    defined_in="filegrid.net.revocation_list",
    releases={1: RELEASES[Level.RIGHTS]},
)

FORMATS = (STATE, LOG, CHUNK, SEGMENT, FENCE, TICKETS, VERIFIED, VOTE, BACKUP, NODE, HOME, REVOKED)
