"""Start-up checks for the platform features that services need and pip cannot install.

Optional features, such as O_DIRECT and the flags of pwritev2, have fallbacks where they are used.
"""

from __future__ import annotations

import os
import sqlite3
import sys

from filegrid.errors import GridError

MIN_SQLITE = (3, 26)
"""The oldest supported SQLite, which is that of RHEL 8. It has no RETURNING, no UPDATE FROM and at
most 999 bound variables.
"""

_OS_FUNCTIONS = ("fdatasync", "posix_fadvise", "posix_fallocate", "pwritev")
"""The functions of :mod:`os` that services require. Python has them only if the C library that it
was built with does.
"""


def check_system() -> None:
    """Check that a service can run on this operating system and this build of Python.

    :raises GridError: naming the missing features.
    """
    if not sys.platform.startswith("linux"):
        raise GridError(f"FileGrid services run only on Linux, and this system is {sys.platform}")
    missing = [f"os.{name}" for name in _OS_FUNCTIONS if not hasattr(os, name)]
    if missing:
        raise GridError(
            f"this build of Python lacks {', '.join(missing)}",
            sys.executable,
            advice="use the Python of your distribution or of conda-forge",
        )


def check_sqlite() -> None:
    """Check that the SQLite library can run the statements of a head.

    :raises GridError: if it is older than :data:`MIN_SQLITE`.
    """
    if sqlite3.sqlite_version_info < MIN_SQLITE:
        needed = ".".join(map(str, MIN_SQLITE))
        raise GridError(
            f"a head needs SQLite {needed} or later, and this Python has {sqlite3.sqlite_version}",
            sys.executable,
            advice="upgrade SQLite, or use the Python of conda-forge",
        )
