"""The names of the grid as one asker may see them: what requests of clients are answered from.

Under a path somebody sees what he may read, and the folders that lead there; of those nothing but
their names. All else is "not permitted", whether it exists or not. What has only an id, which could
be guessed, is for him as if it were gone.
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
    Stored,
    children_from,
    find_at_once,
    listing_limit,
    need,
    totals,
)
from filegrid.head.state.policies import Listed, nearest_folder
from filegrid.head.state.rows import read_rows
from filegrid.head.state.trash import Thrown
from filegrid.head.state.view import View
from filegrid.model import MAX_FOUND_PATH_BYTES, Chunk, Right, join_path, split_path
from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.protocol.wire.history_pb2 import Change

_NODE_OF = "SELECT node FROM contents WHERE content_id = ?"
_BY_ID = COLUMNS + "WHERE id IN (ROWS)"

MAX_LOOKED_AT = 1000
"""In the trash at once; others wait meanwhile."""


class Sight:
    """What one asker sees, for the time of one request.

    :param known: what he may do with some nodes, as far as that was looked up; it is added to.
    """

    def __init__(
        self,
        view: View,
        asker: journal.Asker,
        known: dict[int, Right],
    ) -> None:
        self._view = view
        self._asker = asker
        self._sees_all = view.is_open or asker.is_operator
        self._known = known
        self._shown: set[bytes] = set()  # contents of files that he may read

    @property
    def _reads(self) -> sqlite3.Connection:
        """Not always the same, while a request waits for something."""
        return self._view.reads

    # Rights

    def may(self, right: Right, path: str) -> bool:
        """Whether he may do this at a path, which need not exist."""
        if self._sees_all:
            return True
        names = split_path(path, MAX_FOUND_PATH_BYTES)
        with self._view.moment():
            return self._at(nearest_folder(self._reads, names)) >= right

    def need(self, right: Right, path: str) -> None:
        """:raises NotPermitted: where he may not."""
        if not self.may(right, path):
            raise grants.refusal(self._asker, right, path)

    def _at(self, node: int) -> Right:
        if self._sees_all:  # others of the same name may not, and `known` is for them, too
            return Right.MANAGE
        right = self._known.get(node)
        if right is None:
            right = self._known[node] = self._right_at(node)
        return right

    def _right_at(self, node: int) -> Right:
        return grants.right_at(self._reads, self._asker, node)

    def _judged_by(self, found: Stored) -> int:
        """The node of which the right counts for what was found: rights are those of folders."""
        return found.id if found.is_folder else found.parent

    def _find_known(self, names: Sequence[str]) -> Stored | None:
        """What most look for, by one statement: it is there, and in a folder that is known."""
        found = find_at_once(self._reads, names)
        if found is None or symlinks.target(found):
            return None
        right = self._known.get(self._judged_by(found), Right.NONE)
        return found if right >= Right.READ else None

    # Names: each as the method of this name in View, or "not permitted".

    def stat(self, path: str) -> wire.Node:
        if self._sees_all:
            return self._view.stat(path)
        names = split_path(path, MAX_FOUND_PATH_BYTES)
        if (known := self._find_known(names)) is not None:
            return self._show(known, join_path(names))
        with self._view.moment():
            return self._show(self._find(names), join_path(names))

    def opened(self, path: str) -> wire.Node:
        """Links open nothing that he may not read under its own path."""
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
            except NotPermitted:  # which names a folder on the way, or where a link leads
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
                return self._list_way(folder.id, names, after, limit, with_totals)
            listing = self._view.list_folder(path, after, limit, with_totals=with_totals)
        self._shown.update(node.content_id for node in listing.nodes)
        return listing

    def _list_way(
        self, folder: int, names: Sequence[str], after: str, limit: int, with_totals: bool
    ) -> head_pb2.Listing:
        """The folders that lead to what he may read; they add up to that."""
        ways = self._ways[folder]
        found = [one for one in self._on_way(folder) if one.name > after.encode()]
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

    def _on_way(self, folder: int) -> list[Stored]:
        """Folders in it that lead to what he may read, in the order of their names."""
        rows = read_rows(self._reads, _BY_ID, [(one,) for one in self._ways.get(folder, ())])
        return sorted(map(Stored._make, rows), key=lambda one: one.name)

    def list_keys(self, request: head_pb2.ListKeys, most: int) -> head_pb2.Keys:
        """As :func:`filegrid.head.state.key_listing.list_page`; where he may not read there are
        none.
        """
        with self._view.moment():
            return list_page(self._children, self._has_files, request, most)

    def _children(self, folder: int, name: bytes, limit: int) -> list[Stored]:
        if self._sees_all or self._at(folder) >= Right.READ:
            return children_from(self._reads, folder, name, limit)
        return [one for one in self._on_way(folder) if one.name >= name][:limit]

    def _has_files(self, folder: int) -> bool:
        sees = self._sees_all or self._at(folder) >= Right.READ
        return sees and totals(self._reads, folder)[0] > 0

    def _find(self, names: Sequence[str], found: Stored | None = None) -> Stored:
        """What is at the end of `names`, as far as he may know.

        :param found: where it is known already.
        """
        missing: GridError | None = None
        if found is None:
            try:
                found = find_at_once(self._reads, names) or need(self._reads, names)
            except GridError as error:
                missing = error
        folder = nearest_folder(self._reads, names) if found is None else self._judged_by(found)
        if self._at(folder) >= Right.READ:
            if found is None:
                assert missing is not None
                raise missing
            return found
        if found is not None and found.is_folder and found.id in self._ways:
            return found._replace(attributes=None)
        raise self._refusal(names)

    def _refusal(self, names: Sequence[str]) -> GridError:
        return grants.refusal(self._asker, Right.READ, join_path(names))

    def _show(self, found: Stored, path: str) -> wire.Node:
        if found.content_id is not None:
            self._shown.add(found.content_id)
        return found.to_wire(path)

    @cached_property
    def _ways(self) -> dict[int, dict[int, list[int]]]:
        return grants.ways(self._reads, self._asker.name)

    # What has only an id.

    def manifest(self, content_id: bytes, first: int, limit: int) -> tuple[list[Chunk], bool]:
        """As :meth:`View.manifest`; of what was replaced or removed too, as long as it is there."""
        with self._view.moment():
            if not self._sees_all and content_id not in self._shown:
                row = self._reads.execute(_NODE_OF, (content_id,)).fetchone()
                if row is None or self._at(row[0]) < Right.READ:
                    return self._view.manifest(b"", first, limit)  # as of none
            return self._view.manifest(content_id, first, limit)

    def list_trash(self, after: int, limit: int) -> tuple[list[Thrown], int | None]:
        """The next of what was removed where he may read; and after which number others may
        follow, or None."""
        most = limit if self._sees_all else MAX_LOOKED_AT
        found = self._view.list_trash(after, most)
        more = found[-1].id if len(found) == most else None
        if not self._sees_all:
            found = [one for one in found if self._at(one.id) >= Right.READ]
        return found, more

    def changes_after(
        self, number: int, path: str, limit: int, *, as_kept: bool = False
    ) -> tuple[list[Change], int]:
        """The next changes of those that he may know of, out of `limit`; and the number of the last
        that was looked at. What comes from where he sees nothing, or goes there, is told without
        that. Of the grid itself he knows what he did.

        :param path: which he watches.
        """
        found = self._view.changes_after(number, limit, as_kept=as_kept)
        last = found[-1].number if found else number
        if not self._sees_all:
            with self._view.moment():
                found = [one for one in found if self._may_know(one, path)]
        return found, last

    def _may_know(self, change: Change, path: str) -> bool:
        if change.kind not in FILE_KINDS:
            return change.who == self._asker.name
        leads = change.node in self._leading
        here = leads or any(self._at(one) >= Right.READ for one in (change.node, change.folder))
        # Where a folder was before it was his, nobody tells him who does not know it.
        knows_source = leads and is_within(path, change.source)
        if not knows_source and self._at(change.source_folder) < Right.READ:
            change.source = ""
        if not here and change.source:
            change.kind, change.path, change.source = REMOVED, change.source, ""
            return True
        return here

    @cached_property
    def _leading(self) -> frozenset[int]:
        return grants.leading(self._reads, self._asker.name)

    def list_policies(self, after: int, limit: int) -> list[Listed]:
        """Of the folders that he may read."""
        found: list[Listed] = []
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
        """The next of those that hold at a path or below it: his own, and where he may grant those
        of others too; and after which one others may follow, or None."""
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
        """The next links that he made, or could end; and after which id others may follow, or
        nothing."""
        with self._view.moment():
            found = shares.listing(self._reads, after, limit, log_time_ms)
            last = found[-1].id if len(found) == limit else ""
            seen = [one for one in found if shares.is_seen_by(self._reads, one, self._asker)]
            return seen, last
