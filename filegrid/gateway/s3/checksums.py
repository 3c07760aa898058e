"""Compute, verify and combine S3 checksums.

https://docs.aws.amazon.com/AmazonS3/latest/userguide/checking-object-integrity.html
"""

from __future__ import annotations

import binascii
import hashlib
import zlib
from base64 import b64decode, b64encode
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Protocol

from awscrt import checksums as crt

from filegrid.gateway.s3.errors import S3Error, not_implemented
from filegrid.http.messages import Headers
from filegrid.runtime import Bytes

PREFIX = "x-amz-checksum-"
"""The prefix of checksum headers. It is followed by an algorithm's name, `algorithm`, `type` or
`mode`.
"""

MD5 = "md5"

COMPOSITE = "COMPOSITE"
FULL_OBJECT = "FULL_OBJECT"


class Hasher(Protocol):
    """An incremental checksum with the interface of :mod:`hashlib`."""

    def update(self, data: Bytes, /) -> None: ...

    def digest(self) -> bytes: ...


class Crc:
    """An incremental CRC.

    :param step: computes the new CRC from more data and the previous CRC.
    :param size: the size of the digest in bytes.
    """

    def __init__(self, step: Callable[[Bytes, int], int], size: int) -> None:
        self._step = step
        self._size = size
        self._value = 0

    def update(self, data: Bytes, /) -> None:
        self._value = self._step(data, self._value)

    def digest(self) -> bytes:
        return self._value.to_bytes(self._size, "big")


ALGORITHMS: Mapping[str, Callable[[], Hasher]] = {
    "crc32": lambda: Crc(zlib.crc32, 4),
    "crc32c": lambda: Crc(crt.crc32c, 4),
    "crc64nvme": lambda: Crc(crt.crc64nvme, 8),
    "sha1": lambda: hashlib.sha1(usedforsecurity=False),
    "sha256": hashlib.sha256,
    "sha512": hashlib.sha512,
    MD5: lambda: hashlib.md5(usedforsecurity=False),
}

_SIZES = {"crc32": 4, "crc32c": 4, "crc64nvme": 8, "sha1": 20, "sha256": 32, "sha512": 64, MD5: 16}


def new_hasher(name: str) -> Hasher:
    """Return a new hasher for an algorithm.

    :raises S3Error: if the algorithm is not supported.
    """
    if name not in ALGORITHMS:
        raise not_implemented(f"the checksum {name[:40].upper()}")
    return ALGORITHMS[name]()


def requested_algorithm(headers: Headers) -> str | None:
    """Return the name of the checksum that a request asks the gateway to compute and keep.

    :raises S3Error: if the algorithm is not supported.
    """
    name = headers.get(f"{PREFIX}algorithm") or headers.get("x-amz-sdk-checksum-algorithm")
    if not name:
        return None
    new_hasher(name.lower())
    return name.lower()


def values_in(headers: Headers) -> dict[str, str]:
    """Return the checksums in the headers of a request, in base64, by algorithm."""
    values = {name: headers.get(PREFIX + name) for name in ALGORITHMS}
    return {name: value for name, value in values.items() if value is not None}


def elements(checksum: tuple[str, str] | None) -> dict[str, str]:
    """Return a checksum as the element of a response document, or no element for None."""
    return {f"Checksum{checksum[0].upper()}": checksum[1]} if checksum else {}


def type_of(checksum: tuple[str, str]) -> str:
    """Return the type of a checksum: FULL_OBJECT if it covers the object's bytes, or COMPOSITE if
    it covers the checksums of its parts.
    """
    return COMPOSITE if "-" in checksum[1] else FULL_OBJECT


def multipart_type(name: str, requested: str) -> str:
    """Return the checksum type of a multipart upload with this algorithm.

    :param requested: the client's choice, or empty for the algorithm's default.
    :raises S3Error: if the algorithm does not have the requested type.
    """
    types = [COMPOSITE] if name != "crc64nvme" else []
    types += [FULL_OBJECT] if name.startswith("crc") else []
    if requested and requested not in types:
        raise S3Error(
            "InvalidRequest",
            f"the checksum type {requested[:20]} cannot be used with {name.upper()}",
        )
    return requested or types[0]


class Checksums:
    """Several checksums of one body, computed in a single pass.

    :ivar size: the number of bytes hashed so far.
    """

    def __init__(self, names: Iterable[str]) -> None:
        """Start one checksum per name.

        :raises S3Error: if an algorithm is not supported.
        """
        self.size = 0
        self._running = {name: new_hasher(name) for name in names}

    def add(self, name: str) -> None:
        """Compute one more checksum. Call this before the first :meth:`update`."""
        self._running[name] = new_hasher(name)

    def update(self, pieces: Iterable[Bytes]) -> None:
        """Hash more data. This is CPU-bound, so run it in a thread."""
        for piece in pieces:
            self.size += len(piece)
            for one in self._running.values():
                one.update(piece)

    def digest(self, name: str) -> bytes:
        return self._running[name].digest()

    def check(self, name: str, expected: str) -> None:
        """Verify one checksum of the body.

        :param expected: the checksum in base64, as in headers.
        :raises S3Error: if the checksum does not match.
        """
        if self.digest(name) != decoded(name, expected):
            found = encoded(self.digest(name))
            raise S3Error(
                "BadDigest",
                f"the {name.upper()} of the received body is {found}, not {expected}; nothing "
                "was stored",
            )


def combined(name: str, parts: Sequence[tuple[str, int]], *, whole: bool) -> str:
    """Return the checksum of a multipart object in S3's format.

    :param parts: the base64 checksum and the length of each part.
    :param whole: compute the checksum of all bytes, which only CRCs allow. Otherwise the result is
        the checksum of the parts' checksums, followed by a hyphen and the number of parts.
    :raises S3Error: if the algorithm is not supported.
    """
    digests = [decoded(name, text) for text, _ in parts]
    if not whole or not name.startswith("crc"):
        running = new_hasher(name)
        running.update(b"".join(digests))
        return f"{encoded(running.digest())}-{len(parts)}"
    combine = getattr(crt, f"combine_{name}")
    value = int.from_bytes(digests[0], "big")
    for digest, (_, length) in zip(digests[1:], parts[1:], strict=True):
        value = combine(value, int.from_bytes(digest, "big"), length)
    return encoded(value.to_bytes(len(digests[0]), "big"))


def encoded(digest: bytes) -> str:
    return b64encode(digest).decode()


def decoded(name: str, text: str) -> bytes:
    """Decode a base64 checksum.

    :raises S3Error: if it is not a valid digest for the algorithm.
    """
    try:
        digest = b64decode(text, validate=True)
    except (binascii.Error, ValueError):
        digest = b""
    if len(digest) != _SIZES[name]:
        raise S3Error("InvalidDigest", f"{text[:100]!r} is not a base64-encoded {name.upper()}")
    return digest
