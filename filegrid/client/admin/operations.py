"""Administrative operations: policies, grants, share links, status and membership."""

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
from filegrid.client.core.paths import AnyPath, lookup_path, normalize_path
from filegrid.client.rpc.feature_gates import heads_support, wait_for_level
from filegrid.client.servers.context import ClientContext
from filegrid.client.stat import MILLISECONDS, FolderPolicy
from filegrid.levels import Level
from filegrid.model import Right
from filegrid.protocol.wire import backup_pb2, head_pb2, health_pb2, replication_pb2, values_pb2
from filegrid.protocol.wire.frame_pb2 import Done

LEADERLESS_TRIES = 5
LEADERLESS_SECONDS = 0.1
"""The pause between status requests that report no leader. A head that has just reconnected learns
the leader within a few of them.
"""


class GridSettings(NamedTuple):
    """The defaults that apply where neither the caller nor a folder's policy says otherwise."""

    chunk_bytes: int
    replication: int
    level: int
    """The protocol feature level that all heads were last known to support; see
    :mod:`filegrid.levels`.
    """


class AdminOperations:
    """The administrative operations of :class:`~filegrid.client.GridClient`."""

    context: ClientContext

    # Policies and quotas

    async def set_policy(self, path: AnyPath, *, unset: Sequence[str] = (), **values: int) -> None:
        """Set the policy of a folder and everything below it. Requires an operator certificate.

        For example::

            await client.set_policy("/scratch", replication=1, quota_bytes=10**12)

        :param path: the folder.
        :param values: any of ``replication``, ``spread`` (a ``values_pb2.Spread`` value),
            ``trash_seconds``, ``quota_bytes`` and ``quota_files``. Other fields keep their values.
        :param unset: the names of the fields to remove from the policy.
        """
        request = values_pb2.SetPolicy(path=normalize_path(path), unset=unset)
        for name, value in values.items():
            setattr(request, name, value)
        await self.context.session.change(request, Done)

    async def policies(self) -> list[FolderPolicy]:
        """Return a :class:`FolderPolicy` for each folder that has a policy, sorted by path."""
        found: list[FolderPolicy] = []
        after, more = 0, True
        while more:
            request = head_pb2.ListPolicies(after=after)
            page = await self.context.session.call(request, head_pb2.Policies)
            for one in page.policies:
                after = one.folder
                if one.path:  # a folder without a path is in the trash
                    found.append(FolderPolicy.from_wire(one))
            more = page.more
        return sorted(found, key=lambda one: one.path)

    # Permissions

    async def grant(self, who: str, level: str, path: AnyPath) -> None:
        """Grant a permission on a folder and everything below it.

        The grant replaces the user's previous grant on this folder. The grid's first grant requires
        an operator certificate. For example::

            await client.grant("bob", "read", "/lab")

        :param who: the name of a certificate or an access key, or ``*`` for all users.
        :param level: ``read``, ``add`` (create files and folders, but not change existing ones),
            ``change`` or ``manage`` (grant permissions to others). Each includes the levels before
            it.
        :param path: the folder.
        :raises NotPermitted: if the caller may not manage the folder.
        :raises InvalidRequest: if the level is unknown.
        """
        await set_grant(self.context.session, who, right_of(level), normalize_path(path))

    async def revoke_grant(self, who: str, path: AnyPath) -> None:
        """Remove a user's grant on a folder.

        :param who: the name of a certificate or an access key, or ``*`` for all users.
        :param path: the folder on which the grant was made.
        :raises NoSuchPath: if there is no such grant.
        """
        await set_grant(self.context.session, who, Right.NONE, normalize_path(path))

    async def grants(self, path: AnyPath = "/") -> list[Grant]:
        """Return the grants that apply at or below a path, sorted by path and name.

        :param path: the grid path.
        :returns: a :class:`Grant` for each of the caller's own grants, and for those of other users
            in folders that the caller may manage.
        """
        return await list_grants(self.context.session, lookup_path(path))

    # Share links

    async def share(
        self, path: AnyPath, *, expires_seconds: float = WEEK_SECONDS, upload: bool = False
    ) -> Share:
        """Create a share link to a file or folder, for people without an account.

        The link never allows more than its creator is currently permitted. It serves the latest
        version of a file and follows renames.

        :param path: the file or folder to share.
        :param expires_seconds: the lifetime of the link; one week by default.
        :param upload: let people add files to the folder instead, without seeing its contents.
        :returns: a :class:`Share`. Its :attr:`~Share.link` cannot be retrieved again later.
        :raises NotPermitted: if the caller may not manage the folder.
        """
        session = self.context.session
        return await share(
            session, normalize_path(path), lasts_seconds=expires_seconds, upload=upload
        )

    async def shares(self) -> list[Share]:
        """Return a :class:`Share` for each active link that the caller created or may revoke."""
        return await list_shares(self.context.session)

    async def remove_share(self, share_id: str) -> None:
        """Revoke a share link.

        :param share_id: the :attr:`Share.id` of the link.
        :raises NoSuchPath: if there is no such link that the caller may revoke.
        """
        await remove_share(self.context.session, share_id)

    # Status and maintenance

    async def settings(self) -> GridSettings:
        """Return the grid's default chunk size and replication, and the protocol version that all
        heads support. They are cached with the client's session, so this usually needs no request.
        """
        session = await self.context.session.opened()
        return GridSettings(session.chunk_bytes, session.replication, session.log_level)

    async def supports_level(self, level: Level) -> bool:
        """Return whether the heads have agreed that all of them support `level`, a protocol version
        that enables newer features after a rolling upgrade.
        """
        return await heads_support(self.context.session, level)

    async def require_level(self, level: Level) -> None:
        """Wait until the heads have agreed that all of them support `level`, a protocol version
        that enables newer features after a rolling upgrade.

        :raises UnsupportedVersion: if a head runs an older release; the error names that head.
        """
        await wait_for_level(self.context.session, level)

    async def capacity(self, path: AnyPath = "/") -> Capacity:
        """Return the total and free space for files in a folder, after replication and quotas.

        :param path: the folder whose policy and quotas apply.
        :returns: a :class:`Capacity`.
        """
        path, session = lookup_path(path), self.context.session
        replication = (await session.opened()).replication
        status = await session.call(head_pb2.GetStatus(), head_pb2.Status)
        return capacity_of(path, replication, status.chunk_servers, await self.policies())

    async def head_time(self) -> float:
        """Return the wall clock of the head that answers, in seconds since 1970."""
        status = await self.context.session.call(head_pb2.GetStatus(), head_pb2.Status)
        return status.wall_ms / MILLISECONDS

    async def status(self) -> dict[str, Any]:
        """Return the state of the grid, as `filegrid status --json` prints it."""
        session = self.context.session
        found = await session.call(head_pb2.GetStatus(), head_pb2.Status)
        for _ in range(LEADERLESS_TRIES):
            if found.leader:
                break
            # A head that was briefly disconnected knows no leader yet; another head may.
            session.try_another_head()
            await deferLater(session.runtime.clock, LEADERLESS_SECONDS)
            found = await session.call(head_pb2.GetStatus(), head_pb2.Status)
        return status_document(found)

    async def events(self) -> dict[str, Any]:
        """Return the grid's event log, oldest first, as `filegrid events --json` prints it."""
        found = await self.context.session.call(health_pb2.GetEvents(), health_pb2.Events)
        return {
            "events": [event_document(event) for event in found.events],
            "incomplete": found.incomplete,
        }

    async def hand_over(self, head: str) -> None:
        """Transfer leadership to a head once it has the whole log. Requires an operator
        certificate.

        :param head: the name of the head.
        :raises InvalidRequest: if the head is unreachable or is not a voting member.
        :raises NotPermitted: if the caller is not an operator.
        """
        await self.context.session.call(replication_pb2.HandOver(head=head), Done)

    async def add_head(self, name: str, address: str) -> None:
        """Make a head a voting member once it is reachable and has caught up. Requires an operator
        certificate.

        :param name: the name of the head.
        :param address: the HOST:PORT on which it listens.
        :raises InvalidRequest: if the grid would have too many heads.
        """
        await self.context.session.call(values_pb2.AddHead(name=name, address=address), Done)

    async def remove_head(self, name: str) -> None:
        """Remove a head from the voting members. Requires an operator certificate.

        If the head is the leader, leadership is transferred first.

        :param name: the name of the head.
        :raises InvalidRequest: if there is no such head, or it is the last one.
        """
        await self.context.session.call(values_pb2.RemoveHead(name=name), Done)

    async def backup(self, target: str | os.PathLike[str]) -> BackedUp:
        """Write a consistent snapshot of the grid's metadata to a local file. Requires an operator
        certificate.

        The file appears atomically, after it has been verified. It includes the data of inline
        files that have not been flushed to the chunk servers yet.

        :param target: the local path to write.
        :returns: a :class:`BackedUp` that describes the backup.
        :raises NotPermitted: if the caller is not an operator, or the file cannot be written.
        """
        return await back_up(self.context, Path(target))

    async def discard_unknown(self, *, dry_run: bool = False) -> int:
        """Delete chunks that no file references but that garbage collection holds back.

        These are chunks written before a restore, and abandoned chunks if very many appeared at
        once. Requires an operator certificate.

        :param dry_run: only count the chunks.
        :returns: the number of such chunks.
        """
        request = backup_pb2.DiscardUnknown(dry_run=dry_run)
        return (await self.context.session.call(request, backup_pb2.UnknownChunks)).count

    async def drain(
        self, *targets: str, undo: bool = False, dry_run: bool = False
    ) -> list[dict[str, Any]]:
        """Start moving all data off chunk servers so that they can be removed.

        The drain continues in the background. Requires an operator certificate.

        :param targets: names of servers, or racks written as ``rack:dc1/r2``.
        :param undo: cancel the drain.
        :param dry_run: only report the progress and anything that blocks the drain.
        :returns: the state of each server, as `filegrid drain --json` prints it.
        :raises InvalidRequest: if a target matches no server.
        """
        request = head_pb2.Drain(targets=targets, undo=undo, dry_run=dry_run)
        answer = await self.context.session.call(request, head_pb2.DrainReports)
        return [drain_document(server) for server in answer.servers]

    async def balance(self) -> None:
        """Start rebalancing data so that the chunk servers are evenly full.

        Rebalancing continues in the background, and :meth:`status` shows its progress. Requires an
        operator certificate.
        """
        await self.context.session.call(head_pb2.StartBalance(), Done)

    async def repair_now(self) -> None:
        """Start re-replication now, skipping the repair delay.

        The delay applies to chunk servers that were shut down cleanly or failed together with
        others. Requires an operator certificate.
        """
        await self.context.session.call(head_pb2.RepairNow(), Done)

    async def what_if(self, *down: str) -> dict[str, Any]:
        """Forecast the effect of losing chunk servers, without changing anything.

        :param down: names of servers, or racks written as ``rack:dc1/r2``.
        :returns: the files that would be unreadable, unwritable or left with one replica, and the
            estimated repair time, as `filegrid whatif --json` prints them.
        :raises InvalidRequest: if a name matches no server.
        """
        return await forecast(self.context.session, down)
