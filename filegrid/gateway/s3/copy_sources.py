"""UploadPartCopy: parts that refer to a byte range of an existing object.

Clients copy a large object as many concurrent ranges. The first range creates a snapshot of the
source in the upload's folder, which shares the source's chunks, and each part only records its
range. If the parts cover exactly one source, completing the upload moves no data. Otherwise the
ranges are read and written again on completion.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from contextlib import suppress
from hashlib import md5
from typing import NamedTuple

from filegrid.client import GridClient, Stat
from filegrid.errors import AlreadyExists, NoSuchPath
from filegrid.gateway.conditions import Span
from filegrid.gateway.s3.object_store import parent_of
from filegrid.gateway.s3.properties import S3_PREFIX, Sums

RANGE = f"{S3_PREFIX}range"
"""The metadata key of a copied part, whose file is empty. It holds the snapshot's name and the
range.
"""

_RANGE = re.compile(r"(from-[0-9]+) ([0-9]+) ([0-9]+)")


class CopiedRange(NamedTuple):
    """The byte range that an UploadPartCopy part refers to, within the immutable copy of the source
    object at `path`.
    """

    path: str
    span: Span

    @classmethod
    def of(cls, part: Stat) -> CopiedRange | None:
        """Return the range that a part refers to, or None if the part holds its own data."""
        found = _RANGE.fullmatch(part.metadata.get(RANGE, ""))
        if found is None:
            return None
        path = f"{parent_of(part.path)}/{found[1]}"
        return cls(path, Span(int(found[2]), int(found[3])))


def size_of(part: Stat) -> int:
    copied = CopiedRange.of(part)
    return part.size if copied is None else copied.span.end - copied.span.start


async def copy_range(
    client: GridClient, source: Stat, span: Span, path: str, checksum: tuple[str, str] | None
) -> Stat:
    """Create a multipart upload part at `path` that refers to a byte range of `source` instead of
    holding data.

    :param checksum: the checksum algorithm and value of the range, if the upload uses checksums.
    :raises NoSuchPath: if the upload's folder no longer exists.
    """
    name = f"from-{source.version}"
    snapshot = f"{parent_of(path)}/{name}"
    try:
        await client.stat(snapshot)
    except NoSuchPath:
        with suppress(AlreadyExists):  # a concurrent part may create the snapshot first
            await client.copy(source.path, snapshot, if_version=source.version)
    reference = f"{name} {span.start} {span.end}"
    stands_for = md5(f"{source.content_id.hex()} {reference}".encode(), usedforsecurity=False)
    sums = Sums(size=0, etag=stands_for.hexdigest(), checksum=checksum)
    metadata = {RANGE: reference, **sums.to_metadata()}
    return await client.write_bytes(path, b"", overwrite=True, metadata=metadata)


def whole_source(parts: Sequence[Stat]) -> str | None:
    """Return the path of the source snapshot if all parts of a multipart copy are consecutive
    ranges of that one snapshot, starting at byte 0. Otherwise return None.

    The caller must compare sizes to learn whether the parts cover the whole snapshot.
    """
    found = [CopiedRange.of(part) for part in parts]
    end, paths = 0, set()
    for one in found:
        if one is None or one.span.start != end:
            return None
        end = one.span.end
        paths.add(one.path)
    return paths.pop() if len(paths) == 1 else None


async def materialize(client: GridClient, part: Stat, chunk_bytes: int | None) -> Stat:
    """Return a file that holds the data of a multipart upload part. If the part only refers to a
    byte range of another object, copy that range into a new file.
    """
    copied = CopiedRange.of(part)
    if copied is None:
        return part
    path = f"{parent_of(part.path)}/read-{part.name}"
    span = copied.span
    reader = (await client.open_read(copied.path)).reader(span.start, span.end - span.start)
    writer = await client.open_write(path, overwrite=True, chunk_bytes=chunk_bytes)
    try:
        while piece := await reader.next():
            await writer.write(piece)
        return await writer.publish()
    except Exception:
        reader.close()
        await writer.abort()
        raise
