"""The operations on file contents: upload, download, open, edit, copy and join."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, Literal, TypeAlias, overload

from filegrid.client.admin.operations import Supervision
from filegrid.client.copy_tree import copy_folder
from filegrid.client.core.attributes import of_words
from filegrid.client.core.paths import AnyPath, findable, normal
from filegrid.client.edit.editor import FileEditor
from filegrid.client.local.save_batches import Saves
from filegrid.client.namespace import Names
from filegrid.client.read import download
from filegrid.client.read.content import Content, open_content
from filegrid.client.stat import Stat
from filegrid.client.write.batch_writer import BatchWriter
from filegrid.client.write.concat import Joint
from filegrid.client.write.upload import StreamUpload
from filegrid.client.write.writer import FileWriter
from filegrid.errors import GridError, InvalidRequest
from filegrid.runtime import Bytes, Runtime

Mode: TypeAlias = Literal["rb", "wb", "xb", "ab"]


class FileClient(Names, Supervision):
    """The operations of :class:`~filegrid.client.GridClient` on which sync is built."""

    @property
    def runtime(self) -> Runtime:
        """The clock, threads and randomness that this client uses."""
        return self.context.runtime

    async def put(
        self,
        source: str | os.PathLike[str] | BinaryIO,
        path: AnyPath,
        *,
        replication: int | None = None,
        overwrite: bool = False,
        moved: Callable[[int], None] | None = None,
        noted: Callable[[str], None] | None = None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        if_version: int | None = None,
    ) -> Stat:
        """Upload a local file, or the rest of a binary file object, as the file `path`.

        :param replication: replicas of each chunk; None for what the folder's policy says.
        :param moved: told how many more bytes have gone out; all are acknowledged at the end.
        :param noted: told, in words, of what is no error: that the local file grew meanwhile, and
            was stored as long as it was at first.
        :param content_type: as in HTTP; kept as it is said.
        :param metadata: names and values of at most 8 KiB together, likewise.
        :param if_version: replace `path`, but only this version of it, of :attr:`Stat.version`.
        :raises AlreadyExists: where `path` exists and `overwrite` is false.
        :raises VersionConflict: where it does not have `if_version` any more.
        :raises SourceChanged: where the local file changed otherwise; nothing is published.
        """
        said = of_words(path, content_type, metadata)
        writer = self.file_writer(
            path,
            replication=replication,
            overwrite=overwrite,
            moved=moved,
            noted=noted,
            attributes=said,
            if_version=if_version,
        )
        if isinstance(source, (str, os.PathLike)):
            return await writer.from_path(Path(source))
        return await writer.from_stream(source)

    async def write_bytes(
        self,
        path: AnyPath,
        data: Bytes,
        *,
        replication: int | None = None,
        overwrite: bool = False,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        if_version: int | None = None,
    ) -> Stat:
        """Make `data` the contents of the file `path`; as :meth:`put`."""
        said = of_words(path, content_type, metadata)
        writer = self.file_writer(
            path,
            replication=replication,
            overwrite=overwrite,
            attributes=said,
            if_version=if_version,
        )
        return await writer.from_bytes(data)

    async def put_many(
        self,
        files: Iterable[tuple[str | os.PathLike[str] | bytes, AnyPath]],
        *,
        replication: int | None = None,
        overwrite: bool = False,
    ) -> list[Stat | GridError]:
        """Upload many files concurrently; small ones share their requests to the heads.

        Each file is a separate change, so one that fails does not stop the others. For example::

            await client.put_many([("notes.txt", "/lab/notes"), (b"42", "/lab/answer")])

        :param files: pairs of a source and a grid path. A source is the path of a local file, or
            the content as bytes.
        :param replication: replicas of each chunk; None follows each folder's policy.
        :param overwrite: whether existing files may be replaced.
        :returns: the :class:`Stat` or the error of each file, in the order of `files`.
        :raises InvalidPath: if a grid path is malformed; nothing is written.
        :raises InvalidRequest: if a grid path occurs twice; nothing is written.
        :raises Unavailable: if the grid cannot be reached; some files may have been written.
        """
        writer = self.batch_writer(replication=replication, overwrite=overwrite)
        return await writer.write_all(
            [(one if isinstance(one, bytes) else Path(one), normal(path)) for one, path in files]
        )

    async def append(self, path: AnyPath, data: Bytes) -> Stat:
        """Add `data` at the end of a file, which is made where it is missing.

        :raises VersionConflict: where somebody else changed the file meanwhile.
        """
        writer = await self.open_append(path)
        try:
            await writer.write(data)
            return await writer.publish()
        except Exception:
            await writer.abort()
            raise

    @overload
    async def open(self, path: AnyPath, mode: Literal["rb"] = "rb") -> Content: ...

    @overload
    async def open(
        self, path: AnyPath, mode: Literal["wb", "xb", "ab"], *, replication: int | None = None
    ) -> StreamUpload: ...

    @overload
    async def open(
        self, path: AnyPath, mode: Mode = "rb", *, replication: int | None = None
    ) -> Content | StreamUpload: ...

    async def open(
        self, path: AnyPath, mode: Mode = "rb", *, replication: int | None = None
    ) -> Content | StreamUpload:
        """A file to read, or one to write and publish.

        :param mode: "rb" reads one version, "wb" makes a new one and "xb" the first one, "ab" goes
            on at the end.
        """
        if mode == "rb":
            return await self.open_read(path)
        if mode == "ab":
            return await self.open_append(path, replication=replication)
        if mode in ("wb", "xb"):
            return await self.open_write(path, replication=replication, overwrite=mode == "wb")
        raise ValueError(f"mode is one of rb, wb, xb and ab, not {mode!r}")

    async def open_write(
        self,
        path: AnyPath,
        *,
        replication: int | None = None,
        overwrite: bool = False,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        if_version: int | None = None,
        chunk_bytes: int | None = None,
    ) -> StreamUpload:
        """A new file whose bytes come later: write to it, then publish or abort it.

        :param chunk_bytes: length of its chunks, a multiple of 64 KiB; None for the grid's usual
            one. Files of whole chunks that are alike can be joined without moving a byte.
        """
        writer = self.file_writer(
            path,
            replication=replication,
            overwrite=overwrite,
            attributes=of_words(path, content_type, metadata),
            if_version=if_version,
            chunk_bytes=chunk_bytes,
        )
        return await writer.open()

    async def open_append(self, path: AnyPath, *, replication: int | None = None) -> StreamUpload:
        """As :meth:`open_write`, going on where the file ends now."""
        return await self.file_writer(path, replication=replication).open_appending()

    async def get(
        self,
        path: AnyPath,
        target: str | os.PathLike[str] | BinaryIO,
        *,
        overwrite: bool = True,
        moved: Callable[[int], None] | None = None,
    ) -> Stat:
        """Download a file to a local one, which appears whole or not at all, or to a file object.

        :param overwrite: whether a local file may be replaced.
        :param moved: told how many more bytes were written.
        :returns: what was downloaded.
        """
        content = await self.open_read(path)
        report = moved or (lambda _: None)
        runtime = self.context.runtime
        if isinstance(target, (str, os.PathLike)):
            async with Saves(runtime) as saves:
                await download.to_path(
                    saves, content, Path(target), overwrite=overwrite, moved=report
                )
        else:
            await download.to_stream(runtime, content, target, report)
        return content.stat

    async def open_read(self, path: AnyPath) -> Content:
        """The version that the file has now; it stays this version (R19)."""
        return await open_content(self.context, findable(path))

    def open_version(self, stat: Stat) -> Content:
        """Open the version that `stat` describes, whatever has happened to its path since.

        Reading raises ContentCollected if that version has been purged.
        """
        return Content(self.context, stat)

    async def edit(self, path: AnyPath) -> FileEditor:
        """Open an existing file for changes at any offset. Only changed chunks are uploaded.

        For example::

            editor = await client.edit("/disk.img")
            try:
                await editor.write(b"new label", 512)
                await editor.publish()
            finally:
                await editor.close()

        :raises NoSuchPath, IsAFolder: if `path` is not a file.
        """
        content = await self.open_read(path)
        path = content.stat.path
        if content.stat.kind != "file":
            raise InvalidRequest("a symbolic link cannot be edited", path)
        return FileEditor(self, path, content, partial(self.capacity, path))

    async def read_bytes(self, path: AnyPath, offset: int = 0, length: int | None = None) -> bytes:
        """The bytes from `offset` on, up to `length` or to the end of the file."""
        content = await open_content(self.context, findable(path))
        return await content.pread(offset, content.stat.size if length is None else length)

    async def copy(
        self,
        source: AnyPath,
        target: AnyPath,
        *,
        overwrite: bool = False,
        replication: int | None = None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        if_version: int | None = None,
        if_target_version: int | None = None,
        recursive: bool = False,
        completes: str | None = None,
    ) -> Stat:
        """Make `target` a file of the same contents, in one step: they share their chunks.

        What was said of the file (permissions, times, type, metadata) goes along; replication and
        quotas are those of the folder that it comes to.

        :param content_type: and `metadata`: instead of both that `source` has.
        :param if_version: only if `source` still has this version, of :attr:`Stat.version`.
        :param if_target_version: replace `target`, but only this version of it.
        :param recursive: also copy a folder, file by file; the other options apply to every file.
            Files copied before an error stay.
        :param completes: the folder of a multipart upload to remove in the same step.
        :raises InvalidRequest: if a version or `completes` is given for a folder.
        :raises AlreadyExists: where `target` exists and `overwrite` is false.
        :raises VersionConflict: where one of them has another version by now.
        """
        attributes = of_words(target, content_type, metadata)
        if recursive and (await self.stat(source)).is_folder:
            if if_version is not None or if_target_version is not None:
                raise InvalidRequest(
                    "a folder copy cannot be conditional on a version",
                    normal(source),
                    advice="copy its files one by one",
                )
            if completes:
                raise InvalidRequest("a folder copy cannot complete an upload", normal(source))
            await copy_folder(
                self,
                source,
                target,
                overwrite=overwrite,
                replication=replication,
                attributes=attributes,
            )
            return await self.stat(target)
        joint = Joint(
            context=self.context,
            path=normal(target),
            overwrite=overwrite,
            replication=replication,
            if_version=if_target_version,
            attributes=attributes,
            completes=completes or "",
        )
        return await joint.copy(normal(source), if_version)

    async def join(
        self,
        sources: Sequence[AnyPath | Stat],
        target: AnyPath,
        *,
        overwrite: bool = False,
        replication: int | None = None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        if_target_version: int | None = None,
        completes: str | None = None,
    ) -> Stat:
        """Make `target` a file of what all `sources` hold, one behind the other; they stay.

        No byte is moved where each of them but the last is made of whole chunks of one length, or
        of one chunk. What is behind the first that is not is written anew.

        :param sources: their paths, or what is known of them already, as of a listing.
        :param completes: the folder of a multipart upload to remove in the same step, so that its
            parts and `target` never count against a quota together.
        :raises AlreadyExists, VersionConflict: as :meth:`copy`; also where a source is changed
            meanwhile.
        """
        joint = Joint(
            context=self.context,
            path=normal(target),
            overwrite=overwrite,
            replication=replication,
            if_version=if_target_version,
            attributes=of_words(target, content_type, metadata),
            completes=completes or "",
        )
        return await joint.join([one if isinstance(one, Stat) else normal(one) for one in sources])

    def file_writer(self, path: AnyPath, **options: Any) -> FileWriter:
        """Return a writer for one file, with options that :meth:`put` does not offer.

        :param options: the fields of :class:`~filegrid.client.FileWriter`.
        """
        return FileWriter(context=self.context, path=normal(path), **options)

    def batch_writer(self, **options: Any) -> BatchWriter:
        """Return a writer for many files, which reports each file as soon as it is stored.

        :param options: the keyword arguments of :class:`~filegrid.client.BatchWriter`.
        """
        return BatchWriter(self, **options)
