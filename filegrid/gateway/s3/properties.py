"""Map the properties of S3 objects to file attributes.

The content type, user metadata and MD5 are ordinary attributes, which all clients share. Properties
that only S3 has are metadata entries with names that no header can have, such as
`s3:cache-control`. Properties of the content, such as a multipart ETag, share one entry,
:class:`Sums`. That entry records the size for which it is valid, because an append keeps a file's
metadata.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from email.utils import formatdate

from filegrid.client import Attributes, Stat
from filegrid.gateway.s3.checksums import PREFIX, type_of
from filegrid.gateway.s3.errors import S3Error
from filegrid.http.messages import Headers, as_header, from_header

S3_PREFIX = "s3:"
SUMS = f"{S3_PREFIX}sums"
IMPLICIT = f"{S3_PREFIX}implicit"
"""The metadata key that marks a folder as created through S3, so that it is removed once empty."""
FOLDER = f"{S3_PREFIX}folder"
"""The metadata key that marks a folder as an object. S3 shows other folders only as prefixes."""

META = "x-amz-meta-"
MAX_META_BYTES = 2048
"""S3's limit on user metadata, counting both names and values."""

STANDARD_TYPE = "binary/octet-stream"
FOLDER_TYPE = "application/x-directory"
EMPTY_MD5 = "d41d8cd98f00b204e9800998ecf8427e"

STORED_HEADERS = (
    "cache-control",
    "content-disposition",
    "content-encoding",
    "content-language",
    "expires",
)
"""The standard headers that are stored with an object and returned unchanged."""

_TOKEN = re.compile(r"[!#$%&'*+\-.^_`|~0-9A-Za-z]+")


@dataclass(frozen=True, slots=True, kw_only=True)
class Sums:
    """The S3 properties of a file's content, valid while the file has `size` bytes.

    :ivar etag: the ETag, if it is not the MD5.
    :ivar checksum: the algorithm and the base64 value, as the client sent them.
    :ivar upload: the id of the multipart upload that created the file.
    """

    size: int
    etag: str = ""
    checksum: tuple[str, str] | None = None
    upload: str = ""

    def to_metadata(self) -> dict[str, str]:
        """Encode the size, ETag, checksum and upload id as one file metadata entry. Return no entry
        if only the size is set.
        """
        words = [f"size={self.size}"]
        if self.etag:
            words.append(f"etag={self.etag}")
        if self.checksum:
            words.append(f"{self.checksum[0]}={self.checksum[1]}")
        if self.upload:
            words.append(f"upload={self.upload}")
        return {SUMS: " ".join(words)} if len(words) > 1 else {}

    @classmethod
    def of(cls, stat: Stat) -> Sums:
        """Read the S3 ETag, checksum and upload id from a file's metadata. They are ignored as
        stale if the file's size has changed since they were stored.
        """
        words = dict(word.partition("=")[::2] for word in stat.metadata.get(SUMS, "").split(" "))
        if words.pop("size", "") != str(stat.size):
            return cls(size=stat.size)
        etag, upload = words.pop("etag", ""), words.pop("upload", "")
        checksum = next(iter(words.items()), None)
        return cls(size=stat.size, etag=etag, upload=upload, checksum=checksum)


def etag_of(stat: Stat) -> str:
    """Return an object's ETag without quotes.

    A file written without S3 may have no MD5. Its ETag is then derived from its digest, with a
    hyphen so that clients do not take it for an MD5.
    """
    if stat.is_folder:
        return EMPTY_MD5
    own = Sums.of(stat).etag if "etag=" in stat.metadata.get(SUMS, "") else ""
    return own or stat.md5 or f"{stat.digest[:32]}-{max(1, stat.chunk_count)}"


def attributes_in(headers: Headers) -> Attributes:
    """Return the object attributes that a request's headers specify.

    :raises S3Error: if the user metadata is too large.
    """
    attributes = Attributes(content_type=from_header(headers.get("content-type") or ""))
    size = 0
    for name, _ in headers:
        if name.startswith(META):
            value = from_header(headers.get(name) or "")
            attributes.metadata[name.removeprefix(META)] = value
            size += len(name) - len(META) + len(value.encode())
    if size > MAX_META_BYTES:
        raise S3Error(
            "MetadataTooLarge", f"user metadata exceeds the limit of {MAX_META_BYTES} bytes"
        )
    for name in STORED_HEADERS:
        value = headers.get(name) or ""
        if name == "content-encoding":  # aws-chunked only describes the transfer
            codings = [one.strip() for one in value.split(",")]
            value = ", ".join(one for one in codings if one not in ("", "aws-chunked"))
        if value:
            attributes.metadata[S3_PREFIX + name] = from_header(value)
    return attributes


def headers_of(stat: Stat, *, with_checksum: bool = False) -> Iterator[tuple[str, str]]:
    """Yield the response headers that describe an object."""
    yield "ETag", f'"{etag_of(stat)}"'
    yield "Last-Modified", formatdate(int(stat.mtime), usegmt=True)
    yield "Accept-Ranges", "bytes"
    standard = FOLDER_TYPE if stat.is_folder else STANDARD_TYPE
    yield "Content-Type", as_header(stat.content_type or standard)
    missing = 0
    for name, value in stat.metadata.items():
        if name.startswith(S3_PREFIX):
            if name.removeprefix(S3_PREFIX) in STORED_HEADERS:
                yield name.removeprefix(S3_PREFIX).title(), as_header(value)
        elif _TOKEN.fullmatch(name):
            yield META + name, as_header(value)
        else:
            missing += 1
    if missing:  # metadata set without S3, whose names are not valid in headers
        yield "x-amz-missing-meta", str(missing)
    checksum = Sums.of(stat).checksum
    if with_checksum and checksum:
        yield PREFIX + checksum[0], checksum[1]
        yield f"{PREFIX}type", type_of(checksum)
