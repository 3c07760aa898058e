"""What a client says and asks of the grid itself: policies, rights, its state, its nodes."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

from twisted.internet.task import deferLater

from filegrid.client.admin.backup import BackedUp, back_up
from filegrid.client.admin.capacity import Capacity, capacity_of
from filegrid.client.admin.forecast import forecast
from filegrid.client.admin.grants import Grant, list_grants, right_of, set_grant
from filegrid.client.admin.shares import WEEK_SECONDS, Share, list_shares, remove_share, share
from filegrid.client.admin.status import drain_document, event_document, status_document
from filegrid.client.core.paths import AnyPath, findable, normal
from filegrid.client.rpc.feature_gates import knows, need
from filegrid.client.servers.context import Context
from filegrid.client.stat import MILLISECONDS, FolderPolicy
from filegrid.levels import Level
from filegrid.model import Right
from filegrid.protocol.wire import backup_pb2, head_pb2, health_pb2, replication_pb2, values_pb2
from filegrid.protocol.wire.frame_pb2 import Done

LEADERLESS_TRIES = 5
LEADERLESS_SECONDS = 0.1
"""Between two. Within a few of them a head that was away hears who leads."""


class GridSettings(NamedTuple):
    """The defaults that apply where neither the caller nor a folder's policy says otherwise."""

    chunk_bytes: int
    replication: int
    level: int
    """The feature level that all heads were last known to support; see :mod:`filegrid.levels`."""


