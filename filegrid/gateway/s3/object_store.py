"""Store S3 objects as files. A parent folder is created with the first object in it, and removed
with the last.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import TypeVar

from filegrid.client import MAX_BUFFERED_BYTES, Attributes, GridClient, Stat
from filegrid.errors import (
    AlreadyExists,
    FolderNotEmpty,
    GridError,
    InvalidRequest,
    NoSuchPath,
    NotAFolder,
    VersionConflict,
)
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.properties import FOLDER, IMPLICIT, Sums
from filegrid.gateway.s3.request_body import Received, RequestBody

T = TypeVar("T")

MAX_ATTEMPTS = 4
"""The number of attempts to create a file. A concurrent delete of the last key can remove its
folder again.
"""


def parent_of(path: str) -> str:
    return path.rpartition("/")[0] or "/"


async def store(
    client: GridClient,
    incoming: RequestBody,
    path: str,
    wanted: Attributes,
    *,
    overwrite: bool = True,
    if_version: int | None = None,
    chunk_bytes: int | None = None,
    makes_folders: bool = True,
) -> tuple[Stat, Received]:
    """Store a request body atomically as the file `path`.

    :param wanted: the object's attributes, from the request.
    :param makes_folders: whether to create missing parent folders.
    """
    writer_with = partial(
        client.file_writer,
        path,
        overwrite=overwrite,
        if_version=if_version,
        chunk_bytes=chunk_bytes,
    )
    tries = MAX_ATTEMPTS if makes_folders else 1
    if incoming.length is not None and incoming.length <= MAX_BUFFERED_BYTES:
        data, received = await incoming.read(MAX_BUFFERED_BYTES)
        wanted.md5 = received.md5
        wanted.metadata.update(_sums(received))
        write = partial(writer_with(attributes=wanted).from_bytes, data)
        stat = await in_folder(client, path, write, tries)
        return stat, received
    writer = await in_folder(client, path, writer_with(attributes=wanted).open, tries)
    try:
        received = await incoming.stream_to(writer.write)
        sums = _sums(received)
        stat = await in_folder(
            client, path, lambda: writer.publish(md5=received.md5, metadata=sums), tries
        )
    except Exception:
        await writer.abort()
        raise
    return stat, received


def _sums(received: Received) -> dict[str, str]:
    return Sums(size=received.size, checksum=received.checksum).to_metadata()


async def in_folder(
    client: GridClient, path: str, work: Callable[[], Awaitable[T]], tries: int = MAX_ATTEMPTS
) -> T:
    """Run `work`, which creates `path`. If parent folders are missing, create them and retry."""
    for _ in range(tries - 1):
        try:
            return await work()
        except NoSuchPath:
            await _make_implicit(client, parent_of(path))
    return await work()


async def make_folder(
    client: GridClient,
    path: str,
    wanted: Attributes,
    *,
    overwrite: bool = True,
    if_version: int | None = None,
) -> None:
    """Store a key that ends with a slash as a folder, creating missing parents.

    :param overwrite: whether the key may exist already.
    :param if_version: the version that the folder must have if it exists.
    :raises NotAFolder: if the path is a file.
    """
    wanted.metadata[FOLDER] = wanted.metadata[IMPLICIT] = "1"

    async def make_or_describe() -> None:
        try:
            await create_folder(client, path, wanted)
        except AlreadyExists:
            existing = await client.stat(path)
            if not existing.is_folder:
                raise NotAFolder("this is a file", path) from None
            if FOLDER in existing.metadata and not overwrite:
                raise
            if if_version not in (None, existing.version):
                raise VersionConflict("the folder was changed concurrently", path) from None
            if IMPLICIT not in existing.metadata:  # keep a folder that S3 did not create
                del wanted.metadata[IMPLICIT]
            await _set_folder_attributes(client, existing, wanted)

    await in_folder(client, path, make_or_describe)


async def _set_folder_attributes(client: GridClient, folder: Stat, wanted: Attributes) -> None:
    """Set a folder's content type and metadata, leaving its other attributes unchanged."""
    await client.set_attributes(folder, content_type=wanted.content_type, metadata=wanted.metadata)


async def drop_folder(client: GridClient, folder: Stat) -> None:
    """Delete the S3 object that represents a folder (a key that ends with a slash). The folder
    itself remains if it is not empty or was not created through S3.
    """
    kept = {IMPLICIT: "1"} if IMPLICIT in folder.metadata else {}
    await _set_folder_attributes(client, folder, Attributes(metadata=kept))
    await try_prune_folders(client, folder.path)


def is_key(stat: Stat, key: str) -> bool:
    """Return whether `stat` is visible as the S3 object `key`. A key that ends with a slash needs a
    folder that was stored as an object, and any other key needs a file.
    """
    return FOLDER in stat.metadata if key.endswith("/") else not stat.is_folder


async def _make_implicit(client: GridClient, path: str) -> None:
    """Create a folder and its missing parents, and mark them for removal when their last S3 object
    is deleted.

    An existing file at `path` is left for the caller's next operation to report.
    """
    implicit = Attributes(metadata={IMPLICIT: "1"})
    try:
        with suppress(AlreadyExists):
            await _mkdir(client, path, implicit)
    except NoSuchPath as error:  # the error names the topmost missing folder
        names = path.split("/")
        for depth in range(error.subject.count("/"), len(names)):
            with suppress(AlreadyExists):
                await _mkdir(client, "/".join(names[: depth + 1]), implicit)


async def create_folder(client: GridClient, path: str, wanted: Attributes) -> None:
    """Create a folder with these attributes, and its missing parents except for the bucket."""
    await in_folder(client, path, lambda: _mkdir(client, path, wanted))


async def _mkdir(client: GridClient, path: str, wanted: Attributes) -> None:
    if path.count("/") == 1:
        raise S3Error("NoSuchBucket", "the bucket does not exist", {"BucketName": path[1:]})
    await client.mkdir(path, attributes=wanted)


async def prune_folders(client: GridClient, folder: str) -> None:
    """Remove `folder` and then its ancestors below the bucket, as long as each is empty and was
    created only as the parent of S3 objects.
    """
    while folder.count("/") > 1:
        page = await client.list_keys(f"{folder}/", limit=2, folders_with=IMPLICIT)
        if [one.path for one in page.keys] != [folder] or FOLDER in page.keys[0].metadata:
            return
        try:
            await client.remove(folder, now=True, if_version=page.keys[0].version, if_plain=True)
        except (FolderNotEmpty, InvalidRequest, NoSuchPath, VersionConflict):
            return  # the folder is already gone, in use, or not empty
        folder = parent_of(folder)


async def try_prune_folders(client: GridClient, folder: str) -> None:
    """Remove empty parent folders with :func:`prune_folders`, and ignore errors, because the S3
    request itself has already succeeded.
    """
    with suppress(GridError):
        await prune_folders(client, folder)
