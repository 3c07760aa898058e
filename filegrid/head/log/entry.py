"""An entry as all logs of the grid have it."""

from __future__ import annotations

from dataclasses import dataclass

from google.protobuf.message import DecodeError

from filegrid.errors import MalformedFrame
from filegrid.protocol.wire.journal_pb2 import Entry


@dataclass(slots=True)
class Logged:
    """An entry and its bytes. The leader that numbers it makes them, once: they are what is sent,
    and what every head writes to its disk."""

    entry: Entry
    data: bytes
    epoch: int
    index: int

    @classmethod
    def of(cls, entry: Entry) -> Logged:
        return cls(entry, entry.SerializeToString(), entry.epoch, entry.index)

    @classmethod
    def parse(cls, data: bytes) -> Logged:
        """:raises MalformedFrame: where this is none."""
        try:
            entry = Entry.FromString(data)
        except DecodeError as error:
            raise MalformedFrame("an entry of the log is not what it should be") from error
        return cls(entry, data, entry.epoch, entry.index)
