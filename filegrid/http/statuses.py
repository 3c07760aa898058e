"""Map grid errors to HTTP responses."""

from __future__ import annotations

import math

from filegrid import errors
from filegrid.errors import GridError, one_line, printable
from filegrid.http.messages import Answer, HttpError

STATUSES: dict[type[GridError], int] = {
    errors.InvalidRequest: 400,
    errors.NotPermitted: 403,
    errors.NoSuchPath: 404,
    errors.AlreadyExists: 409,
    errors.FolderNotEmpty: 409,
    errors.IsAFolder: 409,
    errors.NotAFolder: 409,
    errors.ContentCollected: 410,
    errors.VersionConflict: 412,
    errors.SourceChanged: 409,
    errors.Busy: 503,
    errors.Unavailable: 503,
    errors.DeadlineExceeded: 504,
    errors.OutcomeUnknown: 504,
    errors.NoSpace: 507,
    errors.UnknownRequest: 501,
    errors.UnsupportedVersion: 501,
    GridError: 500,
}
"""The HTTP status of each grid error. Unlisted classes use the status of their nearest base
class.
"""


def status_of(error: GridError) -> int:
    """Return the HTTP status for a grid error."""
    return next(STATUSES[kind] for kind in type(error).__mro__ if kind in STATUSES)


def answer_to(error: HttpError | GridError) -> Answer:
    """Return an error as a one-line text response, with `Retry-After` if a retry may succeed."""
    headers = [("Content-Type", "text/plain; charset=utf-8"), ("X-Content-Type-Options", "nosniff")]
    if isinstance(error, HttpError):
        status, text = error.status, error.what
        headers += error.headers
    else:
        status, text = status_of(error), one_line(error)
        if status == 503:
            headers.append(("Retry-After", str(max(1, math.ceil(error.retry_after_seconds)))))
    # Escape control characters: curl prints this on a terminal, and it may contain any file name.
    body = f"{printable(text)}\n".encode("utf-8", "replace")
    return Answer(status=status, headers=headers, body=body)
