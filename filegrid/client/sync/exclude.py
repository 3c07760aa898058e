"""Exclude patterns for sync, which follow the most common forms of rsync's patterns:

========== =======================================================================================
`*.tmp`    any entry with a matching name, at any depth
`cache/`   only folders, including their contents
`/build`   only directly in the synced folder
`doc/*.ps` any entry whose path ends with this pattern
`a/**`     everything below `a`, but not `a`
========== =======================================================================================

`*` matches any text without a slash, `**` any text, `?` one character, `[a-z]` one of a set,
`[!a-z]` one outside a set, and `[[:alpha:]]` one of a class. In a pattern that has a wildcard, a
backslash escapes the next character.
"""

from __future__ import annotations

import re
import string
from collections.abc import Sequence

from filegrid.errors import InvalidRequest

_TOKENS = re.compile(
    r"(?P<inside>/\*\*\*$)|(?P<deep>\*\*+)|(?P<any>\*)|(?P<one>\?)"
    r"|\[(?P<other>[!^]?)(?P<set>\]?(?:\[:[a-z]+:\]|[^\]])*)\]|\\(?P<plain>.)|(?P<letter>.)",
    re.DOTALL,
)

_WILD = re.compile(r"[*?\[]")

_CLASSES = {
    "alnum": "0-9A-Za-z",
    "alpha": "A-Za-z",
    "digit": "0-9",
    "lower": "a-z",
    "punct": re.escape(string.punctuation),
    "space": r"\s",
    "upper": "A-Z",
    "xdigit": "0-9A-Fa-f",
}


class Excludes:
    """A set of exclude patterns. An empty set is false.

    :raises InvalidRequest: if a pattern is invalid.
    """

    def __init__(self, patterns: Sequence[str] = ()) -> None:
        self._folders = _any_of(patterns)
        files = (one[:-1] if one.endswith("/***") else one for one in patterns)
        self._files = _any_of([one for one in files if not one.endswith("/")])

    def __bool__(self) -> bool:
        return self._folders is not None

    def match(self, path: str, *, is_folder: bool) -> bool:
        """Return whether a path is excluded.

        :param path: relative to the synced folder, without leading or trailing slashes.
        """
        pattern = self._folders if is_folder else self._files
        return pattern is not None and pattern.fullmatch(path) is not None


def literal_pattern(path: str) -> str:
    """Return the pattern that matches only `path`, which is relative to the synced folder."""
    return "/" + (re.sub(r"[*?\[\\]", r"\\\g<0>", path) if _WILD.search(path) else path)


def _any_of(patterns: Sequence[str]) -> re.Pattern[str] | None:
    if not patterns:
        return None
    try:
        return re.compile("|".join(f"(?:{_regex(one)})" for one in patterns), re.DOTALL)
    except re.error as error:
        raise InvalidRequest(f"invalid exclude pattern: {error}", " ".join(patterns)) from None


def _regex(pattern: str) -> str:
    body = pattern.removesuffix("/")
    if not body.strip("/"):
        raise InvalidRequest(
            "the exclude pattern is empty or consists only of slashes", pattern or "''"
        )
    start = "" if body.startswith("/") else "(?:.*/)?"
    body = body.removeprefix("/")
    return start + (_TOKENS.sub(_translated, body) if _WILD.search(body) else re.escape(body))


def _translated(token: re.Match[str]) -> str:
    if token["inside"]:  # the folder and everything below it
        return "(?:/.*)?"
    if token["deep"]:
        return ".*"
    if token["any"]:
        return "[^/]*"
    if token["one"]:
        return "[^/]"
    if token["set"] is not None:
        letters = re.sub(r"\[:([a-z]+):\]|[\\\[&~|]", _in_set, token["set"])
        if letters.startswith("]"):
            letters = "\\" + letters
        return f"(?!/)[{'^' if token['other'] else ''}{letters}]"
    return re.escape(token["plain"] or token["letter"])


def _in_set(found: re.Match[str]) -> str:
    if found[1] is None:
        return "\\" + found[0]
    if found[1] not in _CLASSES:
        raise InvalidRequest("unknown character class in an exclude pattern", found[0])
    return _CLASSES[found[1]]


NOTHING = Excludes()
