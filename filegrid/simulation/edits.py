"""Changes in the middle of files, as mounts make them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from filegrid.client.content import open_content
from filegrid.client.grid import GridClient
from filegrid.client.stat import Stat
from filegrid.errors import NoSpace, OutcomeUnknown, Unavailable
from filegrid.mount.ahead import Ahead
from filegrid.mount.open_file import OpenFile
from filegrid.mount.space import look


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
    content = await open_content(client.access, path)
    file = OpenFile(
        path,
        content,
        client.access,
        Ahead(),
        lambda *_: None,
        partial(look, client, "/"),
        takes_parts=content.takes_parts,
    )
    try:
        for offset, data in choose(await file.read(0, content.stat.size)):
            if data:
                await file.write(data, offset)
            else:
                await file.truncate(offset)
        await file.publish()
    except (NoSpace, Unavailable) as error:
        if file._doubtful:  # a mount looks itself whether it was done, and that was not answered
            raise OutcomeUnknown("no answer came to the change", path) from error
        raise
    finally:
        await file.close()
    return file.stat
