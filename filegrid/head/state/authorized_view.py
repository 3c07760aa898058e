"""The namespace filtered by one caller's permissions. Client requests are answered from it.

A caller sees the paths that it may read, and only the names of their ancestor folders. Every other
path raises NotPermitted, whether or not it exists. An object addressed by an id, which could be
guessed, appears not to exist.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from functools import cached_property

from filegrid.errors import GridError, NotPermitted
from filegrid.head.state import grants, shares, symlinks
from filegrid.head.state.audit_log import FILE_KINDS, REMOVED, is_within
from filegrid.head.state.key_listing import list_page
from filegrid.head.state.nodes import (
    COLUMNS,
    NodeRow,
    children_from,
    find_at_once,
    listing_limit,
    need,
    totals,
)
from filegrid.head.state.policies import ListedPolicy, nearest_folder
from filegrid.head.state.rows import read_rows
from filegrid.head.state.trash import TrashEntry
from filegrid.head.state.view import NamespaceView
from filegrid.model import MAX_FOUND_PATH_BYTES, Chunk, Right, join_path, split_path
from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.protocol.wire.history_pb2 import Change

_NODE_OF = "SELECT node FROM contents WHERE content_id = ?"
_BY_ID = COLUMNS + "WHERE id IN (ROWS)"

MAX_TRASH_SCAN = 1000
"""The most trash entries scanned per request, because the scan blocks other requests."""


class AuthorizedView:
    """One caller's view of the namespace, valid for one request.

    :param known: a cache of the caller's permissions by node id, which this view adds to.
    """

    def __init__(
        self,
        view: NamespaceView,
        asker: journal.Asker,
        known: dict[int, Right],
    ) -> None:
        self._view = view
        self._asker = asker
        self._sees_all = view.is_open or asker.is_operator
        self._known = known
        self._authorized_contents: set[bytes] = set()  # content ids of files already authorized

    @property
    def _reads(self) -> sqlite3.Connection:
        """The metadata database's current read connection, which can change while a request
        waits.
        """
        return self._view.reads

    # Permissions

    def may(self, right: Right, path: str) -> bool:
        """Return whether the caller has a permission at a path, which need not exist."""
        if self._sees_all:
            return True
        names = split_path(path, MAX_FOUND_PATH_BYTES)
        with self._view.moment():
            return self._at(nearest_folder(self._reads, names)) >= right

    def need(self, right: Right, path: str) -> None:
        """Raise NotPermitted unless the caller has a permission at a path."""
        if not self.may(right, path):
            raise grants.permission_denied(self._asker, right, path)

    def _at(self, node: int) -> Right:
        if self._sees_all:  # bypass the cache, which non-operators of the same name share
            return Right.MANAGE
        right = self._known.get(node)
        if right is None:
            right = self._known[node] = self._right_at(node)
        return right

    def _right_at(self, node: int) -> Right:
        return grants.right_at(self._reads, self._asker, node)

    def _permission_node(self, found: NodeRow) -> int:
        """Return the node whose permissions apply to `found`: a file uses those of its folder."""
        return found.id if found.is_folder else found.parent

    def _find_known(self, names: Sequence[str]) -> NodeRow | None:
        """Return the file or folder at a path with one query, if the permission cache shows that
        the caller may read it. Otherwise, or for a symbolic link, return None.
        """
        found = find_at_once(self._reads, names)
        if found is None or symlinks.target(found):
            return None
        right = self._known.get(self._permission_node(found), Right.NONE)
        return found if right >= Right.READ else None

    # Path queries: these mirror the methods of the unfiltered view, and may raise NotPermitted.

    def stat(self, path: str) -> wire.Node:
        if self._sees_all:
            return self._view.stat(path)
        names = split_path(path, MAX_FOUND_PATH_BYTES)
        if (known := self._find_known(names)) is not None:
            return self._show(known, join_path(names))
        with self._view.moment():
            return self._show(self._find(names), join_path(names))

    def opened(self, path: str) -> wire.Node:
        """Stat a path, following symbolic links. The caller must be able to read the target."""
        if self._sees_all:
            return self._view.opened(path)
        names = split_path(path, MAX_FOUND_PATH_BYTES)
        if (known := self._find_known(names)) is not None:
            return self._show(known, join_path(names))
        with self._view.moment():
            found = find_at_once(self._reads, names)
            if found is not None and not symlinks.target(found):
                return self._show(self._find(names, found), join_path(names))
            try:
                way, found = symlinks.follow(self._find, names)
            except NotPermitted:  # the error would reveal an ancestor or a link target
                raise self._refusal(names) from None
            return self._show(found, join_path(way))

    def stat_many(self, paths: Sequence[str]) -> list[wire.Node | GridError]:
        if self._sees_all:
            return self._view.stat_many(paths)
        with self._view.moment():
            return [self._stat_or_error(path) for path in paths]

    def _stat_or_error(self, path: str) -> wire.Node | GridError:
        try:
            return self.stat(path)
        except GridError as error:
            return error

    def list_folder(
        self, path: str, after: str, limit: int, *, with_totals: bool = False
    ) -> head_pb2.Listing:
        if self._sees_all:
            return self._view.list_folder(path, after, limit, with_totals=with_totals)
        names = split_path(path, MAX_FOUND_PATH_BYTES)
        with self._view.moment():
            folder = self._find(names)
            if folder.is_folder and self._at(folder.id) < Right.READ:
                return self._list_ancestor(folder.id, names, after, limit, with_totals)
            listing = self._view.list_folder(path, after, limit, with_totals=with_totals)
        self._authorized_contents.update(node.content_id for node in listing.nodes)
        return listing

    def _list_ancestor(
        self, folder: int, names: Sequence[str], after: str, limit: int, with_totals: bool
    ) -> head_pb2.Listing:
        """List the subfolders that lead to readable paths, with totals of only those paths."""
        ways = self._ways[folder]
        found = [one for one in self._visible_subfolders(folder) if one.name > after.encode()]
        limit = listing_limit(names, limit)
        listing = head_pb2.Listing(more=len(found) > limit, in_part=True)
        for node in found[:limit]:
            node._replace(attributes=None).to_wire(
                join_path([*names, node.name.decode()]), listing.nodes.add()
            )
            if with_totals:
                below = [totals(self._reads, one) for one in ways[node.id]]
                files, size = sum(one[0] for one in below), sum(one[1] for one in below)
                listing.totals.add(files=files, bytes=size)
        return listing

    def _visible_subfolders(self, folder: int) -> list[NodeRow]:
        """Return the subfolders that lead to readable paths, sorted by name."""
        rows = read_rows(self._reads, _BY_ID, [(one,) for one in self._ways.get(folder, ())])
        return sorted(map(NodeRow._make, rows), key=lambda one: one.name)

    def list_keys(self, request: head_pb2.ListKeys, max_count: int) -> head_pb2.Keys:
        """Return a page of S3-style keys, omitting those that the caller may not read."""
        with self._view.moment():
            return list_page(self._children, self._has_files, request, max_count)

    def _children(self, folder: int, name: bytes, limit: int) -> list[NodeRow]:
        if self._sees_all or self._at(folder) >= Right.READ:
            return children_from(self._reads, folder, name, limit)
        return [one for one in self._visible_subfolders(folder) if one.name >= name][:limit]

    def _has_files(self, folder: int) -> bool:
        sees = self._sees_all or self._at(folder) >= Right.READ
        return sees and totals(self._reads, folder)[0] > 0

    def _find(self, names: Sequence[str], found: NodeRow | None = None) -> NodeRow:
        """Resolve a path without revealing anything that the caller may not see.

        :param found: the node, if it has already been looked up.
        """
        missing: GridError | None = None
        if found is None:
            try:
                found = find_at_once(self._reads, names) or need(self._reads, names)
            except GridError as error:
                missing = error
        folder = (
            nearest_folder(self._reads, names) if found is None else self._permission_node(found)
        )
        if self._at(folder) >= Right.READ:
            if found is None:
                assert missing is not None
                raise missing
            return found
        if found is not None and found.is_folder and found.id in self._ways:
            return found._replace(attributes=None)
        raise self._refusal(names)

    def _refusal(self, names: Sequence[str]) -> GridError:
        return grants.permission_denied(self._asker, Right.READ, join_path(names))

    def _show(self, found: NodeRow, path: str) -> wire.Node:
        if found.content_id is not None:
            self._authorized_contents.add(found.content_id)
        return found.to_wire(path)

    @cached_property
    def _ways(self) -> dict[int, dict[int, list[int]]]:
        return grants.readable_routes(self._reads, self._asker.name)

    # Objects addressed by id

    def manifest(self, content_id: bytes, first: int, limit: int) -> tuple[list[Chunk], bool]:
        """Return a page of a file version's chunk list, if the caller may read that version.

        The version may be in the trash.
        """
        with self._view.moment():
            if not self._sees_all and content_id not in self._authorized_contents:
                row = self._reads.execute(_NODE_OF, (content_id,)).fetchone()
                if row is None or self._at(row[0]) < Right.READ:
                    return self._view.manifest(b"", first, limit)  # fail as for an unknown id
            return self._view.manifest(content_id, first, limit)

    def list_trash(self, after: int, limit: int) -> tuple[list[TrashEntry], int | None]:
        """Return a page of readable trash entries, and the next cursor or None."""
        max_count = limit if self._sees_all else MAX_TRASH_SCAN
        found = self._view.list_trash(after, max_count)
        more = found[-1].id if len(found) == max_count else None
        if not self._sees_all:
            found = [one for one in found if self._at(one.id) >= Right.READ]
        return found, more

    def changes_after(
        self, number: int, path: str, limit: int, *, as_kept: bool = False
    ) -> tuple[list[Change], int]:
        """Scan up to `limit` audit records; return the visible ones and the last number scanned.

        A move from or to an invisible folder is reported without that path. Of the administrative
        changes, the caller sees only its own.

        :param path: the path being watched.
        """
        found = self._view.changes_after(number, limit, as_kept=as_kept)
        last = found[-1].number if found else number
        if not self._sees_all:
            with self._view.moment():
                found = [one for one in found if self._filter_change(one, path)]
        return found, last

    def _filter_change(self, change: Change, path: str) -> bool:
        if change.kind not in FILE_KINDS:
            return change.who == self._asker.name
        leads = change.node in self._leading
        here = leads or any(self._at(one) >= Right.READ for one in (change.node, change.folder))
        # Reveal a granted folder's old path only to a caller that was already watching it.
        knows_source = leads and is_within(path, change.source)
        if not knows_source and self._at(change.source_folder) < Right.READ:
            change.source = ""
        if not here and change.source:
            change.kind, change.path, change.source = REMOVED, change.source, ""
            return True
        return here

    @cached_property
    def _leading(self) -> frozenset[int]:
        return grants.granted_ancestors(self._reads, self._asker.name)

    def list_policies(self, after: int, limit: int) -> list[ListedPolicy]:
        """Return a page of the policies of folders that the caller may read."""
        found: list[ListedPolicy] = []
        while len(found) < limit:
            page = self._view.list_policies(after, limit)
            found += [one for one in page if self._sees_all or self._at(one.folder) >= Right.READ]
            if len(page) < limit:
                break
            after = page[-1].folder
        return found[:limit]

    def list_grants(
        self, path: str, after: tuple[int, str], limit: int
    ) -> tuple[list[grants.Grant], tuple[int, str] | None]:
        """Return a page of the grants that apply at or below a path, and the next cursor or None.

        The caller sees its own grants, and all grants on folders that it manages.
        """
        names = split_path(path, MAX_FOUND_PATH_BYTES)
        with self._view.moment():
            self._find(names)
            found, more = grants.list_grants(self._reads, after, limit)
            return [one for one in found if self._concerns(one, names)], more

    def _concerns(self, grant: grants.Grant, names: Sequence[str]) -> bool:
        shared = min(len(grant.names), len(names))
        return list(grant.names[:shared]) == list(names[:shared]) and (
            self._sees_all
            or grant.who in (self._asker.name, grants.EVERYBODY)
            or self._at(grant.folder) is Right.MANAGE
        )

    def list_shares(
        self, after: str, limit: int, log_time_ms: int
    ) -> tuple[list[shares.Share], str]:
        """Return a page of the share links that the caller created or may revoke, and the next
        cursor, which is empty at the end.
        """
        with self._view.moment():
            found = shares.listing(self._reads, after, limit, log_time_ms)
            last = found[-1].id if len(found) == limit else ""
            seen = [one for one in found if shares.is_seen_by(self._reads, one, self._asker)]
            return seen, last
