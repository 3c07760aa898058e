"""Tests for detecting that a head has returned with an older copy of its disk."""

from __future__ import annotations

from typing import cast

from twisted.trial.unittest import SynchronousTestCase

from filegrid.election.codec import to_wire
from filegrid.election.messages import Election, LeaseGrant, LogPosition, Message, Vote
from filegrid.errors import GridError, OutdatedDisk, Unavailable
from filegrid.head.log.rollback import DiskProgress, RollbackDetector
from filegrid.model import Identity, Role
from filegrid.net.rpc.link import Link
from filegrid.protocol.wire import frame_pb2


class FakeLink:
    """A fake link with only what the rollback detector reads: the peer's identity and hello."""

    def __init__(self, boot: int, run: bytes, index: int, epoch: int, incarnation: bytes) -> None:
        on_disk = frame_pb2.OnDisk(run=run, log_index=index, epoch=epoch)
        self.peer = Identity("g", Role.HEAD, "head-2")
        self.peer_hello = frame_pb2.Hello(incarnation=incarnation, boot_count=boot, on_disk=on_disk)


class RollbackCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.told: list[GridError] = []
        self.rollback = RollbackDetector("head-1", self.told.append)

    def link(
        self, boot: int, index: int, epoch: int, *, run: bytes = b"", incarnation: bytes = b"i"
    ) -> Link:
        return cast(Link, FakeLink(boot, run or bytes([boot]), index, epoch, incarnation))

    def meet(self, boot: int, index: int, epoch: int, **more: bytes) -> Link:
        link = self.link(boot, index, epoch, **more)
        self.rollback.link_up(link)
        return link

    def refuse(self, boot: int, index: int, epoch: int, **more: bytes) -> str:
        link = self.link(boot, index, epoch, **more)
        return str(self.assertRaises(OutdatedDisk, self.rollback.link_up, link))

    def say(self, link: Link, message: Message) -> None:
        self.rollback.record_epoch(link, to_wire(message))


class PeerRollback(RollbackCase):
    def test_restarts(self) -> None:
        """A head that still has everything it reported is accepted after any number of restarts."""
        self.rollback.record_progress(self.meet(1, 10, 2), DiskProgress(log_index=15, epoch=3))
        self.meet(1, 10, 2)  # another link to the same process
        self.rollback.record_progress(self.meet(2, 15, 3), DiskProgress(log_index=16))
        self.meet(5, 16, 3)

    def test_entries_lost(self) -> None:
        """A head that has lost committed entries is rejected at every start until it has them."""
        self.rollback.record_progress(self.meet(1, 10, 2), DiskProgress(log_index=15))
        self.assertIn("log index 14", self.refuse(2, 14, 2))
        self.refuse(3, 14, 9)
        self.meet(4, 15, 2)

    def test_vote_lost(self) -> None:
        """A head that has forgotten an epoch in which it voted or granted a lease is rejected."""
        for epoch, message in ((3, Vote(3)), (4, LeaseGrant(4, 1))):
            link = self.meet(epoch, 10, epoch - 1)
            self.say(link, message)
            self.refuse(epoch + 1, 10, epoch - 1)

    def test_not_stored(self) -> None:
        """An epoch that a head only proposed need not be on its disk."""
        self.say(self.meet(1, 10, 2), Election(3, LogPosition(2, 10), 0))
        self.meet(2, 10, 2)

    def test_boot_count_goes_back(self) -> None:
        """A boot count that another process has already used indicates an old disk."""
        self.meet(4, 10, 2)
        self.refuse(3, 10, 2)
        self.assertIn("its boot count is 4", self.refuse(4, 10, 2, run=b"other"))
        self.meet(4, 10, 2)

    def test_late_report(self) -> None:
        """A late report from an earlier process of a head counts against its later process."""
        link = self.meet(1, 10, 2)
        self.meet(2, 10, 2)
        self.rollback.record_progress(link, DiskProgress(log_index=11))
        self.refuse(2, 10, 2)

    def test_other_incarnation(self) -> None:
        """A head that was wiped is a new incarnation and is not bound by earlier reports."""
        self.rollback.record_progress(self.meet(9, 10, 2), DiskProgress(log_index=15, epoch=9))
        self.meet(1, 0, 0, incarnation=b"j")


class OwnRollback(RollbackCase):
    def test_own_disk_rejected(self) -> None:
        """The callback runs only if a peer rejects this head's own disk, not for other link
        losses.
        """
        link = self.meet(1, 10, 2)
        self.rollback.link_down(link, Unavailable("lost"))
        self.rollback.link_down(link, OutdatedDisk("older", "head-2"))
        self.assertEqual(self.told, [])
        self.rollback.link_down(link, OutdatedDisk("older", "head-1"))
        self.assertEqual(len(self.told), 1)
