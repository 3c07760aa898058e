"""Convert election messages and ballots to and from protobuf (``election.proto``)."""

from __future__ import annotations

from typing import Any

from filegrid.election.messages import (
    Answer,
    Ballot,
    Coordinator,
    Election,
    LeaseGrant,
    LogPosition,
    Message,
    PreVote,
    Release,
    Renewal,
    Stale,
    TransferLeadership,
    Vote,
    VoteRequest,
)
from filegrid.election.quorum import Member
from filegrid.errors import UnsupportedVersion
from filegrid.protocol.wire import election_pb2 as wire

_FIELDS: dict[type[Message], str] = {
    Election: "election",
    Answer: "answer",
    PreVote: "pre_vote",
    VoteRequest: "vote_request",
    Vote: "vote",
    Coordinator: "coordinator",
    Renewal: "renewal",
    LeaseGrant: "grant",
    Stale: "stale",
    Release: "release",
    TransferLeadership: "transfer_leadership",
}
_CLASSES: dict[str, Any] = {field: kind for kind, field in _FIELDS.items()}


def to_wire(message: Message) -> wire.ElectionMessage:
    out = wire.ElectionMessage()
    field = getattr(out, _FIELDS[type(message)])
    field.SetInParent()  # select the oneof field even if all values are zero
    for name in message.__slots__:
        value = getattr(message, name)
        if isinstance(value, LogPosition):
            field.log.epoch, field.log.index = value.epoch, value.index
        elif isinstance(value, Member):
            field.target, field.target_incarnation = value.name, value.incarnation
        elif value is not None:
            setattr(field, name, value)
    return out


def from_wire(data: wire.ElectionMessage) -> Message:
    """Decode a message, or raise UnsupportedVersion if it is from a newer release (R24)."""
    kind = data.WhichOneof("kind")
    if kind is None:
        raise UnsupportedVersion(
            "received an election message that only a newer release understands",
            advice="run the same release on all heads and health nodes",
        )
    field = getattr(data, kind)
    values: dict[str, object] = {}
    for name in _CLASSES[kind].__slots__:
        value = getattr(field, name)
        if name == "log":
            value = LogPosition(value.epoch, value.index)
        elif name == "target":
            value = _member(value, field.target_incarnation)
        values[name] = value
    message: Message = _CLASSES[kind](**values)
    return message


def ballot_to_wire(ballot: Ballot) -> wire.Ballot:
    out = wire.Ballot(epoch=ballot.epoch, lease_seconds=ballot.lease_seconds)
    if ballot.candidate is not None:
        out.candidate = ballot.candidate.name
        out.candidate_incarnation = ballot.candidate.incarnation
    return out


def ballot_from_wire(data: wire.Ballot) -> Ballot:
    candidate = _member(data.candidate, data.candidate_incarnation)
    return Ballot(data.epoch, candidate, data.lease_seconds)


def _member(name: str, incarnation: bytes) -> Member | None:
    return Member(name, incarnation) if name else None
