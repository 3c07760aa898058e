"""Print messages for the operator while a home folder is set up."""

from __future__ import annotations

import sys


def note(text: str) -> None:
    """Print a message for the operator to standard error."""
    print(text, file=sys.stderr)
