"""Answers with lists, of which nobody knows how long their paths are."""

from __future__ import annotations

from typing import Any

from google.protobuf.internal.containers import RepeatedCompositeFieldContainer

ANSWER_BYTES = 3 * 1024 * 1024
"""Of a list, but for its last entry: with all else in the answer it has to fit into a frame."""


def cut(entries: RepeatedCompositeFieldContainer[Any]) -> bool:
    """Drop the end of a list that would not fit; returns whether there was one."""
    size = 0
    for count, entry in enumerate(entries, 1):
        size += entry.ByteSize()
        if size > ANSWER_BYTES and count < len(entries):
            del entries[count:]
            return True
    return False
