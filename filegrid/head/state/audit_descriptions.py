"""Describe administrative commands for the audit log."""

from __future__ import annotations

from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.message import Message

UNAUDITED = frozenset({"open_session", "close_session", "stage_chunks"})
"""Client commands that are not audited, because they change nothing that other clients see."""

MAX_TEXT = 1000
"""The longest description in characters. A command can name a million items, and its audit record
must fit in a response.
"""

_PUBLIC_FIELDS = frozenset(
    {
        *("name", "names", "who", "role", "right", "address", "servers", "standing"),
        *("replication", "spread", "trash_seconds", "quota_bytes", "quota_files", "unset"),
        *("trash_ids", "level", "release", "share"),
    }
)
"""The command fields that are safe to publish. Any other field may hold a secret."""


def describe(change: Message) -> tuple[str, str]:
    """Return a command's path, if it has one, and its public fields as text."""
    pairs = [
        f"{field.name}={_text(field, value)}"
        for field, value in change.ListFields()
        if field.name in _PUBLIC_FIELDS
    ]
    text = " ".join(pairs)
    if len(text) > MAX_TEXT:
        text = f"{text[:MAX_TEXT]}..."
    return getattr(change, "path", ""), text


def _text(field: FieldDescriptor, value: Any) -> str:
    values = value if field.is_repeated else [value]
    if field.enum_type is not None:  # STANDING_DRAINING is "draining"
        names = [field.enum_type.values_by_number[one].name for one in values]
        values = [name.removeprefix(f"{field.name.upper()}_").lower() for name in names]
    return ",".join(map(str, values))