class Supervision:
    """The part of :class:`.grid.GridClient` that looks after the grid."""

    context: Context

    # Policies and quotas

    async def set_policy(self, path: AnyPath, *, unset: Sequence[str] = (), **values: int) -> None:
        """Say what holds for a folder and all below it; for operators.

        :param values: of ``replication``, ``spread`` (of values_pb2.Spread), ``trash_seconds``,
            ``quota_bytes`` and ``quota_files``; those not named stay as they are.
        :param unset: the names of those that the folder is to say no more.
        """
        request = values_pb2.SetPolicy(path=normal(path), unset=unset)
        for name, value in values.items():
            setattr(request, name, value)
        await self.context.session.change(request, Done)

    async def policies(self) -> list[FolderPolicy]:
        """The folders that say something, with what they hold."""
        found: list[FolderPolicy] = []
        after, more = 0, True
        while more:
            request = head_pb2.ListPolicies(after=after)
            page = await self.context.session.call(request, head_pb2.Policies)
            for one in page.policies:
                after = one.folder
                if one.path:  # else it is in the trash
                    found.append(FolderPolicy.from_wire(one))
            more = page.more
        return sorted(found, key=lambda one: one.path)

    # Who may do what

    async def grant(self, who: str, level: str, path: AnyPath) -> None:
        """Let somebody do something in a folder and all below it, in place of what he was granted
        at this folder before. Where nothing is granted yet, for operators.

        :param who: the name in a certificate, or a key's; ``*`` is everybody.
        :param level: ``read``, ``add`` (new files and folders, but no change of what is there),
            ``change`` or ``manage`` (grant rights to others); each includes those before it.
        :raises NotPermitted: where the caller may not manage the folder.
        """
        await set_grant(self.context.session, who, right_of(level), normal(path))

    async def revoke_grant(self, who: str, path: AnyPath) -> None:
        """Take away what was granted to somebody at this folder.

        :raises NoSuchPath: where that is nothing.
        """
        await set_grant(self.context.session, who, Right.NONE, normal(path))

    async def grants(self, path: AnyPath = "/") -> list[Grant]:
        """The grants that hold at a path or below it: the caller's own, and where he may manage a
        folder those of others."""
        return await list_grants(self.context.session, findable(path))

    # Links for people without an account

    async def share(
        self, path: AnyPath, *, expires_seconds: float = WEEK_SECONDS, upload: bool = False
    ) -> Share:
        """Make a link by which anybody can read a file, or a folder with all below it.

        It opens no more than the caller may do there, now and later. It leads to the latest version
        of a file, and follows what is renamed.

        :param upload: to a folder: let people add files instead, and see nothing of it.
        :returns: with :attr:`.Share.link`, which is told this once.
        :raises NotPermitted: where the caller may not manage the folder.
        """
        session = self.context.session
        return await share(session, normal(path), lasts_seconds=expires_seconds, upload=upload)

    async def shares(self) -> list[Share]:
        """The links that the caller made, or can end, and that have not ended."""
        return await list_shares(self.context.session)

    async def remove_share(self, share_id: str) -> None:
        """Let a link open nothing any more, by its :attr:`.Share.id`.

        :raises NoSuchPath: where there is none that the caller may end.
        """
        await remove_share(self.context.session, share_id)

    # The grid

    async def settings(self) -> GridSettings:
        """Return the grid-wide defaults. They come with the session, so this is usually free."""
        session = await self.context.session.opened()
        return GridSettings(session.chunk_bytes, session.replication, session.log_level)

    async def supports_level(self, level: Level) -> bool:
        """Return whether the heads have agreed that all of them support a feature level."""
        return await knows(self.context.session, level)

    async def require_level(self, level: Level) -> None:
        """Wait until the heads have agreed that all of them support a feature level.

        :raises UnsupportedVersion: if a head runs an older release; the error names that head.
        """
        await need(self.context.session, level)

    async def capacity(self, path: AnyPath = "/") -> Capacity:
        """Return the total and free space for files in a folder, after replication and quotas."""
        path, session = findable(path), self.context.session
        replication = (await session.opened()).replication
        status = await session.call(head_pb2.GetStatus(), head_pb2.Status)
        return capacity_of(path, replication, status.chunk_servers, await self.policies())

    async def head_time(self) -> float:
        """Return the wall clock of the head that answers, in seconds since 1970."""
        status = await self.context.session.call(head_pb2.GetStatus(), head_pb2.Status)
        return status.wall_ms / MILLISECONDS

    async def status(self) -> dict[str, Any]:
        """The state of the grid, as `filegrid status --json` prints it."""
        session = self.context.session
        found = await session.call(head_pb2.GetStatus(), head_pb2.Status)
        for _ in range(LEADERLESS_TRIES):
            if found.leader:
                break
            # A head that was away for a moment says so. It soon hears who leads, or others know.
            session.ask_another()
            await deferLater(session.runtime.clock, LEADERLESS_SECONDS)
            found = await session.call(head_pb2.GetStatus(), head_pb2.Status)
        return status_document(found)

    async def events(self) -> dict[str, Any]:
        """What came to pass, the oldest first, as `filegrid events --json` prints it."""
        found = await self.context.session.call(health_pb2.GetEvents(), health_pb2.Events)
        return {
            "events": [event_document(event) for event in found.events],
            "incomplete": found.incomplete,
        }

    async def hand_over(self, head: str) -> None:
        """Let the head of this name lead, once it has all of the log; for operators.

        :raises InvalidRequest: where it cannot be reached, or has no vote.
        :raises NotPermitted: where the certificate is not an operator's.
        """
        await self.context.session.call(replication_pb2.HandOver(head=head), Done)

    async def add_head(self, name: str, address: str) -> None:
        """Let another head have a vote, once it can be reached and has caught up; for operators.

        :param address: HOST:PORT, where it listens.
        :raises InvalidRequest: where there are too many heads.
        """
        await self.context.session.call(values_pb2.AddHead(name=name, address=address), Done)

    async def remove_head(self, name: str) -> None:
        """Let a head have no vote any more; where it leads, another one does first. For operators.

        :raises InvalidRequest: where there is none of this name, or it is the last.
        """
        await self.context.session.call(values_pb2.RemoveHead(name=name), Done)

    async def backup(self, target: str | os.PathLike[str]) -> BackedUp:
        """Copy the grid's metadata, as it is at one moment, into a local file; for operators.

        The file appears whole and checked, or not at all. It includes the data of inline files that
        have not been flushed to the chunk servers yet.

        :raises NotPermitted: where the certificate is not an operator's, or the file cannot be
            written.
        """
        return await back_up(self.context, Path(target))

    async def discard_unknown(self, *, dry_run: bool = False) -> int:
        """Let go of what is kept although no file names it: what was written before a restore, and
        what was given up where that was very much at once. For operators.

        :returns: how many chunks that are.
        """
        request = backup_pb2.DiscardUnknown(dry_run=dry_run)
        return (await self.context.session.call(request, backup_pb2.UnknownChunks)).count

    async def drain(
        self, *targets: str, undo: bool = False, dry_run: bool = False
    ) -> list[dict[str, Any]]:
        """Chunk servers are to leave, which begins at once and goes on by itself; for operators.

        :param targets: names of servers, and racks, written ``rack:dc1/r2``.
        :param undo: they stay after all.
        :param dry_run: only tell how it is, and what is in the way.
        :returns: how it stands with each, as `filegrid drain --json` prints it.
        :raises InvalidRequest: where a target means nobody.
        """
        request = head_pb2.Drain(targets=targets, undo=undo, dry_run=dry_run)
        answer = await self.context.session.call(request, head_pb2.DrainReports)
        return [drain_document(server) for server in answer.servers]

    async def balance(self) -> None:
        """Make the chunk servers evenly full now; it goes on by itself, and
        :meth:`status` shows how far it is. For operators."""
        await self.context.session.call(head_pb2.StartBalance(), Done)

    async def repair_now(self) -> None:
        """Wait for no chunk server that vanished with others, or was stopped in good order; for
        operators."""
        await self.context.session.call(head_pb2.RepairNow(), Done)

    async def what_if(self, *down: str) -> dict[str, Any]:
        """What would be unreadable, on one replica or unwritable if these chunk servers, or racks
        (``rack:dc1/r2``), were down, and how long repair would take; as `filegrid whatif --json`
        prints it.

        :raises InvalidRequest: where one of them means nobody.
        """
        return await forecast(self.context.session, down)
