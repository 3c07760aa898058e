"""A log entry together with its serialized form."""

from __future__ import annotations

from dataclasses import dataclass

from google.protobuf.message import DecodeError

from filegrid.errors import MalformedFrame
from filegrid.protocol.wire.journal_pb2 import Entry


@dataclass(slots=True)
class EncodedEntry:
    """A log entry and its bytes. The leader serializes it once, for all messages and disks."""

    entry: Entry
    data: bytes
    epoch: int
    index: int

    @classmethod
    def of(cls, entry: Entry) -> EncodedEntry:
        return cls(entry, entry.SerializeToString(), entry.epoch, entry.index)

    @classmethod
    def parse(cls, data: bytes) -> EncodedEntry:
        """Parse a serialized entry, or raise MalformedFrame."""
        try:
            entry = Entry.FromString(data)
        except DecodeError as error:
            raise MalformedFrame("a log entry is malformed") from error
        return cls(entry, data, entry.epoch, entry.index)
