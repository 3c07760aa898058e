"""The client library: :class:`Grid` for blocking callers, :class:`GridClient` for Twisted.

``__all__`` is the whole API. The gateway, the mount and the fsspec adapter use nothing else. Each
name is imported on first use, so a command loads only the modules that it needs.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

_MODULE_OF = {
    "Accounts": "filegrid.client.accounts",
    "AnyPath": "filegrid.client.paths",
    "Attributes": "filegrid.protocol.wire.values_pb2",
    "BackedUp": "filegrid.client.backup",
    "BatchWriter": "filegrid.client.batch_writer",
    "BlockingWatch": "filegrid.client.watch",
    "Capacity": "filegrid.client.capacity",
    "Change": "filegrid.client.watch",
    "Content": "filegrid.client.content",
    "FILES_IN_FLIGHT": "filegrid.client.walking",
    "FileClient": "filegrid.client.file_client",
    "FileEditor": "filegrid.client.editor",
    "FileWriter": "filegrid.client.writer",
    "FolderPolicy": "filegrid.client.stat",
    "Grant": "filegrid.client.grants",
    "Grid": "filegrid.client.blocking",
    "GridClient": "filegrid.client.grid",
    "GridEditor": "filegrid.client.file",
    "GridReader": "filegrid.client.file",
    "GridSettings": "filegrid.client.supervision",
    "GridWriter": "filegrid.client.file",
    "KeyPage": "filegrid.client.stat",
    "MAX_BUFFERED_BYTES": "filegrid.client.write_policy",
    "NANOSECONDS": "filegrid.client.stat",
    "NewFile": "filegrid.client.batch_writer",
    "Reader": "filegrid.client.reader",
    "Runner": "filegrid.client.runner",
    "SEGMENT_BYTES": "filegrid.client.reader",
    "Share": "filegrid.client.shares",
    "Stat": "filegrid.client.stat",
    "StreamUpload": "filegrid.client.upload",
    "Synced": "filegrid.client.sync.transfer",
    "Trashed": "filegrid.client.stat",
    "Watch": "filegrid.client.watch",
    "Window": "filegrid.client.window",
    "Work": "filegrid.client.runner",
    "connect": "filegrid.client.blocking",
    "event_text": "filegrid.client.status",
    "findable": "filegrid.client.paths",
    "good_replicas": "filegrid.client.check",
    "invite": "filegrid.client.joining",
    "normal": "filegrid.client.paths",
    "revoke": "filegrid.client.joining",
    "text_of": "filegrid.client.paths",
    "visit_all": "filegrid.client.walking",
}

if TYPE_CHECKING:
    from filegrid.client.accounts import Accounts
    from filegrid.client.backup import BackedUp
    from filegrid.client.batch_writer import BatchWriter, NewFile
    from filegrid.client.blocking import Grid, connect
    from filegrid.client.capacity import Capacity
    from filegrid.client.check import good_replicas
    from filegrid.client.content import Content
    from filegrid.client.editor import FileEditor
    from filegrid.client.file import GridEditor, GridReader, GridWriter
    from filegrid.client.file_client import FileClient
    from filegrid.client.grants import Grant
    from filegrid.client.grid import GridClient
    from filegrid.client.joining import invite, revoke
    from filegrid.client.paths import AnyPath, findable, normal, text_of
    from filegrid.client.reader import SEGMENT_BYTES, Reader
    from filegrid.client.runner import Runner, Work
    from filegrid.client.shares import Share
    from filegrid.client.stat import NANOSECONDS, FolderPolicy, KeyPage, Stat, Trashed
    from filegrid.client.status import event_text
    from filegrid.client.supervision import GridSettings
    from filegrid.client.sync.transfer import Synced
    from filegrid.client.upload import StreamUpload
    from filegrid.client.walking import FILES_IN_FLIGHT, visit_all
    from filegrid.client.watch import BlockingWatch, Change, Watch
    from filegrid.client.window import Window
    from filegrid.client.write_policy import MAX_BUFFERED_BYTES
    from filegrid.client.writer import FileWriter
    from filegrid.protocol.wire.values_pb2 import Attributes
else:

    def __getattr__(name: str) -> object:
        if name not in _MODULE_OF:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        value = globals()[name] = getattr(import_module(_MODULE_OF[name]), name)
        return value


__all__ = [
    "FILES_IN_FLIGHT",
    "MAX_BUFFERED_BYTES",
    "NANOSECONDS",
    "SEGMENT_BYTES",
    "Accounts",
    "AnyPath",
    "Attributes",
    "BackedUp",
    "BatchWriter",
    "BlockingWatch",
    "Capacity",
    "Change",
    "Content",
    "FileClient",
    "FileEditor",
    "FileWriter",
    "FolderPolicy",
    "Grant",
    "Grid",
    "GridClient",
    "GridEditor",
    "GridReader",
    "GridSettings",
    "GridWriter",
    "KeyPage",
    "NewFile",
    "Reader",
    "Runner",
    "Share",
    "Stat",
    "StreamUpload",
    "Synced",
    "Trashed",
    "Watch",
    "Window",
    "Work",
    "connect",
    "event_text",
    "findable",
    "good_replicas",
    "invite",
    "normal",
    "revoke",
    "text_of",
    "visit_all",
]


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
