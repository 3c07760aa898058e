"""Detect a head whose disk has been rolled back to an earlier state (R3).

A disk restored from a machine snapshot or an old copy has forgotten votes, and entries that were
counted towards a majority. Only the other heads can detect this. Each remembers what its peers
reported for as long as it runs, and refuses a link to a peer that now has less. The refused head
stops.

Only reports that had to be durable count: epochs in which the head voted, granted a lease or led,
and committed entries, since others may be truncated. A head's report at startup is compared with
those of its earlier processes. This happens before its first vote, which waits for a full lease
(R5).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from google.protobuf.message import Message

from filegrid.election.quorum import Member
from filegrid.errors import GridError, OutdatedDisk
from filegrid.net.election_driver import peer_member
from filegrid.net.rpc.calls import NoService
from filegrid.net.rpc.link import Link
from filegrid.protocol.wire import election_pb2, frame_pb2

_STORED_FIRST = ("vote", "grant", "coordinator", "renewal")
"""The kinds of election messages whose sender stores the epoch before sending."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DiskProgress:
    """A lower bound on the log index and epoch stored on a head's disk."""

    log_index: int = 0
    epoch: int = 0

    def __or__(self, other: DiskProgress) -> DiskProgress:
        return DiskProgress(
            log_index=max(self.log_index, other.log_index), epoch=max(self.epoch, other.epoch)
        )

    def holds(self, other: DiskProgress) -> bool:
        return self.log_index >= other.log_index and self.epoch >= other.epoch


@dataclass(slots=True, kw_only=True)
class _PeerRecord:
    """The highest log index and epoch that a peer head has reported having on disk, both since its
    last restart and before it.
    """

    boot_count: int
    run: bytes
    reported: DiskProgress = DiskProgress()
    reported_before: DiskProgress = DiskProgress()


class RollbackDetector(NoService):
    """The detector of peer heads whose disk was restored from an older copy.

    It is also the service of the links that this head dials to its peers.

    :param name: this head's name.
    :param on_outdated: called if a peer reports that this head's disk was rolled back.
    """

    def __init__(self, name: str, on_outdated: Callable[[GridError], None]) -> None:
        self._name = name
        self._on_outdated = on_outdated
        self._known: dict[Member, _PeerRecord] = {}

    def link_up(self, link: Link) -> None:
        """Check that a connecting head has not lost log entries or epochs that it reported earlier.

        :raises OutdatedDisk: if the peer's disk has been rolled back.
        """
        hello = link.peer_hello
        assert hello is not None
        if not hello.HasField("on_disk"):
            return
        member, begins_with = peer_member(link), _progress(hello.on_disk)
        known = self._known.get(member)
        if known is None:
            known = self._known[member] = _PeerRecord(
                boot_count=hello.boot_count, run=hello.on_disk.run
            )
        is_new = hello.boot_count > known.boot_count
        reported_before = (
            known.reported_before | known.reported if is_new else known.reported_before
        )
        if not begins_with.holds(reported_before):
            raise _outdated(
                member,
                f"it has log index {begins_with.log_index} and epoch {begins_with.epoch}, but "
                f"other heads have already seen index {reported_before.log_index} and epoch "
                f"{reported_before.epoch}",
            )
        if not is_new and (hello.boot_count, hello.on_disk.run) != (known.boot_count, known.run):
            raise _outdated(
                member,
                f"its boot count is {hello.boot_count}, and other heads have already seen "
                f"{known.boot_count}",
            )
        if is_new:
            known.boot_count, known.run = hello.boot_count, hello.on_disk.run
            known.reported, known.reported_before = DiskProgress(), reported_before

    def link_down(self, link: Link, error: GridError) -> None:
        """Handle a lost link, which the peer may have refused because this head's disk is
        outdated.
        """
        if isinstance(error, OutdatedDisk) and error.subject == self._name:
            self._on_outdated(error)

    def reported_progress(self, member: Member) -> DiskProgress:
        """Return the highest log index and epoch that a head has reported to this one."""
        known = self._known.get(member)
        return DiskProgress() if known is None else known.reported | known.reported_before

    def record_progress(self, link: Link, progress: DiskProgress) -> None:
        """Record the log index and epoch that a peer reports to have on its disk."""
        hello = link.peer_hello
        known = self._known.get(peer_member(link))
        if known is None or hello is None:
            return
        if hello.boot_count == known.boot_count:
            known.reported |= progress
        else:  # a late message from an earlier process
            known.reported_before |= progress

    def record_epoch(self, link: Link, request: Message) -> None:
        """Record the epoch in a peer's election message as being on that peer's disk, if the sender
        must persist the epoch before sending such a message.
        """
        assert isinstance(request, election_pb2.ElectionMessage)
        kind = request.WhichOneof("kind")
        if kind in _STORED_FIRST:
            self.record_progress(link, DiskProgress(epoch=getattr(request, kind).epoch))


def _progress(on_disk: frame_pb2.OnDisk) -> DiskProgress:
    return DiskProgress(log_index=on_disk.log_index, epoch=on_disk.epoch)


def _outdated(member: Member, why: str) -> OutdatedDisk:
    return OutdatedDisk(
        f"the data folder looks like an older copy: {why}",
        member.name,
        advice="move the data folder aside and restart the head, which then joins as a new head",
    )
