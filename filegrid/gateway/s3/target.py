"""What a request names: a bucket, a key, and the parameters behind them.

All is read from the target as it was sent. Nothing is normalised: `a//b` and `a/b` are two keys,
and one that a tree cannot hold is refused rather than changed.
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
"""As S3 has it."""

UNRESERVED = "-_.~"
"""With letters and digits all that is not percent-encoded where requests are signed."""

_BROKEN = re.compile(rb"%(?![0-9A-Fa-f]{2})")


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """:ivar bucket: and `key`: decoded; both may be empty.
    :ivar raw_path: its bytes, decoded.
    :ivar parameters: names and values in the order in which they came, decoded.
    """

    bucket: str
    key: str
    raw_path: bytes
    parameters: Sequence[tuple[bytes, bytes]]

    def __contains__(self, name: str) -> bool:
        wanted = name.encode()
        return any(one == wanted for one, _ in self.parameters)

    def get(self, name: str, default: str = "") -> str:
        """The first value of a parameter.

        :raises S3Error: where it is no text.
        """
        wanted = name.encode()
        for one, value in self.parameters:
            if one == wanted:
                return _text(value)
        return default

    def number(self, name: str, default: int, most: int) -> int:
        """A parameter that counts something; what is above `most` counts as that.

        :raises S3Error: where it is no number, or a negative one.
        """
        text = self.get(name)
        if not text:
            return default
        if not re.fullmatch(r"[0-9]{1,10}", text):
            raise S3Error("InvalidArgument", f"{name} is a number from 0 on, not {text[:100]!r}")
        return min(int(text), most)


def read_target(target: bytes) -> Target:
    """:raises S3Error: where it is malformed."""
    path, _, query = target.partition(b"?")
    if not path.startswith(b"/"):
        raise S3Error("InvalidURI", "the target of a request begins with a slash")
    if _BROKEN.search(target):
        raise S3Error("InvalidURI", "a percent sign is followed by two hexadecimal digits")
    raw_path = unquote_to_bytes(path)
    bucket, _, key = _text(raw_path[1:]).partition("/")
    # A plus is a space, as in forms: so do all whom clients were tried with.
    pairs = [pair.replace(b"+", b" ").partition(b"=") for pair in query.split(b"&") if pair]
    parameters = [(unquote_to_bytes(name), unquote_to_bytes(value)) for name, _, value in pairs]
    return Target(bucket=bucket, key=key, raw_path=raw_path, parameters=parameters)


def _text(data: bytes) -> str:
    try:
        return data.decode()
    except UnicodeDecodeError:
        raise S3Error("InvalidURI", "names and parameters are UTF-8") from None


def encoded(data: bytes, safe: str = "") -> str:
    """Percent-encoded as signatures and `encoding-type=url` have it."""
    return quote(data, safe=UNRESERVED + safe)


def bucket_path(bucket: str) -> str:
    """The folder that a bucket is.

    :raises S3Error: where it cannot be one.
    """
    try:
        (name,) = split_path(f"/{bucket}")
    except ValueError:  # which InvalidPath is, too
        name = ""
    if not name or name.startswith("."):
        raise S3Error(
            "InvalidBucketName",
            f"{bucket[:100]!r} is no bucket: that is a folder at the top of the grid, whose name"
            f" has at most {MAX_NAME_BYTES} bytes and does not begin with a dot",
        )
    return f"/{name}"


def key_path(bucket: str, key: str) -> str:
    """The path of a file that a key names; one slash at its end, which names a folder, is left out.

    :raises S3Error: where a tree cannot hold such a key.
    """
    folder = bucket_path(bucket)
    if len(key.encode()) > MAX_KEY_BYTES:
        raise S3Error("KeyTooLongError", f"a key has at most {MAX_KEY_BYTES} bytes")
    try:
        names = split_path(f"{folder}/{key}")
    except InvalidPath as error:
        raise S3Error(
            "InvalidArgument", f"a key is a path in a tree of folders: {error.what}"
        ) from None
    if UPLOADS in names:
        raise S3Error("InvalidArgument", f"{UPLOADS} is where uploads in parts lie")
    return join_path(names)
