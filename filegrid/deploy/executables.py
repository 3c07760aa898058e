"""How this installation starts its other programs.

In an environment of Python they are files beside each other. The one file that `make dist` builds
is all of them, by its first argument (deploy/one_file/main.py).
"""

from __future__ import annotations

import os
import sys
from pathlib import Path


def one_file() -> str | None:
    """Where that file is, which we run from; None in an environment of Python."""
    if not getattr(sys, "frozen", False):
        return None
    return os.environ.get("FILEGRID_FILE", sys.executable)  # its launcher says so


def twistd() -> list[str]:
    """What runs the services."""
    file = one_file()
    return [file, "twistd"] if file else [str(Path(sys.executable).parent / "twistd")]
