"""Singular and plural forms for the counts in status messages and events."""

from __future__ import annotations


def plural(count: int, one: str, many: str = "") -> str:
    """Return a count with the matching words: "1 chunk has", or "2 chunks have".

    :param many: the plural form; by default `one` with an "s" appended.
    """
    return f"{count} {one if count == 1 else many or one + 's'}"
