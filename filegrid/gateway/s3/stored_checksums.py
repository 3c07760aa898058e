"""Checksums of data that is already in the grid, for copies and multipart uploads."""

from __future__ import annotations

from filegrid.client import GridClient, Stat
from filegrid.gateway.conditions import Span
from filegrid.gateway.s3.checksums import FULL_OBJECT, encoded, new_hasher, type_of
from filegrid.gateway.s3.properties import Sums


def known_checksum(stat: Stat) -> tuple[str, str] | None:
    """Return the algorithm and value stored with a file, unless the checksum is composite."""
    checksum = Sums.of(stat).checksum
    return checksum if checksum is not None and type_of(checksum) == FULL_OBJECT else None


async def checksum_of(
    client: GridClient, stat: Stat, name: str, span: Span | None = None
) -> tuple[str, str]:
    """Return the algorithm `name` and its base64 value for a file, or for a range of the file.

    The data is read unless the value is stored with the file.
    """
    start, end = span or (0, stat.size)
    known = known_checksum(stat)
    if known is not None and known[0] == name and end - start == stat.size:
        return known
    running = new_hasher(name)
    reader = client.open_version(stat).reader(start, end - start)
    try:
        while piece := await reader.next():
            await client.runtime.threads.run(running.update, piece)
    finally:
        reader.close()
    return name, encoded(running.digest())
