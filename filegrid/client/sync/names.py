"""Convert between local file names, which are bytes, and grid names, which are UTF-8.

A byte that is not valid UTF-8 becomes ``\u201b`` and two hexadecimal digits: ``caf\\xe9`` is
``caf\u201bE9`` in the grid. Other names are the same on both sides. If a name only looks escaped,
its escape character is itself escaped, so the mapping is one-to-one.
"""

from __future__ import annotations

import os
import re

MARK = "\u201b"
"""The escape character, a quotation mark that is very rare in file names."""

_FOREIGN = re.compile("[\udc80-\udcff]")
"""The surrogates with which Python represents bytes that are not valid UTF-8."""

_ESCAPED = re.compile(f"{MARK}([89A-F][0-9A-F])")


def grid_name(local: str) -> str:
    """Return the grid name for a local file name, as Python decoded it."""
    if local.isascii() or (MARK not in local and _FOREIGN.search(local) is None):
        return local
    plain = _ESCAPED.sub(lambda found: _escaped(MARK) + found[1], local)
    return _FOREIGN.sub(lambda found: _escaped(found[0]), plain)


def local_name(name: str) -> str:
    """Invert :func:`grid_name`. A name that it cannot have produced is returned unchanged."""
    if MARK not in name:
        return name
    data = _ESCAPED.sub(lambda found: chr(0xDC00 + int(found[1], 16)), name)
    found = os.fsdecode(os.fsencode(data))  # adjacent bytes may form a valid character
    return found if grid_name(found) == name else name


def _escaped(text: str) -> str:
    return "".join(f"{MARK}{byte:02X}" for byte in os.fsencode(text))
