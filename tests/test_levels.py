"""Tests for :mod:`filegrid.levels`."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from google.protobuf.descriptor import Descriptor
from twisted.trial.unittest import SynchronousTestCase

from filegrid import levels
from filegrid.errors import UnsupportedVersion
from filegrid.levels import FIELDS, LATEST, RELEASES, Level
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire

RELEASED = Path(__file__).with_name("released_log_fields.txt")
"""The fields that the last release may write to its log, one per line. Regenerate the file for each
release with ``python -m tests.test_levels``.
"""


def fields(kind: Descriptor, new: frozenset[str] = frozenset()) -> Iterator[str]:
    """Yield the names of a message's fields recursively, as in `FIELDS`, without descending into
    `new`.
    """
    for field in kind.fields:
        name = field.full_name.removeprefix("filegrid.wire.")
        yield name
        if field.message_type is not None and name not in new:
            yield from fields(field.message_type, new)


class Fields(SynchronousTestCase):
    def test_each_has_a_level(self) -> None:
        """Every log field added since the last release declares the feature level that it
        requires.
        """
        named = frozenset(FIELDS)
        released = {*RELEASED.read_text().split()}
        found = set(fields(journal.Entry.DESCRIPTOR, named - released))
        self.assertEqual(found - named - released, set())
        self.assertEqual(named - found, set())
        self.assertEqual(set(RELEASES), set(Level))


class FeatureGates(SynchronousTestCase):
    """Feature gates, with a deeply nested field patched to require the latest level."""

    def setUp(self) -> None:
        self.patch(levels, "FIELDS", {"ChunkRef.digest": LATEST, "Command.note": LATEST})
        levels._has_gated_fields.cache_clear()
        self.addCleanup(levels._has_gated_fields.cache_clear)
        chunks = [wire.ChunkRef(id=b"1", digest=b"d"), wire.ChunkRef(id=b"2")]
        publish = wire.Publish(path="/f", chunks=chunks)
        self.entry = journal.Entry(index=7, command=journal.Command(publish=publish))

    def test_required_level(self) -> None:
        """Only fields that are set raise the required level."""
        self.assertEqual(levels.required_level(self.entry), LATEST)
        self.entry.command.publish.chunks[0].ClearField("digest")
        self.assertEqual(levels.required_level(self.entry), Level.FIRST)
        note = journal.Command(note=journal.Note())
        self.assertEqual(levels.required_level(note), LATEST)

    def test_stripped(self) -> None:
        """Fields above the log's level are stripped from a copy, so that every head applies the
        same entry.
        """
        before = self.entry.SerializeToString()
        earlier = levels.strip_to_level(self.entry, LATEST - 1)
        self.assertEqual(earlier.index, 7)
        self.assertEqual([one.id for one in earlier.command.publish.chunks], [b"1", b"2"])
        self.assertEqual([one.digest for one in earlier.command.publish.chunks], [b"", b""])
        self.assertEqual(self.entry.SerializeToString(), before)  # the original is shared
        self.assertIs(levels.strip_to_level(self.entry, LATEST), self.entry)

    def test_unsupported(self) -> None:
        """A newer level or an unknown command raises UnsupportedVersion; for a level, the error
        names the release to install.
        """
        later = journal.RaiseLevel(level=LATEST + 1, release="9.9")
        entry = journal.Entry(index=7, command=journal.Command(raise_level=later))
        error = self.assertRaises(UnsupportedVersion, levels.check_entry_supported, entry)
        self.assertIn("install release 9.9", str(error))
        self.assertRaises(UnsupportedVersion, levels.check_entry_supported, journal.Entry(index=7))
        levels.check_entry_supported(self.entry)


if __name__ == "__main__":
    RELEASED.write_text(
        "".join(f"{name}\n" for name in sorted({*fields(journal.Entry.DESCRIPTOR)}))
    )
