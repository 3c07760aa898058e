"""Build requests signed by botocore, which the gateway must accept."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime, timezone
from typing import Any
from unittest.mock import patch
from urllib.parse import quote, urlsplit

from botocore.auth import S3SigV4Auth, S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from filegrid.http.messages import BytesBody, Headers, Request
from filegrid.runtime import Bytes

NOW = 1_700_000_000
ACCESS_KEY, SECRET_KEY = "FGEXAMPLE", "secret/with+odd=characters"
HOST = "grid.example:8443"


def address(path: str, query: Sequence[tuple[str, str]] = ()) -> str:
    """Return a URL encoded as SDKs do, escaping all but letters, digits and `-_.~/`."""
    pairs = [f"{quote(name, safe='-_.~')}={quote(value, safe='-_.~')}" for name, value in query]
    behind = "?" + "&".join(pairs) if pairs else ""
    return f"https://{HOST}{quote(path, safe='-_.~/')}{behind}"


def signed(
    method: str,
    path: str,
    query: Sequence[tuple[str, str]] = (),
    headers: Mapping[str, str] | None = None,
    *pieces: Bytes,
    expires: int | None = None,
    region: str = "us-east-1",
    now: float = NOW,
    access_key: str = ACCESS_KEY,
    secret_key: str = SECRET_KEY,
    payload: str | None = None,
) -> Request:
    """Return a request with a Signature Version 4 signature.

    :param expires: the lifetime of a presigned URL in seconds; by default the signature is in a
        header.
    :param payload: the value to sign instead of the body's SHA-256.
    """
    credentials = Credentials(access_key, secret_key)
    body = b"".join(pieces) if expires is None else b""  # presigned URLs do not sign the body
    sent = AWSRequest(method, address(path, query), dict(headers or {}), body)
    auth: Any
    if expires is None:
        auth = S3SigV4Auth(credentials, "s3", region)
    else:
        auth = S3SigV4QueryAuth(credentials, "s3", region, expires)
    if payload is not None:
        auth.payload = lambda _: payload
    at = datetime.fromtimestamp(now, timezone.utc)
    with patch("botocore.auth.get_current_datetime", lambda: at):
        auth.add_auth(sent)
    prepared = sent.prepare()
    parts = urlsplit(prepared.url)
    target = f"{parts.path}?{parts.query}" if parts.query else parts.path
    fields = [("host", HOST)]
    fields += [(name.lower(), _text(value)) for name, value in prepared.headers.items()]
    return Request(
        method=method, target=target.encode(), headers=Headers(fields), body=BytesBody(*pieces)
    )


def _text(value: str | bytes) -> str:
    return value.decode() if isinstance(value, bytes) else value
