"""What operators did to the grid itself, in words: for the history of changes."""

from __future__ import annotations

from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

UNTOLD = frozenset({"open_session", "close_session", "stage_chunks"})
"""Commands of clients that change nothing for others."""

MAX_TEXT = 1000
"""Characters: one change may name a million things, and has to fit into an answer."""

_TOLD = frozenset(
    {
        *("name", "names", "who", "role", "right", "address", "servers", "standing"),
        *("replication", "spread", "trash_seconds", "quota_bytes", "quota_files", "unset"),
        *("trash_ids", "level", "release", "share"),
    }
)
"""Fields of commands that anybody may read: no other is ever told, as it may be a secret."""


def describe(change: Message) -> tuple[str, str]:
    """The path that a command is about, where there is one, and what else it says."""
    said = [
        f"{field.name}={_text(field, value)}"
        for field, value in change.ListFields()
        if field.name in _TOLD
    ]
    text = " ".join(said)
    if len(text) > MAX_TEXT:
        text = f"{text[:MAX_TEXT]}..."
    return getattr(change, "path", ""), text


def _text(field: FieldDescriptor, value: Any) -> str:
    values = value if field.is_repeated else [value]
    if field.enum_type is not None:  # STANDING_DRAINING is "draining"
        names = [field.enum_type.values_by_number[one].name for one in values]
        values = [name.removeprefix(f"{field.name.upper()}_").lower() for name in names]
    return ",".join(map(str, values))
