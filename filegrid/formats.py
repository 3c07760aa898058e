"""Every format in which something lies on a disk, its versions, and who reads them.

Version 1 of each, and version 5 of the state, is what the first release writes. A later version is
refused by name (R24); what an older release wrote is read, and brought up to date where it is
changed. A version is written only where the release that is to read it is surely there: what heads
keep waits for the log's level (:mod:`filegrid.levels`).
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from filegrid.levels import RELEASES, Level


@dataclass(frozen=True, slots=True, kw_only=True)
class Format:
    """:ivar what: it is, for people.
    :ivar drawn_in: the module with its layout.
    :ivar releases: the oldest release that reads each version; those that this one reads.
    """

    what: str
    drawn_in: str
    releases: Mapping[int, str]

    @property
    def newest(self) -> int:
        return max(self.releases)


_FIRST = RELEASES[Level.FIRST]

STATE_OF_FIRST_LEVEL = 5
"""The version of a state whose log has the first level; each later level adds one."""

STATE = Format(
    what="a head's state; each later level of the log adds a version",
    drawn_in="filegrid.head.state.schema",
    releases={3: _FIRST, 4: _FIRST}
    | {STATE_OF_FIRST_LEVEL + level - Level.FIRST: RELEASES[level] for level in Level},
)
LOG = Format(
    what="a segment of a head's log; version 2 from where the log's level is raised on",
    drawn_in="filegrid.head.log.segment",
    releases={1: _FIRST, 2: RELEASES[Level.RAISED]},
)
CHUNK = Format(
    what="a chunk with a file of its own", drawn_in="filegrid.chunk.format", releases={1: _FIRST}
)
SEGMENT = Format(
    what="a segment of small chunks", drawn_in="filegrid.chunk.record", releases={1: _FIRST}
)
FENCE = Format(what="a chunk server's fence", drawn_in="filegrid.chunk.fence", releases={1: _FIRST})
TICKETS = Format(
    what="what a chunk server checks tickets with",
    drawn_in="filegrid.chunk.ticket_check",
    releases={1: RELEASES[Level.RIGHTS]},
)
VERIFIED = Format(
    what="when a chunk server read back what it holds",
    drawn_in="filegrid.chunk.scrub_times",
    releases={1: _FIRST},
)
VOTE = Format(
    what="the stored vote of a head or health node",
    drawn_in="filegrid.storage.ballot_file",
    releases={1: _FIRST},
)
BACKUP = Format(
    what="a backup of the metadata, around a head's state",
    drawn_in="filegrid.storage.backup_file",
    releases={1: _FIRST},
)
NODE = Format(
    what="the file `node` in a node's data folder",
    drawn_in="filegrid.storage.data_folder",
    releases={1: _FIRST},
)
HOME = Format(
    what="`home.json` of a grid on one machine",
    drawn_in="filegrid.deploy.local_home",
    releases={1: _FIRST},
)

REVOKED = Format(
    what="the list of revoked certificates at a chunk server or health node",
    drawn_in="filegrid.net.revocation_list",
    releases={1: RELEASES[Level.RIGHTS]},
)

FORMATS = (STATE, LOG, CHUNK, SEGMENT, FENCE, TICKETS, VERIFIED, VOTE, BACKUP, NODE, HOME, REVOKED)
