"""The client library: :class:`Grid` for blocking callers, :class:`GridClient` for Twisted.

``__all__`` is the whole API. The gateway, the mount and the fsspec adapter use nothing else. Each
name is imported on first use, so a command loads only the modules that it needs.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

_MODULE_OF = {
    "Accounts": "filegrid.client.admin.accounts",
    "AnyPath": "filegrid.client.core.paths",
    "Attributes": "filegrid.protocol.wire.values_pb2",
    "BackedUp": "filegrid.client.admin.backup",
    "BatchWriter": "filegrid.client.write.batch_writer",
    "BlockingWatch": "filegrid.client.watch",
    "Capacity": "filegrid.client.admin.capacity",
    "Change": "filegrid.client.watch",
    "Content": "filegrid.client.read.content",
    "FILES_IN_FLIGHT": "filegrid.client.transfer_report",
    "FileClient": "filegrid.client.file_client",
    "FileEditor": "filegrid.client.edit.editor",
    "FileWriter": "filegrid.client.write.writer",
    "FolderPolicy": "filegrid.client.stat",
    "Grant": "filegrid.client.admin.grants",
    "Grid": "filegrid.client.blocking",
    "GridClient": "filegrid.client.grid",
    "GridEditor": "filegrid.client.file",
    "GridReader": "filegrid.client.file",
    "GridSettings": "filegrid.client.admin.operations",
    "GridWriter": "filegrid.client.file",
    "KeyPage": "filegrid.client.stat",
    "MAX_BUFFERED_BYTES": "filegrid.client.size_limits",
    "NANOSECONDS": "filegrid.client.stat",
    "NewFile": "filegrid.client.write.batch_writer",
    "Reader": "filegrid.client.read.reader",
    "Runner": "filegrid.client.core.runner",
    "SEGMENT_BYTES": "filegrid.client.read.reader",
    "Share": "filegrid.client.admin.shares",
    "Stat": "filegrid.client.stat",
    "StreamUpload": "filegrid.client.write.upload",
    "Synced": "filegrid.client.sync.transfer",
    "Trashed": "filegrid.client.stat",
    "Watch": "filegrid.client.watch",
    "Window": "filegrid.client.core.window",
    "Work": "filegrid.client.core.runner",
    "connect": "filegrid.client.blocking",
    "event_text": "filegrid.client.admin.status",
    "good_replicas": "filegrid.client.tools.fsck",
    "invite": "filegrid.client.tools.enrollment",
    "lookup_path": "filegrid.client.core.paths",
    "make_folders": "filegrid.client.local.folders",
    "normalize_path": "filegrid.client.core.paths",
    "path_text": "filegrid.client.core.paths",
    "revoke": "filegrid.client.tools.enrollment",
    "visit_all": "filegrid.client.transfer_report",
}

if TYPE_CHECKING:
    from filegrid.client.admin.accounts import Accounts
    from filegrid.client.admin.backup import BackedUp
    from filegrid.client.admin.capacity import Capacity
    from filegrid.client.admin.grants import Grant
    from filegrid.client.admin.operations import GridSettings
    from filegrid.client.admin.shares import Share
    from filegrid.client.admin.status import event_text
    from filegrid.client.blocking import Grid, connect
    from filegrid.client.core.paths import AnyPath, lookup_path, normalize_path, path_text
    from filegrid.client.core.runner import Runner, Work
    from filegrid.client.core.window import Window
    from filegrid.client.edit.editor import FileEditor
    from filegrid.client.file import GridEditor, GridReader, GridWriter
    from filegrid.client.file_client import FileClient
    from filegrid.client.grid import GridClient
    from filegrid.client.local.folders import make_folders
    from filegrid.client.read.content import Content
    from filegrid.client.read.reader import SEGMENT_BYTES, Reader
    from filegrid.client.size_limits import MAX_BUFFERED_BYTES
    from filegrid.client.stat import NANOSECONDS, FolderPolicy, KeyPage, Stat, Trashed
    from filegrid.client.sync.transfer import Synced
    from filegrid.client.tools.enrollment import invite, revoke
    from filegrid.client.tools.fsck import good_replicas
    from filegrid.client.transfer_report import FILES_IN_FLIGHT, visit_all
    from filegrid.client.watch import BlockingWatch, Change, Watch
    from filegrid.client.write.batch_writer import BatchWriter, NewFile
    from filegrid.client.write.upload import StreamUpload
    from filegrid.client.write.writer import FileWriter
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
    "good_replicas",
    "invite",
    "lookup_path",
    "make_folders",
    "normalize_path",
    "path_text",
    "revoke",
    "visit_all",
]


def __dir__() -> list[str]:
    return sorted({*globals(), *__all__})
