"""Parts that are ranges of an object in the grid.

Clients copy large objects in ranges, all at once. So the first range of a source makes one copy of
it in the upload's folder, which shares its chunks, and each part only says which bytes of that it
is. An upload that is all of one source becomes a copy, and no byte moves; otherwise the ranges are
read and written anew when it is completed.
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
from filegrid.gateway.s3.properties import OURS, Sums

RANGE = f"{OURS}range"
"""In the metadata of such a part, whose file is empty: the name of the copy, first byte and end."""

_RANGE = re.compile(r"(from-[0-9]+) ([0-9]+) ([0-9]+)")


class Borrowed(NamedTuple):
    """Bytes of the file `path`, which stays what it is."""

    path: str
    span: Span

    @classmethod
    def of(cls, part: Stat) -> Borrowed | None:
        """None of a part that has its bytes itself."""
        found = _RANGE.fullmatch(part.metadata.get(RANGE, ""))
        if found is None:
            return None
        path = f"{parent_of(part.path)}/{found[1]}"
        return cls(path, Span(int(found[2]), int(found[3])))


def size_of(part: Stat) -> int:
    borrowed = Borrowed.of(part)
    return part.size if borrowed is None else borrowed.span.end - borrowed.span.start


async def borrow(
    client: GridClient, source: Stat, span: Span, path: str, checksum: tuple[str, str] | None
) -> Stat:
    """Make `path` the part that is this range of a file.

    :param checksum: the algorithm and value for the range, if the upload has an algorithm.
    :raises NoSuchPath: where the folder of the upload is gone.
    """
    name = f"from-{source.version}"
    kept = f"{parent_of(path)}/{name}"
    try:
        await client.stat(kept)
    except NoSuchPath:
        with suppress(AlreadyExists):  # other ranges of it come at the same time
            await client.copy(source.path, kept, if_version=source.version)
    said = f"{name} {span.start} {span.end}"
    stands_for = md5(f"{source.content_id.hex()} {said}".encode(), usedforsecurity=False)
    sums = Sums(size=0, etag=stands_for.hexdigest(), checksum=checksum)
    metadata = {RANGE: said, **sums.to_metadata()}
    return await client.write_bytes(path, b"", overwrite=True, metadata=metadata)


def whole_source(parts: Sequence[Stat]) -> str | None:
    """The path of the one file of which the parts are all ranges in turn, from its first byte on;
    whether they are all of it, its size says. None where there is no such file."""
    found = [Borrowed.of(part) for part in parts]
    end, paths = 0, set()
    for one in found:
        if one is None or one.span.start != end:
            return None
        end = one.span.end
        paths.add(one.path)
    return paths.pop() if len(paths) == 1 else None


async def with_bytes(client: GridClient, part: Stat, chunk_bytes: int | None) -> Stat:
    """The file that holds what the part is: its own, or one made now."""
    borrowed = Borrowed.of(part)
    if borrowed is None:
        return part
    path = f"{parent_of(part.path)}/read-{part.name}"
    span = borrowed.span
    reader = (await client.open_read(borrowed.path)).reader(span.start, span.end - span.start)
    writer = await client.open_write(path, overwrite=True, chunk_bytes=chunk_bytes)
    try:
        while piece := await reader.next():
            await writer.write(piece)
        return await writer.publish()
    except Exception:
        reader.close()
        await writer.abort()
        raise
