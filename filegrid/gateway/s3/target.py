"""Parse the URL of an S3 request into a bucket, a key and query parameters.

Nothing is normalized: `a//b` and `a/b` are different keys. A key that is not a valid grid path is
rejected rather than changed.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from urllib.parse import quote, unquote_to_bytes

from filegrid.errors import InvalidPath
from filegrid.gateway.s3.errors import S3Error
from filegrid.model import MAX_NAME_BYTES, UPLOADS, join_path, split_path

MAX_KEY_BYTES = 1024
"""S3's maximum key length."""

UNRESERVED = "-_.~"
"""The characters, besides letters and digits, that signatures do not percent-encode."""

_BROKEN = re.compile(rb"%(?![0-9A-Fa-f]{2})")


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """The parsed URL of an S3 request. All fields are percent-decoded.

    :ivar bucket: the bucket name, which may be empty.
    :ivar key: the object key, which may be empty.
    :ivar raw_path: the whole path as bytes.
    :ivar parameters: the query's names and values, in their original order.
    """

    bucket: str
    key: str
    raw_path: bytes
    parameters: Sequence[tuple[bytes, bytes]]

    def __contains__(self, name: str) -> bool:
        wanted = name.encode()
        return any(one == wanted for one, _ in self.parameters)

    def get(self, name: str, default: str = "") -> str:
        """Return the first value of a query parameter.

        :raises S3Error: if it is not UTF-8.
        """
        wanted = name.encode()
        for one, value in self.parameters:
            if one == wanted:
                return _text(value)
        return default

    def number(self, name: str, default: int, maximum: int) -> int:
        """Return an integer query parameter, capped at `maximum`.

        :raises S3Error: if it is not a non-negative integer.
        """
        text = self.get(name)
        if not text:
            return default
        if not re.fullmatch(r"[0-9]{1,10}", text):
            raise S3Error(
                "InvalidArgument", f"{name} must be a non-negative integer, not {text[:100]!r}"
            )
        return min(int(text), maximum)


def read_target(target: bytes) -> Target:
    """Parse a request target.

    :raises S3Error: if it is malformed.
    """
    path, _, query = target.partition(b"?")
    if not path.startswith(b"/"):
        raise S3Error("InvalidURI", "the request path must start with a slash")
    if _BROKEN.search(target):
        raise S3Error(
            "InvalidURI", "a percent sign in the URL must be followed by two hexadecimal digits"
        )
    raw_path = unquote_to_bytes(path)
    bucket, _, key = _text(raw_path[1:]).partition("/")
    # A plus sign means a space, as in HTML forms and in the servers that clients are tested
    # against.
    pairs = [pair.replace(b"+", b" ").partition(b"=") for pair in query.split(b"&") if pair]
    parameters = [(unquote_to_bytes(name), unquote_to_bytes(value)) for name, _, value in pairs]
    return Target(bucket=bucket, key=key, raw_path=raw_path, parameters=parameters)


def _text(data: bytes) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError:
        raise S3Error(
            "InvalidURI", "bucket names, keys and query parameters must be UTF-8"
        ) from None


def encoded(data: bytes, safe: str = "") -> str:
    """Percent-encode bytes as signatures and `encoding-type=url` require."""
    return quote(data, safe=UNRESERVED + safe)


def bucket_path(bucket: str) -> str:
    """Return the path of a bucket's folder.

    :raises S3Error: if the bucket name is invalid.
    """
    try:
        (name,) = split_path(f"/{bucket}")
    except ValueError:  # includes InvalidPath
        name = ""
    if not name or name.startswith("."):
        raise S3Error(
            "InvalidBucketName",
            f"{bucket[:100]!r} is not a valid bucket name; it must be a top-level folder name of "
            f"at most {MAX_NAME_BYTES} bytes that does not start with a dot",
        )
    return f"/{name}"


def key_path(bucket: str, key: str) -> str:
    """Return the grid path of a key, without the trailing slash of a folder's key.

    :raises S3Error: if the key is not a valid grid path.
    """
    folder = bucket_path(bucket)
    if len(key.encode()) > MAX_KEY_BYTES:
        raise S3Error("KeyTooLongError", f"the key exceeds the limit of {MAX_KEY_BYTES} bytes")
    try:
        names = split_path(f"{folder}/{key}")
    except InvalidPath as error:
        raise S3Error(
            "InvalidArgument", f"the key is not a valid file path: {error.what}"
        ) from None
    if UPLOADS in names:
        raise S3Error("InvalidArgument", f"the name {UPLOADS} is reserved for multipart uploads")
    return join_path(names)
