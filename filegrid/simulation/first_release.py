"""A head of the first release: the code of this one, without what that one did not know.

It says nothing of its release, and never raises the log's level. It cannot refuse a command: what
it does not know is a fault to it, after which it goes on. It refuses a state and a log of later
versions, and ignores fields that came later.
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
    """Its state."""

    def __init__(
        self, database: sqlite3.Connection, readers: sqlite3.Connection | None = None
    ) -> None:
        super().__init__(database, readers)
        if self.registers().level > Level.FIRST:
            raise UnsupportedVersion("the namespace has a later version")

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
    """Its service."""

    def __init__(self, *parts: Any, journal: Journal, **others: Any) -> None:
        if any(segment.version > 1 for segment in journal._segments):
            raise UnsupportedVersion("the log has a later version")
        super().__init__(*parts, journal=journal, **others)
        self._context = replace(self._context, upgrade_type=_NoUpgrade)

    def _hello(self) -> frame_pb2.Hello:
        hello = super()._hello()
        for name in ("release", "log_level", "newest_version"):
            hello.ClearField(name)
        return hello


class _NoUpgrade(RollingUpgrade):
    """What a client of a later release asks for is not known; new fields go into the log unseen."""

    def check(self, command: journal.Command) -> None:
        if _is_later(command):
            raise UnknownRequest("a request that this release does not know")

    async def turn(self) -> None:
        pass


def _is_later(command: journal.Command) -> bool:
    return f"Command.{command.WhichOneof('change')}" in FIELDS


def _as_known(entry: journal.Entry) -> journal.Entry:
    """The entry as that release sees it."""
    if not _is_later(entry.command):
        return strip_to_level(entry, Level.FIRST)
    fault = journal.Entry()
    fault.CopyFrom(entry)
    fault.command.expire_sessions.Clear()  # of none: it changes nothing
    fault.command.expire_sessions.SetInParent()
    return fault


FIRST_RELEASE: Mapping[str, Any] = {"head": FirstHead, "state": FirstNamespace}
"""For :func:`filegrid.head.startup.open_head`."""
