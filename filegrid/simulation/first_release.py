"""Emulate a head of release 0.1.0 by disabling the newer features of the current code.

Such a head does not announce its release and never enables newer log features. It cannot reject a
command: it treats an unknown one as a failure and continues. It rejects a database or log with a
later format version, and ignores newer fields.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from io import BytesIO
from typing import Any

from filegrid.errors import IntegrityError, UnknownRequest, UnsupportedVersion
from filegrid.head.log.journal import Journal
from filegrid.head.log.upgrade import RollingUpgrade
from filegrid.head.service import Head
from filegrid.head.state.namespace import Namespace
from filegrid.levels import FIELDS, Level, strip_to_level
from filegrid.protocol.wire import frame_pb2
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire.replication_pb2 import SnapshotPage

_LENGTH_BYTES = 4


class FirstNamespace(Namespace):
    """The namespace of an emulated 0.1.0 head."""

    def __init__(
        self, database: sqlite3.Connection, readers: sqlite3.Connection | None = None
    ) -> None:
        super().__init__(database, readers)
        if self.registers().level > Level.FIRST:
            raise UnsupportedVersion("the namespace has a newer format version")

    def apply(
        self, entries: Sequence[journal.Entry], *, hold: bool = False
    ) -> list[journal.Outcome]:
        return super().apply([_as_known(entry) for entry in entries], hold=hold)

    def replace(self, read: Callable[[int], bytes]) -> None:
        length = read(_LENGTH_BYTES)
        content = read(int.from_bytes(length, "big"))
        if SnapshotPage.FromString(content).level:
            raise IntegrityError("the state of another head has a table ''")
        begun = BytesIO(length + content)
        super().replace(lambda size: begun.read(size) or read(size))


class FirstHead(Head):
    """The service of an emulated 0.1.0 head."""

    def __init__(self, *parts: Any, journal: Journal, **others: Any) -> None:
        if any(segment.version > 1 for segment in journal._segments):
            raise UnsupportedVersion("the log has a newer format version")
        super().__init__(*parts, journal=journal, **others)
        self._context = replace(self._context, upgrade_type=_NoUpgrade)

    def _hello(self) -> frame_pb2.Hello:
        hello = super()._hello()
        for name in ("release", "log_level", "newest_version"):
            hello.ClearField(name)
        return hello


class _NoUpgrade(RollingUpgrade):
    """A stub for the rolling-upgrade logic, which release 0.1.0 lacks. It rejects commands that
    later releases added, and lets their new fields into the replicated log unchecked.
    """

    def check(self, command: journal.Command) -> None:
        if _is_later(command):
            raise UnknownRequest("this release does not support the request")

    async def raise_level(self) -> None:
        pass


def _is_later(command: journal.Command) -> bool:
    return f"Command.{command.WhichOneof('change')}" in FIELDS


def _as_known(entry: journal.Entry) -> journal.Entry:
    """Return the log entry as release 0.1.0 would interpret it."""
    if not _is_later(entry.command):
        return strip_to_level(entry, Level.FIRST)
    fault = journal.Entry()
    fault.CopyFrom(entry)
    fault.command.expire_sessions.Clear()  # expiring no sessions is a no-op
    fault.command.expire_sessions.SetInParent()
    return fault


FIRST_RELEASE: Mapping[str, Any] = {"head": FirstHead, "state": FirstNamespace}
"""Arguments that make :func:`filegrid.head.startup.open_head` open an emulated 0.1.0 head."""
