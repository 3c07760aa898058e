"""Resumable uploads from the web page: a lost connection costs one piece, not the whole file.

Each piece is an ordinary file, written through ``/page/files``. Pieces are stored and expired like
the parts of S3 multipart uploads (:mod:`filegrid.gateway.s3.upload_folders`,
:mod:`filegrid.gateway.upload_expiry`). Any gateway can therefore resume an upload, even after the
page was closed, if the user selects the same file again.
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
from filegrid.gateway.page.json_api import flag_in, json_response, number_in, read_json, text_in
from filegrid.gateway.s3.upload_folders import depths, uploads_folder_at
from filegrid.gateway.upload_expiry import begin_upload, finish_upload
from filegrid.http.messages import Answer, Handler, HttpError, Request
from filegrid.model import BLOCK_BYTES, join_path, split_path

MIN_PIECE_BYTES = 32 * 1024 * 1024
"""The minimum piece size. Resending a piece takes about half a minute at 10 Mbit/s."""

MAX_PIECES = 10_000
"""The maximum number of pieces in an upload, which is the most files that :meth:`.GridClient.join`
can concatenate.
"""

_KEYS = ("path", "size", "changed", "type", "replaces")


class UploadsApi:
    """The request handlers for resumable uploads.

    :param client_for: returns a client that acts for the sender of a request.
    """

    def __init__(self, client_for: ClientFor) -> None:
        self._client_for = client_for
        self.handlers: Mapping[tuple[str, str], Handler] = {
            ("POST", "begin-upload"): self._begin,
            ("POST", "end-upload"): self._end,
        }

    async def _begin(self, request: Request) -> Answer:
        """Start or resume an upload. Return its folder, its piece size, and the pieces already
        stored.
        """
        client = await self._client_for(request)
        upload = await _upload_in(client, await read_json(request, *_KEYS))
        folder = await upload.find(client)
        if folder is None:
            make = partial(client.mkdir, parents=True)
            folder = await begin_upload(client, upload.path, upload.tag, make)
        there = [int(one.name) async for one in client.listdir(folder) if one.name.isdecimal()]
        return json_response({"folder": folder, "piece_bytes": upload.piece_bytes, "there": there})

    async def _end(self, request: Request) -> Answer:
        """Finish a resumable upload by concatenating its pieces into the target file. This is
        idempotent, in case the response is lost.
        """
        client = await self._client_for(request)
        found = await read_json(request, *_KEYS)
        upload = await _upload_in(client, found)
        folder = await upload.find(client)
        if folder is None:
            if await _has_size(client, upload.path, upload.size):
                return Answer(status=204)
            raise HttpError(409, "the uploaded pieces no longer exist; upload the file again")
        pieces = [one async for one in client.listdir(folder)]
        if sum(one.size for one in pieces) != upload.size:
            raise HttpError(409, "some uploaded pieces are missing; upload the file again")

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
            # fails if other uploads use it
            await client.remove(folder.rpartition("/")[0], now=True)
        return Answer(status=204)


class ResumableUpload(NamedTuple):
    """A resumable upload.

    :ivar tag: identifies the upload by its path, size, modification time and piece size.
    """

    path: str
    size: int
    piece_bytes: int
    tag: str

    async def find(self, client: GridClient) -> str | None:
        """Return the folder that holds the pieces already stored for this resumable upload, or None
        if it does not exist.
        """
        for depth in depths(self.path):
            with suppress(NoSuchPath, NotPermitted):
                async for one in client.listdir(uploads_folder_at(self.path, depth)):
                    if one.name.endswith(self.tag):
                        return one.path
        return None


async def _upload_in(client: GridClient, found: Mapping[str, Any]) -> ResumableUpload:
    """Build the upload that a JSON request describes.

    :raises HttpError: 400 if a field is missing or invalid.
    """
    path, size = join_path(split_path(text_in(found, "path"))), number_in(found, "size")
    settings = await client.settings()
    length = piece_bytes(size, settings.chunk_bytes)
    known = f"{size} {number_in(found, 'changed')} {length} {path}"
    tag = sha256(known.encode()).hexdigest()[:16]
    return ResumableUpload(path, size, length, tag)


def piece_bytes(size: int, chunk_bytes: int) -> int:
    """Return the size of the pieces into which a resumable upload is split. The last piece may be
    smaller.

    A piece is at most one chunk, or a whole number of chunks, so that pieces join without copying.
    """
    least = max(MIN_PIECE_BYTES, -(-size // MAX_PIECES))
    unit = BLOCK_BYTES if least <= chunk_bytes else chunk_bytes
    return -(-least // unit) * unit


async def _has_size(client: GridClient, path: str, size: int) -> bool:
    try:
        return (await client.stat(path)).size == size
    except NoSuchPath:
        return False
