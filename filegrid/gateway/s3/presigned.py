"""Headers that presigned URLs carry as query parameters.

Some SDKs move the headers of a request into its query when they presign it, so that the holder of
the URL does not have to send them. The signature covers them there.
"""

from __future__ import annotations

import re
from dataclasses import replace

from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.target import Target
from filegrid.http.messages import Headers, Request

_SIGNATURE = frozenset(
    f"x-amz-{name}"
    for name in ("algorithm", "credential", "date", "expires", "signature", "signedheaders")
)
_STANDARD = frozenset({"cache-control", "content-md5", "content-type"})
"""Standard headers that version 2 of the JavaScript SDK also moves into the query of a presigned
URL.
"""

_PLACEHOLDER = ("x-amz-checksum-crc32", "AAAAAA==")
"""The CRC32 of an empty body. Version 3 of the JavaScript SDK puts it into every presigned upload
URL, before the body is known, so it makes no claim about the body."""

_NAME = re.compile(r"[!#$%&'*+\-.^_`|~0-9a-z]+")


def with_query_headers(request: Request, target: Target) -> tuple[Request, Target]:
    """Move headers from the query to the request, and drop the parameters of the signature.

    Call this after the signature is verified. A parameter replaces a header of the same name.

    :raises S3Error: if the name of such a parameter is not a valid header name.
    """
    moved: list[tuple[str, str]] = []
    parameters = []
    for raw_name, value in target.parameters:
        name = raw_name.lower().decode("latin-1")
        if not name.startswith("x-amz-") and name not in _STANDARD:
            parameters.append((raw_name, value))
        elif not _NAME.fullmatch(name):
            raise S3Error("InvalidArgument", f"{name[:60]!r} is not a valid header name")
        elif name not in _SIGNATURE and (header := (name, value.decode("latin-1"))) != _PLACEHOLDER:
            moved.append(header)
    if moved:
        names = {name for name, _ in moved}
        kept = [(name, text) for name, text in request.headers if name not in names]
        request = replace(request, headers=Headers([*kept, *moved]))
    return request, replace(target, parameters=parameters)
