"""Tests for the wire encoding of election messages and ballots."""

from __future__ import annotations

from typing import get_args

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.election.codec import ballot_from_wire, ballot_to_wire, from_wire, to_wire
from filegrid.election.messages import Ballot, LogPosition, Message
from filegrid.election.quorum import Member
from filegrid.errors import UnsupportedVersion
from filegrid.protocol.wire import election_pb2 as wire

_NUMBERS = st.integers(0, 2**64 - 1)
_MEMBERS = st.builds(Member, st.text(min_size=1), st.binary())
_FIELDS = {
    "epoch": _NUMBERS,
    "sequence": _NUMBERS,
    "priority": st.integers(-(2**63), 2**63 - 1),
    "log": st.builds(LogPosition, _NUMBERS, _NUMBERS),
    "target": st.none() | _MEMBERS,
    "backs": st.booleans(),
    "lease_seconds": st.floats(0, 60),
}
_MESSAGES: st.SearchStrategy[Message] = st.sampled_from(get_args(Message)).flatmap(
    lambda kind: st.builds(kind, **{name: _FIELDS[name] for name in kind.__slots__})
)


class CodecTests(SynchronousTestCase):
    """Messages and ballots survive encoding and decoding."""

    @settings(max_examples=50, deadline=None, database=None)
    @given(message=_MESSAGES)
    def test_messages(self, message: Message) -> None:
        """Every message survives a round trip, for any field values."""
        data = to_wire(message).SerializeToString()
        self.assertEqual(from_wire(wire.ElectionMessage.FromString(data)), message)

    @settings(max_examples=20, deadline=None, database=None)
    @given(ballot=st.builds(Ballot, _NUMBERS, st.none() | _MEMBERS))
    def test_ballots(self, ballot: Ballot) -> None:
        """Every ballot survives a round trip."""
        data = ballot_to_wire(ballot).SerializeToString()
        self.assertEqual(ballot_from_wire(wire.Ballot.FromString(data)), ballot)

    def test_all_kinds(self) -> None:
        """There is one field for each kind of message."""
        kinds = wire.ElectionMessage.DESCRIPTOR.oneofs_by_name["kind"].fields
        self.assertEqual(len(kinds), len(get_args(Message)))

    def test_newer_release(self) -> None:
        """An unknown kind of message raises UnsupportedVersion (R24)."""
        self.assertRaises(UnsupportedVersion, from_wire, wire.ElectionMessage())
