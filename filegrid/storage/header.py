"""The header page that begins many of FileGrid's files: a magic number, a version and a body.

================  ================  ==========================================================
offset            bytes             content
================  ================  ==========================================================
0                 8                 magic: the kind of file
8                 2                 format version, big-endian
10                2                 zero
12                4                 length of the body, big-endian
16                16                checksum: BLAKE3 over the page without these 16 bytes
32                length of body    the body
after the body    rest of the page  zeros
================  ================  ==========================================================

Every version of a format keeps the first 32 bytes and the checksum, so that a newer version can
be distinguished from damage (R24).
"""

from __future__ import annotations

import struct

from blake3 import blake3

from filegrid.errors import IntegrityError, UnsupportedVersion

_PREFIX = struct.Struct(">8sHHI")
_CHECKSUM_BYTES = 16
FRONT_BYTES = _PREFIX.size + _CHECKSUM_BYTES
"""The size of the fixed fields before the body."""


def encode(magic: bytes, version: int, body: bytes, page_bytes: int) -> bytes:
    """Encode a header page of `page_bytes` bytes. The body must fit in it."""
    assert len(body) <= page_bytes - FRONT_BYTES, len(body)
    prefix = _PREFIX.pack(magic, version, 0, len(body))
    rest = body.ljust(page_bytes - FRONT_BYTES, b"\0")
    return prefix + _checksum(prefix, rest) + rest


def decode(
    page: bytes, magic: bytes, version: int, *, kind: str, subject: str, advice: str = ""
) -> bytes:
    """Verify a header page and return its body.

    :param version: the newest version that this release reads.
    :param kind: the kind of file, for error messages.
    :param subject: the file to name in errors.
    :param advice: the advice to give if the page is damaged.
    :raises IntegrityError: if the page is damaged or belongs to another kind of file.
    :raises UnsupportedVersion: if a newer release wrote the page.
    """
    prefix, rest = page[: _PREFIX.size], page[FRONT_BYTES:]
    if page[_PREFIX.size : FRONT_BYTES] != _checksum(prefix, rest):
        raise IntegrityError(f"the header of the {kind} is damaged", subject, advice=advice)
    found, found_version, _, length = _PREFIX.unpack(prefix)
    if found != magic:
        raise IntegrityError(f"this is not a {kind}", subject)
    if found_version > version:
        raise UnsupportedVersion(
            f"the {kind} has format {found_version}, but this release reads only up to {version}",
            subject,
            advice="use the release that wrote it, or a later one",
        )
    return rest[:length]


def _checksum(prefix: bytes, rest: bytes) -> bytes:
    return blake3(prefix + rest).digest(_CHECKSUM_BYTES)
