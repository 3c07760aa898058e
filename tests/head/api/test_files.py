"""Tests for the leader's file requests while another thread changes the namespace."""

from __future__ import annotations

import sqlite3
import tempfile
from pathlib import Path
from types import SimpleNamespace
from typing import Any, cast
from unittest.mock import Mock

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.api.files import FileHandlers
from filegrid.head.api.manifests import ManifestHandlers
from filegrid.head.state.authorized_view import AuthorizedView
from filegrid.head.state.namespace import Namespace
from filegrid.model import Role
from filegrid.protocol.wire.head_pb2 import List, Listing, OpenFile
from filegrid.protocol.wire.values_pb2 import Node
from tests.head.entries import Driver


class ConcurrentPurge(SynchronousTestCase):
    """A file is purged between the lookup of its name and the lookup of its chunks."""

    def setUp(self) -> None:
        folder = tempfile.TemporaryDirectory()
        path = str(Path(folder.name) / "names.db")
        self.grid = Driver(sqlite3.connect(path))
        reader = sqlite3.connect(path)
        for end in (folder.cleanup, self.grid.database.close, reader.close):
            self.addCleanup(end)
        self.namespace = Namespace(self.grid.database, reader)
        self.chunk = self.grid.new_chunk()
        self.grid.put("/file", self.chunk)
        peer = SimpleNamespace(name="ann", role=Role.CLIENT)
        self.caller: Any = Mock(acting_for="", peer=peer, link=SimpleNamespace(peer_host=""))

    def take_apart(self) -> None:
        self.grid.remove("/file", now=True)
        self.assertEqual(self.grid.purge().released, [self.chunk.id])

    def test_listed(self) -> None:
        """A listed file still has its chunks."""
        found = []

        def add_pages(
            caller: object, seen: AuthorizedView, request: List, listing: Listing
        ) -> None:
            self.take_apart()
            found.append(seen.manifest(listing.nodes[0].content_id, 0, 1)[0])

        names = ("fleet", "collector", "propose", "status", "flusher", "level")
        others: Any = {name: Mock() for name in names}
        manifests: Any = SimpleNamespace(add_pages=add_pages)
        verbs = FileHandlers(
            Mock(), cast(Any, None), namespace=self.namespace, manifests=manifests, **others
        )
        request = List(path="/", with_chunks=True)
        answer = Deferred.fromCoroutine(cast(Any, verbs._list(self.caller, request)))
        self.assertEqual(len(self.successResultOf(answer).nodes), 1)
        self.assertEqual(found, [[self.chunk]])

    def test_opened(self) -> None:
        """An opened file still has its chunks."""
        real = AuthorizedView.opened

        def opened(seen: AuthorizedView, path: str) -> Node:
            node = real(seen, path)
            self.take_apart()
            return node

        self.patch(AuthorizedView, "opened", opened)
        names = ("merger", "flusher", "inline_cache", "tickets")
        others: Any = {name: Mock() for name in names}
        fleet = Mock()
        fleet.roster.complete, fleet.roster.lost_disks = True, []
        fleet.locations.holders.return_value = []
        fleet.redundancy.condemned = {}
        others["tickets"].maker.return_value = lambda _: b""
        manifests = ManifestHandlers(self.namespace, fleet, level=lambda: 1, **others)
        answer = Deferred.fromCoroutine(
            cast(Any, manifests._open_file(self.caller, OpenFile(path="/file")))
        )
        (placed,) = self.successResultOf(answer).page.chunks
        self.assertEqual(placed.chunk.id, self.chunk.id)
