"""Changes in the middle of files, as mounts make them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

from filegrid.client.grid import GridClient
from filegrid.client.stat import Stat
from filegrid.errors import NoSpace, OutcomeUnknown, Unavailable


class Edit(NamedTuple):
    """Write something at a place of a file, or end the file there where `data` is empty."""

    offset: int
    data: bytes


def edited(content: bytes, edits: Sequence[Edit]) -> bytes:
    """What a file holds after these, one after the other; zeros where nobody ever wrote."""
    for offset, data in edits:
        padded = content.ljust(offset, b"\0")
        content = padded[:offset] + data + (content[offset + len(data) :] if data else b"")
    return content


async def edit(client: GridClient, path: str, choose: Callable[[bytes], Sequence[Edit]]) -> Stat:
    """Change the version that a file has now, and publish that if no other has come meanwhile.

    :param choose: told what the file holds.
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
        if (
            file._unconfirmed_id
        ):  # a mount looks itself whether it was done, and that was not answered
            raise OutcomeUnknown("no answer came to the change", path) from error
        raise
    finally:
        await file.close()
    return file.stat
