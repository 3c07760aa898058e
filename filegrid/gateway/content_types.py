"""The media type under which a file is served."""

from __future__ import annotations

import mimetypes

from filegrid.client import Stat
from filegrid.gateway.s3.properties import S3_PREFIX

BINARY = "application/octet-stream"

_COMPRESSED = {
    "gzip": "application/gzip",
    "bzip2": "application/x-bzip2",
    "xz": "application/x-xz",
    "compress": "application/x-compress",
    "zstd": "application/zstd",
}


def type_of(stat: Stat) -> str:
    """Return the type of a file's stored bytes, or "" if it is unknown.

    The bytes are served without Content-Encoding, so a compressed file has the type of its
    compression, and not that of its contents.
    """
    coding = stat.metadata.get(f"{S3_PREFIX}content-encoding", "").lower()
    outermost = coding.rpartition(",")[2].strip()
    if outermost in _COMPRESSED or outermost in ("br", "deflate"):
        return _COMPRESSED.get(outermost, BINARY)
    if stat.content_type:
        return stat.content_type
    # The slash keeps a name such as "data:,x" from being read as a URL.
    guessed, compression = mimetypes.guess_type(f"/{stat.name}")
    return _COMPRESSED.get(compression, BINARY) if compression else guessed or ""
