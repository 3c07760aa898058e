"""Uploads in parts that nobody has completed yet, over S3 or in the page: where they begin, and how
those end that nobody will complete. See :mod:`filegrid.gateway.s3.upload_folders`."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from contextlib import suppress

from filegrid.client import GridClient, Stat
from filegrid.errors import GridError, NoSuchPath, NotPermitted
from filegrid.gateway.s3.object_store import parent_of, tidy
from filegrid.gateway.s3.upload_folders import at_depth, depths
from filegrid.levels import Level

KEEP_SECONDS = 7 * 24 * 3600
"""An upload that is not complete by then is given back."""

LOOK_SECONDS = 3600
"""Between two looks for them: each costs somebody a moment."""

EXPIRED_PER_UPLOAD = 16
"""How many of the oldest uploads are checked for expiry when a new one is created. Checking all
would make each creation as slow as there are open uploads."""

MAX_KNOWN = 10_000
"""Callers and folders at the top, of which it is known when somebody looked there."""

_BEGUN = re.compile(r"(?:[0-9]{1,4}-)?([0-9a-f]{8})")
"""In the name of an upload's folder, behind its depth."""


async def begin_upload(
    client: GridClient, path: str, tag: str, make: Callable[[str], Awaitable[object]]
) -> str:
    """Make the folder of an upload as high up as whoever asks may write: where others pass, who
    give it back if it is forgotten.

    :param path: of the file that is uploaded.
    :param tag: 16 hexadecimal digits that tell it from others.
    :param make: makes a folder, and those above it.
    """
    now = client.runtime.wall_seconds()
    possible = depths(path)
    for depth in possible:
        place = at_depth(path, depth)
        folder = f"{place}/{depth}-{int(now):08x}{tag}"
        try:
            await give_back(client, place, EXPIRED_PER_UPLOAD)
            await make(folder)
            break
        except NotPermitted:
            if depth == possible[-1]:
                raise
    return folder


async def finish_upload(
    client: GridClient, folder: str, make: Callable[[str | None], Awaitable[Stat]]
) -> Stat:
    """Create the file of an upload, and remove the upload's folder.

    Both happen in one step, so that the data counts against a quota only once. If some head does
    not support that yet, or the caller may not remove the folder, only the file is guaranteed.

    :param make: creates the file, passing its argument as `completes` of :meth:`GridClient.join`.
    """
    stat = None
    if await client.supports_level(Level.MULTIPART):
        with suppress(NotPermitted):
            stat = await make(folder)
    if stat is None:
        stat = await make(None)
        with suppress(GridError):  # the parts then stay until the upload expires
            await client.remove(folder, recursive=True, now=True)
    return stat


async def give_back(client: GridClient, place: str, limit: int | None = None) -> bool:
    """Remove the uploads in `place` that began too long ago.

    Two clocks have to say so, as one alone may be wrong (R9), of when an upload began and of what
    time it is now: that of the head that leads, and that of the gateway, or of whoever runs the
    page on his own machine.

    :param limit: how many of the oldest uploads to check; None for all.
    :returns: whether the client may see what is there.
    """
    latest = client.runtime.wall_seconds() - KEEP_SECONDS
    try:
        there = await _oldest(client, place, limit)
    except NoSuchPath:
        return True
    except NotPermitted:
        return False
    old = [one for one in there if one.is_folder and _began_at(one) < latest]
    if old:
        latest = min(latest, await client.head_time() - KEEP_SECONDS)
        for one in old:
            if _began_at(one) < latest:
                with suppress(NoSuchPath, NotPermitted):  # it may be another user's
                    await client.remove(one.path, recursive=True, now=True)
        with suppress(GridError):  # there are others
            await client.remove(place, now=True)
            await tidy(client, parent_of(place))
    return True


async def _oldest(client: GridClient, place: str, limit: int | None) -> list[Stat]:
    """List uploads by name, which is the order of their creation."""
    if limit is None:
        return [one async for one in client.listdir(place)]
    return (await client.list_page(place, limit=limit))[0]


def _began_at(upload: Stat) -> float:
    """By the later of two clocks: that of a head, and that in the name of the upload's folder."""
    found = _BEGUN.match(upload.name)
    return max(upload.mtime, int(found[1], 16) if found else 0.0)


class Expiry:
    """Gives back what nobody completes, while the folder at the top in which it lies is in use: a
    gateway has no rights of its own, so it is done with those of whoever asks for something there.
    """

    def __init__(self) -> None:
        self._next: dict[tuple[GridClient, str], float] = {}

    async def look(self, client: GridClient, path: str) -> None:
        """Every :data:`LOOK_SECONDS` for each caller in each folder at the top, on the way to what
        he asks for: his uploads lie as high up there as he may write.

        :param path: of a file, or of a folder with a slash behind it.
        """
        now = client.runtime.clock.seconds()
        known = client, path[: path.find("/", 1) + 1]
        if now < self._next.get(known, now):
            return
        if len(self._next) >= MAX_KNOWN:
            self._next.clear()
        self._next[known] = now + LOOK_SECONDS
        has_looked = False
        with suppress(GridError):  # what was asked for has to be done all the same
            for depth in depths(path):
                has_looked |= await give_back(client, at_depth(path, depth))
        if not has_looked:
            self._next.pop(known, None)  # it may see more on another way
