"""The file in which a health node stores elections and verdicts.

Each line is one event in protobuf's JSON format, so it can be read when no node is running::

    {"kind": "KIND_ELECTION", "epoch": "3", "node": "head-2", "atMs": "1767225600123"}
"""

from __future__ import annotations

from collections.abc import Sequence

from google.protobuf import json_format
from twisted.logger import Logger

from filegrid.protocol.wire.health_pb2 import Event
from filegrid.runtime import Disk
from filegrid.storage.disk import grid_errors, read_file, replace_file

_log = Logger()


class EventLogFile:
    """Reads and writes the event file. The methods block, and are not thread-safe."""

    def __init__(self, disk: Disk, path: str) -> None:
        self._disk = disk
        self._path = path

    def read(self) -> list[Event]:
        """Return the stored events. Malformed lines are skipped, as nothing depends on them.

        :raises DiskFailed: if the file cannot be read.
        """
        with grid_errors(self._path):
            if not self._disk.exists(self._path):
                return []
            lines = read_file(self._disk, self._path).splitlines()
        events = []
        for line in lines:
            try:
                events.append(json_format.Parse(line, Event(), ignore_unknown_fields=True))
            except (json_format.ParseError, UnicodeDecodeError):
                _log.warn("{path}: skipping a malformed line: {line}", path=self._path, line=line)
        return events

    def write(self, events: Sequence[Event]) -> None:
        """Durably replace the file's contents with `events`, or raise DiskFailed."""
        lines = [json_format.MessageToJson(event, indent=None) + "\n" for event in events]
        with grid_errors(self._path):
            replace_file(self._disk, self._path, "".join(lines).encode())
