"""Evaluate S3 preconditions and byte ranges, and report failures as S3 errors."""

from __future__ import annotations

import re
from datetime import datetime, timezone
from email.utils import parsedate_to_datetime
from typing import NamedTuple

from filegrid.client import Stat
from filegrid.gateway.conditions import Span, precondition_status, requested_span
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.properties import etag_of
from filegrid.http.messages import Headers, HttpError


class DeleteConditions(NamedTuple):
    """The conditions of a deletion, as the client wrote them. None means no condition.

    :ivar etags: a list as in `If-Match`.
    """

    etags: str | None
    size: str | None
    modified: str | None

    @property
    def is_conditional(self) -> bool:
        return any(one is not None for one in self)

    def check(self, stat: Stat) -> None:
        """Check the conditions against an object.

        :raises S3Error: if a condition is malformed or does not hold.
        """
        if self.size is not None and not re.fullmatch("[0-9]{1,19}", self.size):
            raise S3Error("InvalidArgument", f"{self.size[:60]!r} is not a size in bytes")
        if (
            (self.etags is not None and not has_tag(stat, self.etags))
            or (self.size is not None and int(self.size) != stat.size)
            or (self.modified is not None and parse_seconds(self.modified) != int(stat.mtime))
        ):
            raise precondition_failed()


def parse_seconds(text: str) -> int:
    """Return an HTTP date or an ISO 8601 time as whole seconds since 1970.

    :raises S3Error: if the text is neither.
    """
    try:
        if text[:4].isdigit():
            moment = datetime.fromisoformat(text.replace("Z", "+00:00"))
        else:
            moment = parsedate_to_datetime(text)
        return int(moment.replace(tzinfo=moment.tzinfo or timezone.utc).timestamp())
    except (ValueError, OverflowError):
        raise S3Error("InvalidArgument", f"{text[:60]!r} is not a valid time") from None


def check_read(headers: Headers, stat: Stat) -> None:
    """Check the preconditions of a read.

    :raises S3Error: PreconditionFailed or NotModified if one fails.
    """
    status = precondition_status(headers, _tag(stat), stat.mtime, reads=True)
    if status == 304:
        raise S3Error(
            "NotModified", "the object has not been modified", headers={"ETag": _tag(stat)}
        )
    if status is not None:
        raise precondition_failed()


def check_source(headers: Headers, stat: Stat) -> None:
    """Check the ``x-amz-copy-source-if-*`` preconditions against the source of a copy."""
    prefix = "x-amz-copy-source-"
    own = [(name.removeprefix(prefix), text) for name, text in headers if name.startswith(prefix)]
    if precondition_status(Headers(own), _tag(stat), stat.mtime, reads=True) is not None:
        raise precondition_failed()


def has_tag(stat: Stat, tags: str) -> bool:
    """Return whether a list of ETags, as in `If-Match`, matches the object."""
    return (
        precondition_status(Headers([("if-match", tags)]), _tag(stat), stat.mtime, reads=False)
        is None
    )


def precondition_failed() -> S3Error:
    return S3Error("PreconditionFailed", "a precondition of the request failed")


def read_span(headers: Headers, stat: Stat) -> Span | None:
    """Return the requested byte range, or None for the whole object.

    :raises S3Error: if the range lies outside the object.
    """
    try:
        return requested_span(headers, stat.size, _tag(stat), stat.mtime)
    except HttpError as error:
        raise S3Error(
            "InvalidRange",
            error.what,
            {"RangeRequested": headers.get("range") or "", "ActualObjectSize": str(stat.size)},
            dict(error.headers),
        ) from None


def copy_span(headers: Headers, source: Stat) -> Span | None:
    """Return the range of the source that UploadPartCopy asks for, or None for all of it.

    :raises S3Error: if the range is malformed or, unlike in a read, ends beyond the source.
    """
    text = headers.get("x-amz-copy-source-range")
    if not text:
        return None
    span = read_span(Headers([("range", text)]), source)
    if span is None:
        raise S3Error("InvalidArgument", "x-amz-copy-source-range must be bytes=FIRST-LAST")
    last = text.rpartition("-")[2].strip()
    if last and int(last) >= source.size:
        raise S3Error(
            "InvalidRange", f"the range {text} ends beyond the source of {source.size} bytes"
        )
    return span


def _tag(stat: Stat) -> str:
    return f'"{etag_of(stat)}"'
