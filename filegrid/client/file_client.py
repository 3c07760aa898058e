"""The operations on file contents: upload, download, open, edit, copy and join."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, BinaryIO, Literal, TypeAlias, overload

from filegrid.client.admin.operations import AdminOperations
from filegrid.client.copy_tree import copy_folder
from filegrid.client.core.attributes import metadata_attributes
from filegrid.client.core.paths import AnyPath, lookup_path, normalize_path
from filegrid.client.edit.editor import FileEditor
from filegrid.client.local.save_batches import SaveBatcher
from filegrid.client.namespace import NamespaceOperations
from filegrid.client.read import download
from filegrid.client.read.content import Content, open_content
from filegrid.client.stat import Stat
from filegrid.client.write.batch_writer import BatchWriter
from filegrid.client.write.concat import Concatenation
from filegrid.client.write.upload import StreamUpload
from filegrid.client.write.writer import FileWriter
from filegrid.errors import GridError, InvalidRequest
from filegrid.runtime import Bytes, Runtime

Mode: TypeAlias = Literal["rb", "wb", "xb", "ab"]


class FileClient(NamespaceOperations, AdminOperations):
    """The file operations of :class:`~filegrid.client.GridClient`, on which sync is built."""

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
        """Upload a local file or a binary file object.

        The new version appears atomically, once all of its data is durable. For example::

            stat = await client.put("results.csv", "/lab/results.csv", overwrite=True)

        :param source: the path of a local file, or a file object, which is read from its current
            position to its end.
        :param path: the grid path to write.
        :param replication: the number of replicas of each chunk; None follows the folder's policy.
        :param overwrite: whether an existing file may be replaced.
        :param moved: a progress callback, called with each further number of bytes sent.
        :param noted: called with the text of each warning, for example that the local file grew
            during the upload and was stored at its original length.
        :param content_type: the MIME type, stored as given.
        :param metadata: user-defined names and values, at most 8 KiB in total.
        :param if_version: replace the file only if its :attr:`Stat.version` is this number.
        :returns: the :class:`Stat` of the new version.
        :raises AlreadyExists: if `path` exists and neither `overwrite` nor `if_version` is given.
        :raises VersionConflict: if the file's version is not `if_version`.
        :raises NoSuchPath: if the parent folder does not exist.
        :raises NoSpace: if the grid is full or a quota would be exceeded.
        :raises SourceChanged: if the local file changed during the upload, other than by growing.
            Nothing is published.
        """
        attrs = metadata_attributes(path, content_type, metadata)
        writer = self.file_writer(
            path,
            replication=replication,
            overwrite=overwrite,
            moved=moved,
            noted=noted,
            attributes=attrs,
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
        """Create or replace a file atomically, with `data` as its content.

        For example::

            await client.write_bytes("/lab/note.txt", b"hello", content_type="text/plain")

        :param path: the grid path to write.
        :param data: the content. It must not change before the call returns.
        :param replication: the number of replicas of each chunk; None follows the folder's policy.
        :param overwrite: whether an existing file may be replaced.
        :param content_type: the MIME type, stored as given.
        :param metadata: user-defined names and values, at most 8 KiB in total.
        :param if_version: replace the file only if its :attr:`Stat.version` is this number.
        :returns: the :class:`Stat` of the new version.
        :raises AlreadyExists: if `path` exists and neither `overwrite` nor `if_version` is given.
        :raises VersionConflict: if the file's version is not `if_version`.
        :raises NoSuchPath: if the parent folder does not exist.
        :raises NoSpace: if the grid is full or a quota would be exceeded.
        """
        attrs = metadata_attributes(path, content_type, metadata)
        writer = self.file_writer(
            path,
            replication=replication,
            overwrite=overwrite,
            attributes=attrs,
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
        :param replication: the number of replicas of each chunk; None follows each folder's policy.
        :param overwrite: whether existing files may be replaced.
        :returns: the :class:`Stat` or the error of each file, in the order of `files`.
        :raises InvalidPath: if a grid path is malformed; nothing is written.
        :raises InvalidRequest: if a grid path occurs twice; nothing is written.
        :raises Unavailable: if the grid cannot be reached; some files may have been written.
        """
        writer = self.batch_writer(replication=replication, overwrite=overwrite)
        return await writer.write_all(
            [
                (one if isinstance(one, bytes) else Path(one), normalize_path(path))
                for one, path in files
            ]
        )

    async def append(self, path: AnyPath, data: Bytes) -> Stat:
        """Append `data` to a file atomically, creating the file if it does not exist.

        :param path: the grid path of the file.
        :param data: the bytes to append.
        :returns: the :class:`Stat` of the new version.
        :raises VersionConflict: if another client changed the file during the call; nothing is
            appended.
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
        """Open a file for reading or writing.

        Written data appears atomically when the returned upload is published.

        :param path: the grid path of the file.
        :param mode: "rb" reads the current version, "wb" creates or replaces the file, "xb" creates
            it only if it does not exist, and "ab" appends.
        :param replication: the number of replicas of each new chunk; None follows the folder's
            policy.
        :returns: a :class:`Content` for "rb", otherwise a :class:`StreamUpload`.
        :raises NoSuchPath: if the file to read, or the folder to write in, does not exist.
        :raises AlreadyExists: if the mode is "xb" and the file exists.
        :raises ValueError: if the mode is not one of these four.
        """
        if mode == "rb":
            return await self.open_read(path)
        if mode == "ab":
            return await self.open_append(path, replication=replication)
        if mode in ("wb", "xb"):
            return await self.open_write(path, replication=replication, overwrite=mode == "wb")
        raise ValueError(f"mode must be rb, wb, xb or ab, not {mode!r}")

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
        """Open a new version of a file for writing as a stream.

        Write to the returned upload, then publish or abort it. For example::

            upload = await client.open_write("/lab/out.csv")
            await upload.write(b"a,b")
            stat = await upload.publish()

        :param path: the grid path to write.
        :param replication: the number of replicas of each chunk; None follows the folder's policy.
        :param overwrite: whether an existing file may be replaced.
        :param content_type: the MIME type, stored as given.
        :param metadata: user-defined names and values, at most 8 KiB in total.
        :param if_version: replace the file only if its :attr:`Stat.version` is this number.
        :param chunk_bytes: the chunk size, a multiple of 64 KiB; None for the grid's default. Files
            that consist of full chunks of the same size can be joined without copying data.
        :returns: a :class:`StreamUpload`.
        :raises AlreadyExists: if `path` exists and neither `overwrite` nor `if_version` is given.
        :raises VersionConflict: if the file's version is not `if_version`.
        :raises NoSuchPath: if the parent folder does not exist.
        """
        writer = self.file_writer(
            path,
            replication=replication,
            overwrite=overwrite,
            attributes=metadata_attributes(path, content_type, metadata),
            if_version=if_version,
            chunk_bytes=chunk_bytes,
        )
        return await writer.open()

    async def open_append(self, path: AnyPath, *, replication: int | None = None) -> StreamUpload:
        """Open a file for appending, creating it if it does not exist.

        :param path: the grid path of the file.
        :param replication: the number of replicas of each new chunk; None keeps the file's own, or
            follows the folder's policy for a new file.
        :returns: a :class:`StreamUpload`. Publishing it raises VersionConflict if another client
            has changed the file.
        """
        return await self.file_writer(path, replication=replication).open_appending()

    async def get(
        self,
        path: AnyPath,
        target: str | os.PathLike[str] | BinaryIO,
        *,
        overwrite: bool = True,
        moved: Callable[[int], None] | None = None,
    ) -> Stat:
        """Download a file, verifying every block.

        A local file appears atomically, once it is complete. For example::

            await client.get("/lab/results.csv", "results.csv")

        :param path: the grid path to read.
        :param target: a local path, or a binary file object to write to.
        :param overwrite: whether an existing local file may be replaced.
        :param moved: a progress callback, called with each further number of bytes written.
        :returns: the :class:`Stat` of the version that was downloaded.
        :raises NoSuchPath: if the file does not exist.
        :raises IsAFolder: if `path` is a folder.
        :raises AlreadyExists: if the local file exists and `overwrite` is false.
        """
        content = await self.open_read(path)
        report = moved or (lambda _: None)
        runtime = self.context.runtime
        if isinstance(target, (str, os.PathLike)):
            async with SaveBatcher(runtime) as saves:
                await download.to_path(
                    saves, content, Path(target), overwrite=overwrite, moved=report
                )
        else:
            await download.to_stream(runtime, content, target, report)
        return content.stat

    async def open_read(self, path: AnyPath) -> Content:
        """Open the current version of a file for reading.

        :param path: the grid path to read.
        :returns: a :class:`Content`, which keeps reading this version even if the path changes
            (R19).
        :raises NoSuchPath: if the file does not exist.
        :raises IsAFolder: if `path` is a folder.
        """
        return await open_content(self.context, lookup_path(path))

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

        :param path: the grid path of the file.
        :returns: a :class:`FileEditor`.
        :raises NoSuchPath: if `path` does not exist.
        :raises IsAFolder: if `path` is a folder.
        """
        content = await self.open_read(path)
        path = content.stat.path
        if content.stat.kind != "file":
            raise InvalidRequest("a symbolic link cannot be edited", path)
        return FileEditor(self, path, content, partial(self.capacity, path))

    async def read_bytes(self, path: AnyPath, offset: int = 0, length: int | None = None) -> bytes:
        """Read a file, or a range of it, into memory.

        For example::

            header = await client.read_bytes("/lab/big.bin", 0, 512)

        :param path: the grid path to read.
        :param offset: the position of the first byte.
        :param length: the maximum number of bytes; None reads to the end of the file.
        :returns: the bytes; fewer than `length` only at the end of the file.
        :raises NoSuchPath: if the file does not exist.
        :raises IsAFolder: if `path` is a folder.
        """
        content = await open_content(self.context, lookup_path(path))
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
        """Copy a file atomically within the grid. The copy shares the source's chunks.

        Permissions, times, content type and metadata are copied too. Replication and quotas are
        those of the target folder. For example::

            await client.copy("/lab/model.bin", "/archive/model-v1.bin")

        :param source: the grid path to copy.
        :param target: the grid path of the copy.
        :param overwrite: whether an existing `target` may be replaced.
        :param replication: the number of replicas of each chunk; None follows the folder's policy.
        :param content_type: the MIME type of the copy.
        :param metadata: the metadata of the copy. If this or `content_type` is given, neither is
            taken from `source`.
        :param if_version: proceed only if the :attr:`Stat.version` of `source` is this number.
        :param if_target_version: replace `target` only if its :attr:`Stat.version` is this number.
        :param recursive: also copy a folder, file by file; the other options apply to every file.
            Files copied before an error remain.
        :param completes: the folder of a multipart upload to remove in the same step.
        :returns: the :class:`Stat` of `target`.
        :raises AlreadyExists: if `target` exists and may not be replaced.
        :raises NoSuchPath: if `source` does not exist.
        :raises VersionConflict: if a version condition is not met.
        :raises InvalidRequest: if a version or `completes` is given for a folder.
        """
        attributes = metadata_attributes(target, content_type, metadata)
        if recursive and (await self.stat(source)).is_folder:
            if if_version is not None or if_target_version is not None:
                raise InvalidRequest(
                    "a folder copy cannot be conditional on a version",
                    normalize_path(source),
                    advice="copy its files one by one",
                )
            if completes:
                raise InvalidRequest(
                    "a folder copy cannot complete an upload", normalize_path(source)
                )
            await copy_folder(
                self,
                source,
                target,
                overwrite=overwrite,
                replication=replication,
                attributes=attributes,
            )
            return await self.stat(target)
        concatenation = Concatenation(
            context=self.context,
            path=normalize_path(target),
            overwrite=overwrite,
            replication=replication,
            if_version=if_target_version,
            attributes=attributes,
            completes=completes or "",
        )
        return await concatenation.copy(normalize_path(source), if_version)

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
        """Concatenate files in the grid into a new file. The sources are kept.

        No data is copied if every source but the last consists of full chunks of one size, or is a
        single chunk of that size. From the first source that does not fit, the data is read and
        uploaded again.

        :param sources: the files in order, as paths or as :class:`Stat` objects, for example from a
            listing.
        :param target: the grid path of the result.
        :param overwrite: whether an existing `target` may be replaced.
        :param replication: the number of replicas of each chunk; None follows the folder's policy.
        :param content_type: the MIME type, stored as given.
        :param metadata: user-defined names and values, at most 8 KiB in total.
        :param if_target_version: replace `target` only if its :attr:`Stat.version` is this number.
        :param completes: the folder of a multipart upload to remove in the same step, so that its
            parts and `target` never count against a quota together.
        :returns: the :class:`Stat` of `target`.
        :raises AlreadyExists: if `target` exists and may not be replaced.
        :raises VersionConflict: if a source changes during the call, or the version of `target` is
            not `if_target_version`.
        :raises InvalidRequest: if `sources` is empty.
        """
        concatenation = Concatenation(
            context=self.context,
            path=normalize_path(target),
            overwrite=overwrite,
            replication=replication,
            if_version=if_target_version,
            attributes=metadata_attributes(target, content_type, metadata),
            completes=completes or "",
        )
        return await concatenation.join(
            [one if isinstance(one, Stat) else normalize_path(one) for one in sources]
        )

    def file_writer(self, path: AnyPath, **options: Any) -> FileWriter:
        """Return a writer for one file, with options that :meth:`put` does not offer.

        :param options: the fields of :class:`~filegrid.client.FileWriter`.
        """
        return FileWriter(context=self.context, path=normalize_path(path), **options)

    def batch_writer(self, **options: Any) -> BatchWriter:
        """Return a writer for many files, which reports each file as soon as it is stored.

        :param options: the keyword arguments of :class:`~filegrid.client.BatchWriter`.
        """
        return BatchWriter(self, **options)
