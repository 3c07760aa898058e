"""Locate the other programs of this installation.

In a Python environment, they are separate files in one folder. The single-file executable that
`make dist` builds contains them all, and selects one by its first argument
(deploy/one_file/main.py).
"""

from __future__ import annotations

import os
import sys
from pathlib import Path


def one_file() -> str | None:
    """Return the path of the running single-file executable, or None in a Python environment."""
    if not getattr(sys, "frozen", False):
        return None
    return os.environ.get("FILEGRID_FILE", sys.executable)  # set by the launcher


def twistd() -> list[str]:
    """Return the command that runs twistd."""
    file = one_file()
    return [file, "twistd"] if file else [str(Path(sys.executable).parent / "twistd")]
