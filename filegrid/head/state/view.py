"""Reading the namespace: what every question is answered from.

Each method is one look at the last committed state. Where a question takes several statements
they are of a kind that may see two states next to each other without harm, or are one transaction.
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
    invitations,
    policies,
    shares,
    stored_backups,
    symlinks,
    tickets,
    trash,
)
from filegrid.head.state import grants as rights
from filegrid.head.state import revocations as revoking
from filegrid.head.state.chunks import ChunkView
from filegrid.head.state.membership import RegisteredHead
from filegrid.head.state.nodes import (
    WANTED,
    Stored,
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
"""Likewise in attributes, of which one node may have 12 KiB."""


Unique = TypeVar("Unique", bound=bytes)
"""The id of a chunk or a content: it names the session that made it."""


class Standing(Enum):
    """Whether a chunk server is to keep what it holds; values of journal.Standing."""

    SERVING = journal.STANDING_SERVING
    DRAINING = journal.STANDING_DRAINING
    DRAINED = journal.STANDING_DRAINED


@dataclass(frozen=True, slots=True, kw_only=True)
class RegisteredServer:
    """A chunk server as the log has it."""

    name: str
    incarnation: bytes
    rack: str
    address: str
    standing: Standing = Standing.SERVING


@dataclass(frozen=True, slots=True, kw_only=True)
class Counts:
    """What is in the namespace, known without counting."""

    files: int
    bytes: int
    chunks: int
    """Different chunks, those of files in the trash with them; the other two are without it."""


class View(ChunkView):
    """Answers from one connection; for one thread at a time."""

    def __init__(self, database: sqlite3.Connection) -> None:
        """:raises UnsupportedVersion: where the tables are of another release, or missing."""
        open_schema(database, writable=False)
        super().__init__(database)

    @property
    def is_open(self) -> bool:
        """Whether nothing is granted, and so everybody may do everything."""
        return rights.is_open(self.reads)

    def grants(self) -> int:
        """How many there are."""
        return rights.count(self.reads)

    # Names

    def stat(self, path: str) -> wire.Node:
        """:raises InvalidPath, NoSuchPath, NotAFolder: as they say."""
        names = split_path(path, MAX_FOUND_PATH_BYTES)
        found = find_at_once(self.reads, names)
        if found is None:
            with self.moment():
                found = need(self.reads, names)
        return found.to_wire(join_path(names))

    def opened(self, path: str) -> wire.Node:
        """As :meth:`stat`, of what is read under this path: links are followed, on the way as well.

        :raises GridError: where they lead in a circle, or out of the grid.
        """
        names = split_path(path, MAX_FOUND_PATH_BYTES)
        found = find_at_once(self.reads, names)
        if found is None or symlinks.target(found):
            with self.moment():
                names, found = symlinks.follow(partial(need, self.reads), names)
        return found.to_wire(join_path(names))

    def stat_many(self, paths: Sequence[str]) -> list[wire.Node | GridError]:
        """For each what :meth:`stat` says or raises, all of one moment: every folder is found
        once, and what is in them by few statements."""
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
            found = {(row[0], row[1]): Stored._make(row) for row in rows}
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
        """The folder and name of a path; or why it has none.

        :param folders: those that were looked for already.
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
        """A page of names greater than `after`, in byte order; fewer than `limit` where their paths
        are very long.

        :param with_totals: say also how much is below each.
        :raises InvalidPath, NoSuchPath, NotAFolder: as they say.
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
        """Files and bytes below a folder, at any depth, without looking at them; 1 of a file.

        :raises InvalidPath, NoSuchPath, NotAFolder: as they say.
        """
        names = split_path(path, MAX_FOUND_PATH_BYTES)
        with self.moment():
            node = need(self.reads, names)
            return totals(self.reads, node.id) if node.is_folder else (1, node.size or 0)

    def policy_of(self, path: str) -> policies.Policy:
        """What holds for a file of this path, also where its folders are to be made yet."""
        names = split_path(path)[:-1]
        with self.moment():
            return policies.effective(self.reads, policies.nearest_folder(self.reads, names))

    def list_policies(self, after: int, limit: int) -> list[policies.Listed]:
        """Folders that say something, in the order of their numbers; from after `after` on."""
        with self.moment():
            return policies.list_policies(self.reads, after, limit)

    def policies_to_apply(self) -> bool:
        """Whether there are files that may not follow the policy of their folder yet."""
        return policies.work_left(self.reads) > 0

    # The rest

    def session(self, session: int) -> Session | None:
        return get_session(self.reads, session)

    def is_answered(self, once: wire.Once) -> bool:
        """Whether this change was made before: its answer is what it came to then."""
        return is_answered(self.reads, once)

    def publishable(self, uniques: Iterable[Unique]) -> Iterator[Unique]:
        """Which of these chunks or contents, that nothing names yet, a later command could name:
        their sessions live and have not said that these uploads have ended (R14)."""
        find = cache(self.session)  # there are few among so many chunks
        for unique in uniques:
            session = find(session_of(unique))
            if session is not None and session.may_publish(unique):
                yield unique

    def session_was_opened(self, session: SessionId) -> bool:
        """Whether this history saw it being opened; what others made is never collected (R14)."""
        return was_opened(self.registers(), session)

    def sessions_due(self, log_time_ms: int, limit: int = 1000) -> list[SessionId]:
        """Sessions whose lease has run out and that nobody has ended yet."""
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
        """The heads that vote, as of the last committed configuration; none before the first."""
        return [Member(name, incarnation) for name, incarnation in self.reads.execute(_VOTERS)]

    def heads(self) -> list[RegisteredHead]:
        """What operators said of heads."""
        return [
            RegisteredHead(name=name, address=address, wanted=bool(wanted))
            for name, address, wanted in self.reads.execute(_HEADS)
        ]

    def delegate(self) -> Delegate | None:
        """What heads sign certificates with; None where no operator has delegated that."""
        return invitations.delegate(self.reads)

    def expected(self, invitation: bytes) -> invitations.Expected | None:
        """For whom this invitation is."""
        return invitations.find(self.reads, invitation)

    def revocations(self) -> list[Revocation]:
        """Whose certificates open nothing any more, in the order of the names."""
        return revoking.revocations(self.reads)

    def key(self, access_key: str) -> access_keys.FoundKey | None:
        """Whose it is."""
        return access_keys.find(self.reads, access_key)

    def secret_of(self, access_key: str) -> str | None:
        """None where there is no such key, or its secret stayed behind in a restore."""
        return access_keys.secret_of(self.reads, access_key)

    def listed_keys(self) -> list[AccessKey]:
        """All, in the order of the names; without the secrets."""
        return access_keys.listing(self.reads)

    def opened_by(self, token: str, log_time_ms: int) -> shares.Share:
        """As :func:`filegrid.head.state.shares.opened_by`."""
        return shares.opened_by(self.reads, token, log_time_ms)

    def path_of_share(self, share: shares.Share) -> str:
        """As :func:`filegrid.head.state.shares.path_of`."""
        return shares.path_of(self.reads, share)

    def is_known(self, name: str) -> bool:
        """As :func:`filegrid.head.state.revocations.is_known`."""
        return revoking.is_known(self.reads, name)

    def ticket_keys(self) -> tuple[wire.TicketKeys, int]:
        """As :func:`filegrid.head.state.tickets.find`."""
        return tickets.find(self.reads)

    def counts(self) -> Counts:
        with self.moment():
            files, size = totals(self.reads, ROOT)
            return Counts(files=files, bytes=size, chunks=self.registers().chunks)

    def backups(self) -> list[stored_backups.Kept]:
        """Those that the grid keeps in itself, the oldest first."""
        with self.moment():
            return stored_backups.kept(self.reads)

    def list_trash(self, after: int, limit: int) -> list[trash.Thrown]:
        """What can be restored, in the order of the numbers; from after `after` on."""
        with self.moment():
            return trash.list_trash(self.reads, after, limit, self.registers().log_time_ms)

    def purge_due(self, log_time_ms: int) -> bool:
        return trash.is_due(self.reads, log_time_ms)

    def last_events(self, limit: int) -> list[Event]:
        """What the log has noted last, the oldest first."""
        return events.last_events(self.reads, limit)

    def elections(self) -> list[tuple[str, float]]:
        """Who was elected, and when in seconds since 1970; the last of them, the oldest first."""
        return events.elections(self.reads)

    def last_event(self, node: str, kinds: Sequence[Event.Kind.ValueType]) -> Event | None:
        """The last of a node that is of one of these kinds."""
        return events.last_event(self.reads, node, kinds)

    def last_change(self) -> int:
        """The number of the last one that the history has."""
        return audit_log.ends(self.reads)[1]

    def changes_after(self, number: int, limit: int, *, as_kept: bool = False) -> list[Change]:
        """The next changes, in order.

        :param as_kept: also where some that came after this one are not kept any more.
        :raises HistoryGone: otherwise.
        """
        with self.moment():
            if not as_kept:
                audit_log.need_all_after(self.reads, number)
            return audit_log.changes_after(self.reads, number, limit)

    def registers(self) -> Registers:
        """Grid id, lineage, the applied (epoch, index), log time."""
        return read_registers(self.reads)
