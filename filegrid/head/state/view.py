"""Read-only queries on the metadata database.

Each method reads the last committed data. A method that runs several statements uses one
transaction, unless a concurrent commit between them is harmless.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import Enum
from functools import cache, partial
from typing import TypeVar

from filegrid.election.quorum import Member
from filegrid.errors import GridError, InvalidPath, NoSuchPath, NotAFolder
from filegrid.head.state import (
    access_keys,
    audit_log,
    events,
    grants,
    invitations,
    policies,
    revocations,
    shares,
    stored_backups,
    symlinks,
    tickets,
    trash,
)
from filegrid.head.state.chunks import ChunkView
from filegrid.head.state.membership import RegisteredHead
from filegrid.head.state.nodes import (
    WANTED,
    NodeRow,
    children,
    find_at_once,
    find_folder,
    listing_limit,
    need,
    totals,
)
from filegrid.head.state.rows import read_rows
from filegrid.head.state.schema import ROOT, Registers, open_schema, read_registers
from filegrid.head.state.sessions import (
    SESSION_LEASE_MS,
    Session,
    get_session,
    is_answered,
    was_opened,
)
from filegrid.model import MAX_FOUND_PATH_BYTES, SessionId, join_path, session_of, split_path
from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.protocol.wire.access_pb2 import AccessKey, Revocation
from filegrid.protocol.wire.health_pb2 import Event
from filegrid.protocol.wire.history_pb2 import Change
from filegrid.protocol.wire.joining_pb2 import Delegate

_DUE_SESSIONS = "SELECT id FROM sessions WHERE renewed_ms < ? ORDER BY id LIMIT ?"
_VOTERS = "SELECT name, incarnation FROM voters ORDER BY name"
_HEADS = "SELECT name, address, wanted FROM heads ORDER BY name"
_SERVERS = "SELECT name, incarnation, rack, address, standing FROM servers ORDER BY name"


ATTRIBUTE_BYTES = 512 * 1024
"""The size limit of the attributes in one listing. A single node can have 12 KiB."""


Unique = TypeVar("Unique", bound=bytes)
"""A chunk or content id, which includes the id of the session that created it."""


class Standing(Enum):
    """Whether a chunk server is serving, draining or drained. The values match journal.Standing."""

    SERVING = journal.STANDING_SERVING
    DRAINING = journal.STANDING_DRAINING
    DRAINED = journal.STANDING_DRAINED


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisteredServer:
    """A chunk server as recorded in the replicated state."""

    name: str
    incarnation: bytes
    rack: str
    address: str
    standing: Standing = Standing.SERVING


@dataclass(frozen=True, slots=True, kw_only=True)
class NamespaceTotals:
    """The grid's numbers of files, bytes and chunks, which are maintained incrementally."""

    files: int
    bytes: int
    chunks: int
    """The number of distinct chunks. Unlike `files` and `bytes`, it includes the trash."""


