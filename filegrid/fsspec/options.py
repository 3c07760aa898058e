"""Select the client's options from the keyword arguments of an fsspec call.

Libraries pass arguments that are meant for other file systems, and fsspec expects those to be
ignored. An option that FileGrid knows is never ignored: it is applied or rejected.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping
from difflib import get_close_matches
from typing import Any

from filegrid.errors import InvalidRequest

APPEND = frozenset({"replication"})
WRITE = APPEND | {"overwrite", "content_type", "metadata", "if_version"}
OPEN = WRITE | {"chunk_bytes"}
PUT = WRITE | {"noted"}
GET = frozenset({"overwrite"})
MOVE = frozenset({"overwrite", "if_version", "if_target_version"})
COPY = WRITE | MOVE
REMOVE = frozenset({"now", "if_version"})

_KNOWN = OPEN | PUT | COPY | REMOVE


def select(given: Mapping[str, Any], supported: frozenset[str]) -> dict[str, Any]:
    """Return the `supported` options in `given`, and warn of arguments that look misspelled.

    Where `overwrite` is supported, it defaults to true, as everywhere in fsspec.

    :raises InvalidRequest: if one of FileGrid's options does not apply to this operation.
    """
    options = {"overwrite": True} if "overwrite" in supported else {}
    for name, value in given.items():
        if name in supported:
            options[name] = value
        elif name in _KNOWN:
            if value is not None:
                raise InvalidRequest(f"this operation does not support the option {name}")
        elif similar := get_close_matches(name.lower(), supported, n=1, cutoff=0.85):
            warnings.warn(f"ignoring {name}; did you mean {similar[0]}?", stacklevel=3)
    return options


def with_mode(mode: str, given: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options `given`, adding ``overwrite=False`` if fsspec's write `mode` is
    "create".
    """
    if mode not in ("overwrite", "create"):
        raise InvalidRequest(f"mode must be 'overwrite' or 'create', not {mode!r}")
    return {**given, "overwrite": False} if mode == "create" else {**given}
