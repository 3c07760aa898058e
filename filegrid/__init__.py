"""FileGrid: a fast, replicated, self-hosted file store that tolerates unreliable machines.

>>> import filegrid
>>> with filegrid.connect("grid.toml") as grid:  # doctest: +SKIP
...     grid.put("local.bin", "/remote.bin")
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from filegrid.errors import (
    AlreadyExists,
    Busy,
    Cancelled,
    ContentCollected,
    DeadlineExceeded,
    DiskFailed,
    FolderNotEmpty,
    GridError,
    HistoryGone,
    IntegrityError,
    InternalError,
    InvalidPath,
    InvalidRequest,
    IsAFolder,
    NoSpace,
    NoSuchPath,
    NotAFolder,
    NotPermitted,
    OutcomeUnknown,
    SourceChanged,
    Unavailable,
    UnsupportedVersion,
    VersionConflict,
    WrongGrid,
)

if TYPE_CHECKING:
    from filegrid.client import (
        BackedUp,
        BlockingWatch,
        Capacity,
        Change,
        FolderPolicy,
        Grant,
        Grid,
        GridEditor,
        GridReader,
        GridWriter,
        KeyPage,
        Share,
        Stat,
        Synced,
        Trashed,
    )
else:

    def __getattr__(name: str) -> object:
        """Import the client's types on first use: the services and the command do not need them."""
        if name not in __all__:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        from filegrid import client

        return getattr(client, name)


__version__ = "0.3.0"

__all__ = [
    "AlreadyExists",
    "BackedUp",
    "BlockingWatch",
    "Busy",
    "Cancelled",
    "Capacity",
    "Change",
    "ContentCollected",
    "DeadlineExceeded",
    "DiskFailed",
    "FolderNotEmpty",
    "FolderPolicy",
    "Grant",
    "Grid",
    "GridEditor",
    "GridError",
    "GridReader",
    "GridWriter",
    "HistoryGone",
    "IntegrityError",
    "InternalError",
    "InvalidPath",
    "InvalidRequest",
    "IsAFolder",
    "KeyPage",
    "NoSpace",
    "NoSuchPath",
    "NotAFolder",
    "NotPermitted",
    "OutcomeUnknown",
    "Share",
    "SourceChanged",
    "Stat",
    "Synced",
    "Trashed",
    "Unavailable",
    "UnsupportedVersion",
    "VersionConflict",
    "WrongGrid",
    "__version__",
    "connect",
]


def connect(
    config: str | os.PathLike[str] | None = None, *, timeout_seconds: float | None = None
) -> Grid:
    """Connect to a grid and return a blocking client, which is also a context manager.

    :param config: the path of the client configuration file. By default it is looked up as the
        command does: $FILEGRID_GRID, then ./grid.toml, then ~/.config/filegrid/grid.toml.
    :param timeout_seconds: how long an operation may go without progress before it fails. The
        default is ``client.timeout_seconds`` in the file, or 30.
    :returns: a :class:`Grid`.
    :raises NoSuchPath: if no configuration file is found.
    :raises NotPermitted: if the certificates that the file names cannot be used.

    >>> with connect("grid.toml") as grid:  # doctest: +SKIP
    ...     grid.put("local.bin", "/remote.bin")
    """
    # Imported late: the services import this package too, and must not load the client or a
    # reactor.
    from filegrid.client.blocking import connect as connect_blocking

    return connect_blocking(config, timeout_seconds=timeout_seconds)
