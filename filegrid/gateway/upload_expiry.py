"""Create, finish and expire the folders of multipart uploads, from S3 or the web page.

See :mod:`filegrid.gateway.s3.upload_folders`.
"""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from contextlib import suppress

from filegrid.client import GridClient, Stat
from filegrid.errors import GridError, NoSuchPath, NotPermitted
from filegrid.gateway.s3.object_store import parent_of, prune_folders
from filegrid.gateway.s3.upload_folders import depths, uploads_folder_at
from filegrid.levels import Level

KEEP_SECONDS = 7 * 24 * 3600
"""The age at which an incomplete upload expires."""

SCAN_SECONDS = 3600
"""The interval between scans for expired uploads. Each scan briefly delays one request."""

EXPIRED_PER_UPLOAD = 16
"""How many of the oldest uploads are checked for expiry when a new one is created. Checking all
would make the cost of a creation grow with the number of incomplete uploads.
"""

MAX_KNOWN = 10_000
"""The maximum number of remembered scan times, one per caller and top-level folder."""

_BEGUN = re.compile(r"(?:[0-9]{1,4}-)?([0-9a-f]{8})")
"""Matches the creation time in the name of an upload's folder, after the depth."""


async def begin_upload(
    client: GridClient, path: str, tag: str, make: Callable[[str], Awaitable[object]]
) -> str:
    """Create the folder for the parts of a multipart upload, and return its path.

    The folder is placed in the ancestor of `path` that is closest to the root and that the caller
    may write to. Abandoned uploads are only cleaned up during users' requests, and more users'
    requests reach a folder near the root.

    :param path: the path of the uploaded file.
    :param tag: 16 hexadecimal digits that identify the upload.
    :param make: creates a folder and its missing parents.
    """
    now = client.runtime.wall_seconds()
    possible = depths(path)
    for depth in possible:
        place = uploads_folder_at(path, depth)
        folder = f"{place}/{depth}-{int(now):08x}{tag}"
        try:
            await expire_uploads(client, place, EXPIRED_PER_UPLOAD)
            await make(folder)
            break
        except NotPermitted:
            if depth == possible[-1]:
                raise
    return folder


async def finish_upload(
    client: GridClient, folder: str, make: Callable[[str | None], Awaitable[Stat]]
) -> Stat:
    """Assemble the final file of a multipart upload, and remove `folder`, which holds its parts.

    Both happen in one atomic step, so that the data counts against a quota only once. If some head
    does not support that yet, or the caller may not remove the folder, the file is created first
    and the removal is best effort.

    :param make: creates the file. Its argument is the folder to remove in the same step, or None;
        see `completes` of :meth:`GridClient.join`.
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


async def expire_uploads(client: GridClient, place: str, limit: int | None = None) -> bool:
    """Remove the expired multipart uploads in `place`, an `.s3-uploads` folder.

    Any single clock may be wrong (R9), so the leader's clock and the gateway's clock must agree
    that an upload has expired. Both are used for its start time and for the current time.

    :param limit: how many of the oldest uploads to check, or None for all.
    :returns: whether the client may list the folder.
    """
    latest = client.runtime.wall_seconds() - KEEP_SECONDS
    try:
        uploads = await _oldest(client, place, limit)
    except NoSuchPath:
        return True
    except NotPermitted:
        return False
    old = [one for one in uploads if one.is_folder and _began_at(one) < latest]
    if old:
        latest = min(latest, await client.head_time() - KEEP_SECONDS)
        for one in old:
            if _began_at(one) < latest:
                with suppress(NoSuchPath, NotPermitted):  # it may be another user's
                    await client.remove(one.path, recursive=True, now=True)
        with suppress(GridError):  # fails if other uploads remain
            await client.remove(place, now=True)
            await prune_folders(client, parent_of(place))
    return True


async def _oldest(client: GridClient, place: str, limit: int | None) -> list[Stat]:
    """Return up to `limit` incomplete multipart uploads in the folder `place`, oldest first. Their
    names sort by creation time.
    """
    if limit is None:
        return [one async for one in client.listdir(place)]
    return (await client.list_page(place, limit=limit))[0]


def _began_at(upload: Stat) -> float:
    """Return an upload's start time: the later of the head's timestamp and the one in the folder's
    name.
    """
    found = _BEGUN.match(upload.name)
    return max(upload.mtime, int(found[1], 16) if found else 0.0)


class UploadExpiry:
    """Expires abandoned uploads as a side effect of requests to the same top-level folder.

    A gateway has no permissions of its own, so it uses those of the caller.
    """

    def __init__(self) -> None:
        self._next: dict[tuple[GridClient, str], float] = {}

    async def scan(self, client: GridClient, path: str) -> None:
        """Remove expired multipart uploads from the ancestors of `path`. This runs at most once
        every :data:`SCAN_SECONDS` for each caller and top-level folder.

        :param path: the path of a file, or of a folder with a trailing slash.
        """
        now = client.runtime.clock.seconds()
        known = client, path[: path.find("/", 1) + 1]
        if now < self._next.get(known, now):
            return
        if len(self._next) >= MAX_KNOWN:
            self._next.clear()
        self._next[known] = now + SCAN_SECONDS
        has_scanned = False
        with suppress(GridError):  # a failed scan must not fail the request
            for depth in depths(path):
                has_scanned |= await expire_uploads(client, uploads_folder_at(path, depth))
        if not has_scanned:
            self._next.pop(known, None)  # the caller may have access along another path
