"""Large files come in pieces, so that a connection that is lost costs one piece and not all.

Each piece is a file like others, put below ``/page/files``. They lie where S3's uploads in parts do
(:mod:`filegrid.gateway.s3.upload_folders`), and share their end
(:mod:`filegrid.gateway.upload_expiry`). So any gateway goes on with them, also when the page was
closed meanwhile and the same file is chosen again.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from hashlib import sha256
from typing import Any, NamedTuple

from filegrid.client import GridClient, Stat
from filegrid.errors import GridError, NoSuchPath, NotPermitted
from filegrid.gateway.files import ClientFor, with_parents
from filegrid.gateway.page.json_api import asked, flag_in, number_in, text_in, told
from filegrid.gateway.s3.upload_folders import at_depth, depths
from filegrid.gateway.upload_expiry import begin_upload, finish_upload
from filegrid.http.messages import Answer, Handler, HttpError, Request
from filegrid.model import BLOCK_BYTES, join_path, split_path

LEAST_PIECE_BYTES = 32 * 1024 * 1024
"""Half a minute at 10 Mbit/s, which a lost connection costs at most."""

MAX_PIECES = 10_000
"""That can be joined at once."""

_KEYS = ("path", "size", "changed", "type", "replaces")


class Pieces:
    """:param client_for: the grid as whoever sent a request may use it."""

    def __init__(self, client_for: ClientFor) -> None:
        self._client_for = client_for
        self.handlers: Mapping[tuple[str, str], Handler] = {
            ("POST", "begin-upload"): self._begin,
            ("POST", "end-upload"): self._end,
        }

    async def _begin(self, request: Request) -> Answer:
        """In which folder the pieces go, how long they are, and which are there already."""
        client = await self._client_for(request)
        upload = await _upload_in(client, await asked(request, *_KEYS))
        folder = await upload.find(client)
        if folder is None:
            make = partial(client.mkdir, parents=True)
            folder = await begin_upload(client, upload.path, upload.tag, make)
        there = [int(one.name) async for one in client.listdir(folder) if one.name.isdecimal()]
        return told({"folder": folder, "piece_bytes": upload.piece_bytes, "there": there})

    async def _end(self, request: Request) -> Answer:
        """Make the file of its pieces. It may be asked for again where the answer was lost."""
        client = await self._client_for(request)
        found = await asked(request, *_KEYS)
        upload = await _upload_in(client, found)
        folder = await upload.find(client)
        if folder is None:
            if await _has_size(client, upload.path, upload.size):
                return Answer(status=204)
            raise HttpError(409, "its pieces are not there any more; send it again")
        pieces = [one async for one in client.listdir(folder)]
        if sum(one.size for one in pieces) != upload.size:
            raise HttpError(409, "some of its pieces are missing; send it again")

        async def join(completes: str | None) -> Stat:
            work = partial(
                client.join,
                pieces,
                upload.path,
                overwrite=flag_in(found, "replaces"),
                content_type=text_in(found, "type"),
                completes=completes,
            )
            return await with_parents(client, upload.path, work)

        await finish_upload(client, folder, join)
        with suppress(GridError):
            await client.remove(folder.rpartition("/")[0], now=True)  # others may be under way
        return Answer(status=204)


class Upload(NamedTuple):
    """:ivar tag: tells it from others."""

    path: str
    size: int
    piece_bytes: int
    tag: str

    async def find(self, client: GridClient) -> str | None:
        """The folder of its pieces; None where there is none yet, or no more."""
        for depth in depths(self.path):
            with suppress(NoSuchPath, NotPermitted):
                async for one in client.listdir(at_depth(self.path, depth)):
                    if one.name.endswith(self.tag):
                        return one.path
        return None


async def _upload_in(client: GridClient, found: Mapping[str, Any]) -> Upload:
    """:raises HttpError: 400 where that is none."""
    path, size = join_path(split_path(text_in(found, "path"))), number_in(found, "size")
    settings = await client.settings()
    length = piece_bytes(size, settings.chunk_bytes)
    known = f"{size} {number_in(found, 'changed')} {length} {path}"
    tag = sha256(known.encode()).hexdigest()[:16]
    return Upload(path, size, length, tag)


def piece_bytes(size: int, chunk_bytes: int) -> int:
    """The length of all pieces but the last: such that they can be joined as they are, which is one
    chunk or several whole ones."""
    least = max(LEAST_PIECE_BYTES, -(-size // MAX_PIECES))
    unit = BLOCK_BYTES if least <= chunk_bytes else chunk_bytes
    return -(-least // unit) * unit


async def _has_size(client: GridClient, path: str, size: int) -> bool:
    try:
        return (await client.stat(path)).size == size
    except NoSuchPath:
        return False
