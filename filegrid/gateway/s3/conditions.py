"""Requests that hold only for one version of an object, or for a part of it, in S3's words."""

from __future__ import annotations

import re
from datetime import datetime, timezone
from email.utils import parsedate_to_datetime
from typing import NamedTuple

from filegrid.client import Stat
from filegrid.gateway.conditions import Span, failed, wanted_span
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.properties import etag_of
from filegrid.http.messages import Headers, HttpError


class Expected(NamedTuple):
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
        """:raises S3Error: if a condition is malformed or does not hold."""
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
    """:raises S3Error: PreconditionFailed or NotModified, where a condition says so."""
    status = failed(headers, _tag(stat), stat.mtime, reads=True)
    if status == 304:
        raise S3Error("NotModified", "it is as you know it", headers={"ETag": _tag(stat)})
    if status is not None:
        raise precondition_failed()


def check_source(headers: Headers, stat: Stat) -> None:
    """The same of what is copied, where the names of the headers are longer."""
    prefix = "x-amz-copy-source-"
    own = [(name.removeprefix(prefix), text) for name, text in headers if name.startswith(prefix)]
    if failed(Headers(own), _tag(stat), stat.mtime, reads=True) is not None:
        raise precondition_failed()


def has_tag(stat: Stat, tags: str) -> bool:
    """Whether a list as in `If-Match` names this version."""
    return failed(Headers([("if-match", tags)]), _tag(stat), stat.mtime, reads=False) is None


def precondition_failed() -> S3Error:
    return S3Error("PreconditionFailed", "a condition of the request does not hold")


def read_span(headers: Headers, stat: Stat) -> Span | None:
    """Which part is asked for; None for all.

    :raises S3Error: where nothing of it is there.
    """
    try:
        return wanted_span(headers, stat.size, _tag(stat), stat.mtime)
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
