"""In-place edits of files, as the FUSE mount makes them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from filegrid.client.grid import GridClient
from filegrid.client.stat import Stat
from filegrid.errors import NoSpace, OutcomeUnknown, Unavailable


class Edit(NamedTuple):
    """A write at an offset, or a truncation at that offset if `data` is empty."""

    offset: int
    data: bytes


def edited(content: bytes, edits: Sequence[Edit]) -> bytes:
    """Return the contents after applying the edits in order. Holes are filled with zeros."""
    for offset, data in edits:
        padded = content.ljust(offset, b"\0")
        content = padded[:offset] + data + (content[offset + len(data) :] if data else b"")
    return content


async def edit(client: GridClient, path: str, choose: Callable[[bytes], Sequence[Edit]]) -> Stat:
    """Edit the current version of a file, and publish it unless the file has changed meanwhile.

    :param choose: a function that takes the file's contents and returns the edits.
    """
    file = await client.edit(path)
    try:
        for offset, data in choose(await file.read(0, file.stat.size)):
            if data:
                await file.write(data, offset)
            else:
                await file.truncate(offset)
        await file.publish()
    except (NoSpace, Unavailable) as error:
        if file._unconfirmed_id:  # the query for the outcome of the commit failed too
            raise OutcomeUnknown("the outcome of the edit is unknown", path) from error
        raise
    finally:
        await file.close()
    return file.stat
