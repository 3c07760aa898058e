"""Truncate lists in responses so that they fit in one size-limited RPC message (a frame), however
long their paths are.
"""

from __future__ import annotations

from typing import Any

from google.protobuf.internal.containers import RepeatedCompositeFieldContainer

MAX_LIST_BYTES = 3 * 1024 * 1024
"""The size limit of a list, not counting its last entry. It leaves space in the frame for the rest
of the response.
"""


def truncate_to_frame(entries: RepeatedCompositeFieldContainer[Any]) -> bool:
    """Drop entries from the end of a response's list so that it fits in one RPC message, and return
    whether any were dropped.
    """
    size = 0
    for count, entry in enumerate(entries, 1):
        size += entry.ByteSize()
        if size > MAX_LIST_BYTES and count < len(entries):
            del entries[count:]
            return True
    return False
