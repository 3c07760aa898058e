"""What S3 knows of an object besides its bytes, as the grid keeps it.

Type, user metadata and MD5 are attributes of the file, as whoever uses the grid in another way
gives and sees them. What only S3 has lies in the metadata too, under names that no header can have,
as `s3:cache-control`. What belongs to the contents, such as the ETag of a multipart upload, is one
entry, :class:`Sums`; it says for how many bytes it holds, since an append keeps metadata.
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

OURS = "s3:"
SUMS = f"{OURS}sums"
IMPLICIT = f"{OURS}implicit"
"""Of a folder that S3 made, and that goes once nothing is left in it."""
FOLDER = f"{OURS}folder"
"""Of a folder that is a key itself. Others are only where keys lie, and S3 does not show them."""

META = "x-amz-meta-"
MAX_META_BYTES = 2048
"""As S3 has it, of names and values together."""

STANDARD_TYPE = "binary/octet-stream"
FOLDER_TYPE = "application/x-directory"
EMPTY_MD5 = "d41d8cd98f00b204e9800998ecf8427e"

KEPT = ("cache-control", "content-disposition", "content-encoding", "content-language", "expires")
"""Headers that come back as they were sent."""

_TOKEN = re.compile(r"[!#$%&'*+\-.^_`|~0-9A-Za-z]+")


@dataclass(frozen=True, slots=True, kw_only=True)
class Sums:
    """What is known of contents of `size` bytes.

    :ivar etag: where it is not the MD5.
    :ivar checksum: a name and its value in base64, as a client sent them.
    :ivar upload: the multipart upload that they came by.
    """

    size: int
    etag: str = ""
    checksum: tuple[str, str] | None = None
    upload: str = ""

    def to_metadata(self) -> dict[str, str]:
        """Nothing where there is nothing to say."""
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
        """Those that hold for what a file has now."""
        words = dict(word.partition("=")[::2] for word in stat.metadata.get(SUMS, "").split(" "))
        if words.pop("size", "") != str(stat.size):
            return cls(size=stat.size)
        etag, upload = words.pop("etag", ""), words.pop("upload", "")
        checksum = next(iter(words.items()), None)
        return cls(size=stat.size, etag=etag, upload=upload, checksum=checksum)


def etag_of(stat: Stat) -> str:
    """Without its quotes. Of what came by another door and has no MD5 it is made of the digest;
    the hyphen tells clients that it is none."""
    if stat.is_folder:
        return EMPTY_MD5
    own = Sums.of(stat).etag if "etag=" in stat.metadata.get(SUMS, "") else ""
    return own or stat.md5 or f"{stat.digest[:32]}-{max(1, stat.chunk_count)}"


def said_in(headers: Headers) -> Attributes:
    """What a request says of the object that it makes.

    :raises S3Error: if the user metadata is too large.
    """
    said = Attributes(content_type=from_header(headers.get("content-type") or ""))
    size = 0
    for name, _ in headers:
        if name.startswith(META):
            value = from_header(headers.get(name) or "")
            said.metadata[name.removeprefix(META)] = value
            size += len(name) - len(META) + len(value.encode())
    if size > MAX_META_BYTES:
        raise S3Error("MetadataTooLarge", f"user metadata has at most {MAX_META_BYTES} bytes")
    for name in KEPT:
        value = headers.get(name) or ""
        if name == "content-encoding":  # which also says how the body was framed
            codings = [one.strip() for one in value.split(",")]
            value = ", ".join(one for one in codings if one not in ("", "aws-chunked"))
        if value:
            said.metadata[OURS + name] = from_header(value)
    return said


def headers_of(stat: Stat, *, with_checksum: bool = False) -> Iterator[tuple[str, str]]:
    """What is said of an object to those who ask for it."""
    yield "ETag", f'"{etag_of(stat)}"'
    yield "Last-Modified", formatdate(int(stat.mtime), usegmt=True)
    yield "Accept-Ranges", "bytes"
    standard = FOLDER_TYPE if stat.is_folder else STANDARD_TYPE
    yield "Content-Type", as_header(stat.content_type or standard)
    missing = 0
    for name, value in stat.metadata.items():
        if name.startswith(OURS):
            if name.removeprefix(OURS) in KEPT:
                yield name.removeprefix(OURS).title(), as_header(value)
        elif _TOKEN.fullmatch(name):
            yield META + name, as_header(value)
        else:
            missing += 1
    if missing:  # names that somebody gave by another door, and no header can have
        yield "x-amz-missing-meta", str(missing)
    checksum = Sums.of(stat).checksum
    if with_checksum and checksum:
        yield PREFIX + checksum[0], checksum[1]
        yield f"{PREFIX}type", type_of(checksum)
