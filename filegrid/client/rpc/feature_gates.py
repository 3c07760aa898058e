"""Feature gates: send a new field only when every head supports it."""

from __future__ import annotations

from filegrid.client.rpc.session import Session
from filegrid.errors import InvalidRequest, UnsupportedVersion, VersionConflict
from filegrid.levels import LATEST, RELEASES, Level
from filegrid.protocol.wire.head_pb2 import GetStatus, Status


async def version_condition(session: Session, version: int | None, path: str) -> int:
    """Return the request field that makes a change conditional on the file's version, or 0 for an
    unconditional change.

    :param version: the required :attr:`filegrid.client.stat.Stat.version`, or None.
    :raises UnsupportedVersion: if a head would ignore the condition; the error names that head.
    """
    if version is None:
        return 0
    if version < 1:
        raise InvalidRequest(
            f"{version} is not a valid file version", path, advice="use the value of Stat.version"
        )
    await wait_for_level(session, Level.RIGHTS)
    return version


def version_conflict(path: str) -> VersionConflict:
    """Return the error for a path whose version has changed or that no longer exists."""
    return VersionConflict(
        "changed concurrently, so the version no longer matches",
        path,
        advice="check the current version and try again",
    )


async def heads_support(session: Session, level: Level) -> bool:
    """Return whether all heads support a protocol feature level. If the level cached in the session
    is too low, ask the leader again.
    """
    opened = await session.opened()
    return opened.log_level >= level or await session.renewed_level() >= level


async def wait_for_level(session: Session, level: Level) -> None:
    """Wait until the heads have agreed that all of them run a release that supports the protocol
    feature level `level`.

    :raises UnsupportedVersion: if a head does not support it; the error names that head.
    """
    retry_budget = session.retry_budget()
    while not await heads_support(session, level):
        status = await session.call(GetStatus(), Status, retry_budget)
        for one in status.upgrade.waits_for:
            raise UnsupportedVersion(
                f"this operation must be supported by all heads ({one.reason})",
                one.head,
                advice="upgrade this head or remove it from the grid",
            )
        leader_is_old = status.leader and status.upgrade.latest_level < level
        if leader_is_old or not await retry_budget.pause():
            raise UnsupportedVersion(
                "the leader runs a release that does not support this operation",
                advice=f"upgrade the heads to release {RELEASES[LATEST]} or later",
            )
