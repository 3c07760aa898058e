"""Objects as files: in folders that come with the first key below them, and go with the last."""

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
from filegrid.gateway.s3.request_body import Incoming, Received

T = TypeVar("T")

TRIES = 4
"""Whoever removes the last file of a folder, and the folder with it, may be in the way again."""


def parent_of(path: str) -> str:
    return path.rpartition("/")[0] or "/"


async def store(
    client: GridClient,
    incoming: Incoming,
    path: str,
    said: Attributes,
    *,
    overwrite: bool = True,
    if_version: int | None = None,
    chunk_bytes: int | None = None,
    makes_folders: bool = True,
) -> tuple[Stat, Received]:
    """Make what a request brings the file `path`, in whole or not at all.

    :param said: of it, in the request.
    :param makes_folders: whether those above it are made where they are not there.
    """
    writer_with = partial(
        client.file_writer,
        path,
        overwrite=overwrite,
        if_version=if_version,
        chunk_bytes=chunk_bytes,
    )
    tries = TRIES if makes_folders else 1
    if incoming.length is not None and incoming.length <= MAX_BUFFERED_BYTES:
        data, received = await incoming.read(MAX_BUFFERED_BYTES)
        said.md5 = received.md5
        said.metadata.update(_sums(received))
        write = partial(writer_with(attributes=said).from_bytes, data)
        stat = await in_folder(client, path, write, tries)
        return stat, received
    writer = await in_folder(client, path, writer_with(attributes=said).open, tries)
    try:
        received = await incoming.pour(writer.write)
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
    client: GridClient, path: str, work: Callable[[], Awaitable[T]], tries: int = TRIES
) -> T:
    """Do what makes `path`, and the folders above it first where they are not there."""
    for _ in range(tries - 1):
        try:
            return await work()
        except NoSuchPath:
            await _make_implicit(client, parent_of(path))
    return await work()


async def make_folder(
    client: GridClient,
    path: str,
    said: Attributes,
    *,
    overwrite: bool = True,
    if_version: int | None = None,
) -> None:
    """Store a key that ends with a slash as a folder, creating missing parents.

    :param overwrite: whether the key may exist already.
    :param if_version: the version that the folder must have if it exists.
    :raises NotAFolder: if the path is a file.
    """
    said.metadata[FOLDER] = said.metadata[IMPLICIT] = "1"

    async def make_or_describe() -> None:
        try:
            await make_one(client, path, said)
        except AlreadyExists:
            there = await client.stat(path)
            if not there.is_folder:
                raise NotAFolder("this is a file", path) from None
            if FOLDER in there.metadata and not overwrite:
                raise
            if if_version not in (None, there.version):
                raise VersionConflict("the folder was changed concurrently", path) from None
            if IMPLICIT not in there.metadata:  # it stays without S3, too
                del said.metadata[IMPLICIT]
            await _describe(client, there, said)

    await in_folder(client, path, make_or_describe)


async def _describe(client: GridClient, folder: Stat, said: Attributes) -> None:
    """Have the folder be what S3 says of it, and all else as it is."""
    await client.set_attributes(folder, content_type=said.content_type, metadata=said.metadata)


async def drop_folder(client: GridClient, folder: Stat) -> None:
    """It is no key any more. It stays where something is in it, or where S3 did not make it."""
    kept = {IMPLICIT: "1"} if IMPLICIT in folder.metadata else {}
    await _describe(client, folder, Attributes(metadata=kept))
    await tidy_if_allowed(client, folder.path)


def is_key(stat: Stat, key: str) -> bool:
    """Whether S3 has what was found under the path of a key."""
    return FOLDER in stat.metadata if key.endswith("/") else not stat.is_folder


async def _make_implicit(client: GridClient, path: str) -> None:
    """Create a folder and its missing parents, marked to be removed with their last key.

    An existing file at `path` is left for the caller's next operation to report.
    """
    implicit = Attributes(metadata={IMPLICIT: "1"})
    try:
        with suppress(AlreadyExists):
            await _mkdir(client, path, implicit)
    except NoSuchPath as error:  # it names the topmost missing folder
        names = path.split("/")
        for depth in range(error.subject.count("/"), len(names)):
            with suppress(AlreadyExists):
                await _mkdir(client, "/".join(names[: depth + 1]), implicit)


async def make_one(client: GridClient, path: str, said: Attributes) -> None:
    """Create a folder with these attributes, and its missing parents except for the bucket."""
    await in_folder(client, path, lambda: _mkdir(client, path, said))


async def _mkdir(client: GridClient, path: str, said: Attributes) -> None:
    if path.count("/") == 1:
        raise S3Error("NoSuchBucket", "this bucket is not there", {"BucketName": path[1:]})
    await client.mkdir(path, attributes=said)


async def tidy(client: GridClient, folder: str) -> None:
    """Remove folders that nobody asked for once nothing is in them, from this one upwards."""
    while folder.count("/") > 1:
        page = await client.list_keys(f"{folder}/", limit=2, folders_with=IMPLICIT)
        if [one.path for one in page.keys] != [folder] or FOLDER in page.keys[0].metadata:
            return
        try:
            await client.remove(folder, now=True, if_version=page.keys[0].version, if_plain=True)
        except (FolderNotEmpty, InvalidRequest, NoSuchPath, VersionConflict):
            return  # somebody was faster, or has use for the folder, or there are others in it
        folder = parent_of(folder)


async def tidy_if_allowed(client: GridClient, folder: str) -> None:
    """As :func:`tidy`; what was asked for is done already, and stays done."""
    with suppress(GridError):
        await tidy(client, folder)
