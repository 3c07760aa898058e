"""Tests for :mod:`filegrid.head.state.multipart`."""

from __future__ import annotations

from filegrid.errors import InvalidRequest, NoSuchPath, NotPermitted
from filegrid.levels import Level
from filegrid.model import INITIATOR, UPLOADS, Right
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire
from tests.head.state import test_grants

UPLOAD = f"/a/{UPLOADS}/1"


class Multipart(test_grants.RightsCase):
    def setUp(self):
        super().setUp()
        self.grant("*", Right.ADD, "/a")

    def begin(self, level=Level.MULTIPART, path=UPLOAD, **more):
        self.grid.does(raise_level=journal.RaiseLevel(level=level))
        self.asks("ann", make_folder=wire.MakeFolder(path=path, parents=True, **more))
        self.put("ann", f"{path}/part")

    def test_completed(self):
        """Only the initiator can complete an upload with `add`, and only once."""
        self.begin()
        self.refused(self.put("bob", "/a/new", completes=UPLOAD), NotPermitted, UPLOAD)
        self.assertFalse(self.put("ann", "/a/new", completes=UPLOAD).HasField("fault"))
        self.refused(self.put("operator", "/a/again", completes=UPLOAD), NoSuchPath, UPLOAD)
        self.refused(self.remove("operator", "/a/again"), NoSuchPath, "/a/again")

    def test_only_uploads(self):
        """No other folder can be removed as an upload, whatever its metadata claims."""
        self.begin(path="/a/own", attributes=wire.Attributes(metadata={INITIATOR: "ann"}))
        self.refused(self.remove("ann", "/a/own"), NotPermitted, "/a/own")
        self.refused(self.put("ann", "/a/new", completes="/a/own"), NotPermitted, "/a/own")
        self.refused(self.put("operator", "/a/new", completes="/a/own"), InvalidRequest, "/a/own")

    def test_target_inside(self):
        """An upload cannot become a file that would be removed with it."""
        self.begin()
        self.refused(self.put("ann", f"{UPLOAD}/new", completes=UPLOAD), InvalidRequest, UPLOAD)

    def test_revoked(self):
        """An initiator who has lost `add` cannot remove the upload."""
        self.begin()
        self.grant("*", Right.READ, "/a")
        self.refused(self.remove("ann", UPLOAD), NotPermitted, UPLOAD)

    def test_earlier_level(self):
        """Until every head supports initiators, all heads decide as if there were none."""
        self.begin(Level.INLINE, attributes=wire.Attributes(metadata={INITIATOR: "ann"}))
        self.refused(self.remove("ann", UPLOAD), NotPermitted, UPLOAD)
