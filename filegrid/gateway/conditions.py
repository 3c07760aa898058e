"""Evaluate conditional and range requests (RFC 9110, sections 13 and 14).

This module does no I/O. Entity tags include their quotes, as in headers.
"""

from __future__ import annotations

import re
from datetime import timezone
from email.utils import formatdate, parsedate_to_datetime
from typing import NamedTuple

from filegrid.http.messages import Headers, HttpError

_TAG = re.compile(r'(?:W/)?"[^"]*"|[^",\s]+')
"""Matches an entity tag. Unquoted tags are accepted because some S3 clients send them."""
_RANGE = re.compile(r"bytes=[ \t]*([0-9]{0,30})-([0-9]{0,30})[ \t]*", re.IGNORECASE)


class Span(NamedTuple):
    """A byte range of a file, from `start` up to but excluding `end`."""

    start: int
    end: int


def precondition_status(
    headers: Headers, tag: str | None, modified: float, *, reads: bool
) -> int | None:
    """Evaluate a request's preconditions. Return 412 or 304 if one fails, or None to proceed.

    :param tag: the file's entity tag, or None if the file does not exist.
    :param modified: the file's modification time, in seconds since 1970.
    :param reads: whether the request is GET or HEAD.
    """
    if (wanted := headers.get("if-match")) is not None:
        is_changed = not _matches(wanted, tag, strong=True)
    else:
        last = _date(headers, "if-unmodified-since")
        is_changed = tag is not None and last is not None and int(modified) > last
    if is_changed:
        return 412
    if (unwanted := headers.get("if-none-match")) is not None:
        is_known = _matches(unwanted, tag, strong=False)
    else:
        since = _date(headers, "if-modified-since") if reads else None
        is_known = tag is not None and since is not None and int(modified) <= since
    if is_known:
        return 304 if reads else 412
    return None


def folder_precondition_status(headers: Headers, *, reads: bool) -> int | None:
    """Evaluate the preconditions of a request for an existing folder. Return 412 or 304 if one
    fails, or None to proceed.

    A folder's version and time do not change with its contents, so it has neither an entity tag
    nor a date to compare. Only ``*`` matches it.

    :raises HttpError: 400 for If-Unmodified-Since, which would pass although files have changed.
    """
    wanted = headers.get("if-match")
    if wanted is None and "if-unmodified-since" in headers:
        raise HttpError(400, "If-Unmodified-Since is supported for files, but not for folders")
    if wanted not in (None, "*"):
        return 412
    if headers.get("if-none-match") == "*":
        return 304 if reads else 412
    return None


def requested_span(headers: Headers, size: int, tag: str, modified: float) -> Span | None:
    """Return the byte range that a GET requests, or None for the whole file.

    A request for several ranges gets the whole file.

    :raises HttpError: 416 if the range lies outside the file.
    """
    found = _RANGE.fullmatch(headers.get("range") or "")
    if found is None or not _if_range_matches(headers, tag, modified):
        return None
    first, last = found[1], found[2]
    if first and last and int(first) > int(last):
        return None
    if first:
        span = Span(int(first), min(size, int(last) + 1) if last else size)
    elif last:
        span = Span(max(0, size - int(last)), size)
    else:
        return None
    if span.start >= span.end:
        raise HttpError(
            416,
            f"the requested range is outside the file, which has {size} bytes",
            [("Content-Range", f"bytes */{size}")],
        )
    return span


def http_date(seconds: float) -> str:
    """Format a time as an HTTP date, as in Last-Modified."""
    return formatdate(int(seconds), usegmt=True)


def _if_range_matches(headers: Headers, tag: str, modified: float) -> bool:
    """Return whether the If-Range header is absent or matches the file."""
    validator = headers.get("if-range")
    if validator is None:
        return True
    if validator.startswith(('"', "W/")):
        return _matches(validator, tag, strong=True)
    return _date(headers, "if-range") == int(modified)


def _matches(wanted: str, tag: str | None, *, strong: bool) -> bool:
    if tag is None:
        return False
    if wanted.strip() == "*":
        return True
    if strong and tag.startswith("W/"):
        return False
    bare = tag.removeprefix("W/").strip('"')
    return any(
        one.removeprefix("W/").strip('"') == bare and not (strong and one.startswith("W/"))
        for one in _TAG.findall(wanted)
    )


def _date(headers: Headers, name: str) -> int | None:
    """Parse a date header. Return None if it is missing or invalid."""
    try:
        found = parsedate_to_datetime(headers.get(name) or "")
    except (TypeError, ValueError, IndexError, OverflowError):
        return None
    return int((found if found.tzinfo else found.replace(tzinfo=timezone.utc)).timestamp())
