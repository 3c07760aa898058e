"""What heads of earlier releases would ignore: said only once all of them heed it."""

from __future__ import annotations

from filegrid.client.rpc.session import Session
from filegrid.errors import InvalidRequest, UnsupportedVersion, VersionConflict
from filegrid.levels import LATEST, RELEASES, Level
from filegrid.protocol.wire.head_pb2 import GetStatus, Status


async def version_wanted(session: Session, version: int | None, path: str) -> int:
    """A version that the path must have, as requests say it; 0 where nobody minds.

    :param version: of :attr:`filegrid.client.stat.Stat.version`.
    :raises UnsupportedVersion: where a head would not look at it; it says which.
    """
    if version is None:
        return 0
    if version < 1:
        raise InvalidRequest(f"no file has version {version}", path, advice="take Stat.version")
    await need(session, Level.RIGHTS)
    return version


def gone_on(path: str) -> VersionConflict:
    """What the head says of a path that has another version by now, or none."""
    return VersionConflict("it was changed meanwhile", path, advice="look at it again")


async def knows(session: Session, level: Level) -> bool:
    """Whether all heads know a level of the log, also when they came to know it a moment ago."""
    opened = await session.opened()
    return opened.log_level >= level or await session.renewed_level() >= level


async def need(session: Session, level: Level) -> None:
    """Wait for the heads to agree on a level that all of them know.

    :raises UnsupportedVersion: where one does not; it names that head.
    """
    patience = session.patience()
    while not await knows(session, level):
        status = await session.call(GetStatus(), Status, patience)
        for one in status.upgrade.waits_for:
            raise UnsupportedVersion(
                f"this has to wait until all heads know it: {one.reason}",
                one.head,
                advice="upgrade it, or remove it from the grid",
            )
        leads_on = status.leader and status.upgrade.latest_level < level
        if leads_on or not await patience.pause():
            raise UnsupportedVersion(
                "the leading head does not know this yet",
                advice=f"upgrade the heads to release {RELEASES[LATEST]} or a later one",
            )