class NamespaceView(ChunkView):
    """A read-only view of the namespace on one connection, for one thread at a time."""

    def __init__(self, database: sqlite3.Connection) -> None:
        """Raise UnsupportedVersion if the tables are missing or this release cannot read them."""
        open_schema(database, writable=False)
        super().__init__(database)

    @property
    def is_open(self) -> bool:
        """Whether the grid has no grants, so that every client has full access."""
        return grants.is_open(self.reads)

    def grants(self) -> int:
        """Return the number of grants."""
        return grants.count(self.reads)

    # Paths

    def stat(self, path: str) -> wire.Node:
        """Return the node at a path, or raise InvalidPath, NoSuchPath or NotAFolder."""
        names = split_path(path, MAX_FOUND_PATH_BYTES)
        found = find_at_once(self.reads, names)
        if found is None:
            with self.moment():
                found = need(self.reads, names)
        return found.to_wire(join_path(names))

    def opened(self, path: str) -> wire.Node:
        """Return the node at a path, following all symbolic links.

        :raises GridError: if the links form a loop or point outside the grid.
        """
        names = split_path(path, MAX_FOUND_PATH_BYTES)
        found = find_at_once(self.reads, names)
        if found is None or symlinks.target(found):
            with self.moment():
                names, found = symlinks.follow(partial(need, self.reads), names)
        return found.to_wire(join_path(names))

    def stat_many(self, paths: Sequence[str]) -> list[wire.Node | GridError]:
        """Return a node or an error for each path, all from one snapshot of the database.

        Each folder is resolved once, and the nodes are read in batches.
        """
        wanted: dict[tuple[int, bytes], None] = {}
        places: list[tuple[int, bytes] | GridError] = []
        folders: dict[str, int | GridError] = {}
        with self.moment():
            for path in paths:
                place = self._place(path, folders)
                places.append(place)
                if isinstance(place, tuple):
                    wanted[place] = None
            rows = read_rows(self.reads, WANTED, list(wanted))
            found = {(row[0], row[1]): NodeRow._make(row) for row in rows}
        answers: list[wire.Node | GridError] = []
        for path, place in zip(paths, places, strict=True):
            if isinstance(place, GridError):
                answers.append(place)
            elif place in found:
                answers.append(found[place].to_wire(path.rstrip("/") or "/"))
            else:
                answers.append(NoSuchPath("no such file or folder", path))
        return answers

    def _place(
        self, path: str, folders: dict[str, int | GridError]
    ) -> tuple[int, bytes] | GridError:
        """Return a path's parent id and name, or the error from resolving it.

        :param folders: a cache of the folders resolved so far.
        """
        try:
            names = split_path(path, MAX_FOUND_PATH_BYTES)
        except InvalidPath as error:
            return error
        if not names:
            return (0, b"")
        if path.endswith("/"):
            path = join_path(names)
        above = path.rpartition("/")[0]
        folder = folders.get(above)
        if folder is None:
            try:
                folder = find_folder(self.reads, names[:-1])
            except GridError as error:
                folder = error
            folders[above] = folder
        return folder if isinstance(folder, GridError) else (folder, names[-1].encode())

    def list_folder(
        self, path: str, after: str, limit: int, *, with_totals: bool = False
    ) -> head_pb2.Listing:
        """Return a page of the names greater than `after`, in byte order.

        The page is shorter than `limit` if the paths or attributes are very long.

        :param with_totals: include the number of files and bytes below each node.
        :raises InvalidPath, NoSuchPath, NotAFolder: if the path is not an existing folder.
        """
        names = split_path(path, MAX_FOUND_PATH_BYTES)
        above = "".join(f"/{name}" for name in names)
        limit = listing_limit(names, limit)
        with self.moment():
            folder = need(self.reads, names)
            if not folder.is_folder:
                raise NotAFolder("this is a file, not a folder", join_path(names))
            found = children(self.reads, folder.id, after=after.encode(), limit=limit + 1)
            listing = head_pb2.Listing(more=len(found) > limit)
            for node in found[:limit] if with_totals else ():
                below = totals(self.reads, node.id) if node.is_folder else (1, node.size or 0)
                listing.totals.add(files=below[0], bytes=below[1])
        size = 0
        for node in found[:limit]:
            size += len(node.attributes or b"")
            if size > ATTRIBUTE_BYTES:
                listing.more = True
                break
            node.to_wire(f"{above}/{node.name.decode()}", listing.nodes.add())
        return listing

    def totals(self, path: str) -> tuple[int, int]:
        """Return the stored totals of files and bytes below a path. A file counts as one.

        :raises InvalidPath, NoSuchPath, NotAFolder: if the path cannot be resolved.
        """
        names = split_path(path, MAX_FOUND_PATH_BYTES)
        with self.moment():
            node = need(self.reads, names)
            return totals(self.reads, node.id) if node.is_folder else (1, node.size or 0)

    def policy_of(self, path: str) -> policies.Policy:
        """Return the effective policy for a file path, whose folders need not exist yet."""
        names = split_path(path)[:-1]
        with self.moment():
            return policies.effective(self.reads, policies.nearest_folder(self.reads, names))

    def list_policies(self, after: int, limit: int) -> list[policies.ListedPolicy]:
        """Return a page of the folders with policies, starting after the id `after`."""
        with self.moment():
            return policies.list_policies(self.reads, after, limit)

    def policies_to_apply(self) -> bool:
        """Return whether some files may not match their folder's policy yet."""
        return policies.work_left(self.reads) > 0

    # Sessions, nodes and other tables

    def session(self, session: int) -> Session | None:
        return get_session(self.reads, session)

    def is_answered(self, once: wire.Once) -> bool:
        """Return whether a client request has already been applied and its result is recorded."""
        return is_answered(self.reads, once)

    def publishable(self, uniques: Iterable[Unique]) -> Iterator[Unique]:
        """Yield those uncommitted chunk or file version ids that an upload in progress could still
        commit.

        That requires a live session that has not ended the upload (R14).
        """
        find = cache(self.session)  # many chunks share a few sessions
        for unique in uniques:
            session = find(session_of(unique))
            if session is not None and session.may_publish(unique):
                yield unique

    def session_was_opened(self, session: SessionId) -> bool:
        """Return whether a session was opened since the grid's last restore.

        The chunks of other sessions are not garbage-collected without an operator's consent (R14).
        """
        return was_opened(self.registers(), session)

    def sessions_due(self, log_time_ms: int, limit: int = 1000) -> list[SessionId]:
        """Return the live sessions whose lease has expired."""
        rows = self.reads.execute(_DUE_SESSIONS, (log_time_ms - SESSION_LEASE_MS, limit))
        return [row[0] for row in rows]

    def servers(self) -> list[RegisteredServer]:
        return [
            RegisteredServer(
                name=name,
                incarnation=incarnation,
                rack=rack,
                address=address,
                standing=Standing(standing),
            )
            for name, incarnation, rack, address, standing in self.reads.execute(_SERVERS)
        ]

    def voters(self) -> list[Member]:
        """Return the voting heads of the last committed configuration; empty before the first."""
        return [Member(name, incarnation) for name, incarnation in self.reads.execute(_VOTERS)]

    def heads(self) -> list[RegisteredHead]:
        """Return the heads that operators have added or removed."""
        return [
            RegisteredHead(name=name, address=address, wanted=bool(wanted))
            for name, address, wanted in self.reads.execute(_HEADS)
        ]

    def delegate(self) -> Delegate | None:
        """Return the intermediate certificate authority with which heads sign certificates, or None
        if there is none.
        """
        return invitations.delegate(self.reads)

    def invitation(self, invitation: bytes) -> invitations.InvitationRow | None:
        """Return the invitation to join the grid that has this id, if any."""
        return invitations.find(self.reads, invitation)

    def revocations(self) -> list[Revocation]:
        """Return the certificate revocations, sorted by name."""
        return revocations.revocations(self.reads)

    def key(self, access_key: str) -> access_keys.FoundKey | None:
        """Return the owner of an access key, or None if the key is unknown."""
        return access_keys.find(self.reads, access_key)

    def secret_of(self, access_key: str) -> str | None:
        """Return an S3 access key's secret, or None if the key is unknown or was restored from a
        backup, which omits secrets.
        """
        return access_keys.secret_of(self.reads, access_key)

    def listed_keys(self) -> list[AccessKey]:
        """Return all access keys sorted by name, without their secrets."""
        return access_keys.listing(self.reads)

    def opened_by(self, token: str, log_time_ms: int) -> shares.Share:
        """Return the share link with this token, or raise NotPermitted."""
        return shares.opened_by(self.reads, token, log_time_ms)

    def path_of_share(self, share: shares.Share) -> str:
        """Return a share link's current path, or "" while its folder is in the trash."""
        return shares.path_of(self.reads, share)

    def is_known(self, name: str) -> bool:
        """Return whether a name belongs to a known session, server, head or invitation."""
        return revocations.is_known(self.reads, name)

    def ticket_keys(self) -> tuple[wire.TicketKeys, int]:
        """Return the keys that sign chunk access tickets, and the time of their last rotation (see
        :func:`.tickets.find`).
        """
        return tickets.find(self.reads)

    def counts(self) -> NamespaceTotals:
        with self.moment():
            files, size = totals(self.reads, ROOT)
            return NamespaceTotals(files=files, bytes=size, chunks=self.registers().chunks)

    def backups(self) -> list[stored_backups.StoredBackup]:
        """Return the metadata backups stored in the grid, oldest first."""
        with self.moment():
            return stored_backups.list_backups(self.reads)

    def list_trash(self, after: int, limit: int) -> list[trash.TrashEntry]:
        """Return a page of restorable trash entries, starting after the id `after`."""
        with self.moment():
            return trash.list_trash(self.reads, after, limit, self.registers().log_time_ms)

    def purge_due(self, log_time_ms: int) -> bool:
        return trash.is_due(self.reads, log_time_ms)

    def last_events(self, limit: int) -> list[Event]:
        """Return the most recent events, oldest first."""
        return events.last_events(self.reads, limit)

    def elections(self) -> list[tuple[str, float]]:
        """Return recent elections as (leader, Unix time), oldest first."""
        return events.elections(self.reads)

    def last_event(self, node: str, kinds: Sequence[Event.Kind.ValueType]) -> Event | None:
        """Return the most recent event of one of these kinds about the server named `node`."""
        return events.last_event(self.reads, node, kinds)

    def last_change(self) -> int:
        """Return the number of the last change in the audit log."""
        return audit_log.ends(self.reads)[1]

    def changes_after(self, number: int, limit: int, *, as_kept: bool = False) -> list[Change]:
        """Return up to `limit` audit records after `number`, in order.

        :param as_kept: return the retained records even if some after `number` were trimmed.
        :raises HistoryGone: if records were trimmed and `as_kept` is false.
        """
        with self.moment():
            if not as_kept:
                audit_log.check_retained(self.reads, number)
            return audit_log.changes_after(self.reads, number, limit)

    def registers(self) -> Registers:
        """Return the grid-wide values in the metadata database, such as the grid id, restore
        generation (lineage), applied epoch and index, and log time.
        """
        return read_registers(self.reads)
