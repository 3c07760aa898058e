"""The blocking client API, usable from any thread except the reactor's."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, BinaryIO, Literal, overload

from filegrid.client.admin.backup import BackedUp
from filegrid.client.admin.capacity import Capacity
from filegrid.client.admin.grants import Grant
from filegrid.client.admin.shares import WEEK_SECONDS, Share
from filegrid.client.core.paths import AnyPath, path_text
from filegrid.client.core.runner import ReactorThread, Runner
from filegrid.client.file import GridEditor, GridReader, GridWriter
from filegrid.client.grid import GridClient, Mode
from filegrid.client.local.source import is_stream
from filegrid.client.local.streams import local_errors, read_piece, write_all
from filegrid.client.read.content import Content
from filegrid.client.read.reader import Reader
from filegrid.client.stat import FolderPolicy, KeyPage, Stat, Trashed
from filegrid.client.walk import Walk
from filegrid.client.watch import BlockingWatch, Change
from filegrid.errors import GridError
from filegrid.runtime import Bytes

if TYPE_CHECKING:
    from filegrid.client.sync.transfer import Synced


def connect(
    config: str | os.PathLike[str] | None = None, *, timeout_seconds: float | None = None
) -> Grid:
    """Connect to a grid and return a blocking client.

    For example::

        with filegrid.connect("grid.toml") as grid:
            print(grid.read_bytes("/lab/note.txt"))

    :param config: the path of the configuration file; None searches the same places as the
        `filegrid` command.
    :param timeout_seconds: how long each operation waits without progress. None uses the configured
        value, which defaults to 30.
    :raises NoSuchPath: if no configuration file is found.
    :raises NotPermitted: if the configured credentials cannot be used.
    """
    runner = ReactorThread()
    client = runner.run(
        lambda: GridClient.connect(runner.reactor, config, timeout_seconds=timeout_seconds)
    )
    return Grid(client, runner)


class Grid:
    """A blocking, thread-safe client of a grid; get one from :func:`filegrid.connect`.

    Paths are absolute grid paths, given as strings or :mod:`pathlib` objects. An operation that
    makes no progress within the timeout raises :class:`~filegrid.errors.Unavailable`, or
    :class:`~filegrid.errors.OutcomeUnknown` if a change may have been applied. One that the caller
    has no permission for raises :class:`~filegrid.errors.NotPermitted`. Ctrl-C cancels the
    operation in progress.
    """

    def __init__(self, client: GridClient, runner: Runner) -> None:
        self.client = client
        self.runner = runner

    def __enter__(self) -> Grid:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self.close()

    def close(self) -> None:
        """Close the connections. Files that are still open for writing are not published."""
        self.runner.run(self.client.close)

    # File contents

    def put(
        self,
        source: str | os.PathLike[str] | BinaryIO,
        path: AnyPath,
        *,
        replication: int | None = None,
        overwrite: bool = False,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
        if_version: int | None = None,
    ) -> Stat:
        """Upload a local file or a binary file object.

        The new version appears atomically, once all of its data is durable. For example::

            stat = grid.put("results.csv", "/lab/results.csv", overwrite=True)

        :param source: the path of a local file, or a file object, which is read from its current
            position to its end.
        :param path: the grid path to write.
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
        :raises SourceChanged: if the local file changed during the upload, other than by growing.
            Nothing is published.
        """
        choices: dict[str, Any] = {
            "replication": replication,
            "overwrite": overwrite,
            "content_type": content_type,
            "metadata": metadata,
            "if_version": if_version,
        }
        if isinstance(source, (str, os.PathLike)):
            local = Path(source)
            if not is_stream(local):
                return self.runner.run(lambda: self.client.put(local, path, **choices))
            with local_errors(local), local.open("rb", buffering=0) as stream:
                return self.put(stream, path, **choices)
        # Read the file object in the caller's own thread, which Ctrl-C can interrupt.
        with self.writer(path, **choices) as file:
            while piece := read_piece(source):
                file.write(piece)
        assert file.published is not None
        return file.published

    def put_many(
        self,
        files: Iterable[tuple[str | os.PathLike[str] | bytes, AnyPath]],
        *,
        replication: int | None = None,
        overwrite: bool = False,
    ) -> list[Stat | GridError]:
        """Upload many files concurrently; small ones share their requests to the heads.

        Each file is a separate change, so one that fails does not stop the others. For example::

            grid.put_many([("notes.txt", "/lab/notes"), (b"42", "/lab/answer")])

        :param files: pairs of a source and a grid path. A source is the path of a local file, or
            the content as bytes.
        :param replication: the number of replicas of each chunk; None follows each folder's policy.
        :param overwrite: whether existing files may be replaced.
        :returns: the :class:`Stat` or the error of each file, in the order of `files`.
        :raises InvalidPath: if a grid path is malformed; nothing is written.
        :raises InvalidRequest: if a grid path occurs twice; nothing is written.
        :raises Unavailable: if the grid cannot be reached; some files may have been written.
        """
        listed = [*files]  # a generator may block, so it must not run on the reactor
        return self.runner.run(
            lambda: self.client.put_many(listed, replication=replication, overwrite=overwrite)
        )

    def writer(self, path: AnyPath, *, overwrite: bool = False, **choices: Any) -> GridWriter:
        """Open a new version of a file for writing as a stream.

        The file appears atomically when the writer is closed. For example::

            with grid.writer("/lab/out.csv", content_type="text/csv") as file:
                file.write(b"a,b")

        :param path: the grid path to write.
        :param replication: the number of replicas of each chunk; None follows the folder's policy.
        :param overwrite: whether an existing file may be replaced.
        :param content_type: the MIME type, stored as given.
        :param metadata: user-defined names and values, at most 8 KiB in total.
        :param if_version: replace the file only if its :attr:`Stat.version` is this number.
        :param chunk_bytes: the chunk size, a multiple of 64 KiB; None for the grid's default. Files
            that consist of full chunks of the same size can be joined without copying data.
        :returns: a :class:`GridWriter`.
        :raises AlreadyExists: if `path` exists and neither `overwrite` nor `if_version` is given.
        :raises VersionConflict: if the file's version is not `if_version`.
        :raises NoSuchPath: if the parent folder does not exist.
        """
        upload = self.runner.run(
            lambda: self.client.open_write(path, overwrite=overwrite, **choices)
        )
        return GridWriter(self.runner, upload, path_text(path), "wb" if overwrite else "xb")

    def get(
        self, path: AnyPath, target: str | os.PathLike[str] | BinaryIO, *, overwrite: bool = True
    ) -> Stat:
        """Download a file, verifying every block.

        A local file appears atomically, once it is complete. For example::

            grid.get("/lab/results.csv", "results.csv")

        :param path: the grid path to read.
        :param target: a local path, or a binary file object to write to.
        :param overwrite: whether an existing local file may be replaced.
        :returns: the :class:`Stat` of the version that was downloaded.
        :raises NoSuchPath: if the file does not exist.
        :raises IsAFolder: if `path` is a folder.
        :raises AlreadyExists: if the local file exists and `overwrite` is false.
        """
        if isinstance(target, (str, os.PathLike)):
            local = Path(target)
            if not is_stream(local):
                return self.runner.run(lambda: self.client.get(path, local, overwrite=overwrite))
            with local_errors(local), local.open("wb", buffering=0) as stream:
                return self.get(path, stream)
        content = self.runner.run(lambda: self.client.open_read(path))
        for piece in self._pieces(content.reader()):
            write_all(target, [piece])
        return content.stat

    def sync(
        self, source: str | os.PathLike[str], target: str | os.PathLike[str], **choices: Any
    ) -> Synced:
        """Synchronize the folder `target` with the folder `source`, transferring only what differs.

        One folder is local; the other is in the grid and is written as ``grid:/path``. Permissions,
        modification times, symbolic links and hard links are preserved. For example::

            grid.sync("photos", "grid:/backup/photos", exclude=["*.tmp"])

        :param source: the folder to read.
        :param target: the folder to update.
        :param delete: delete entries that `source` does not have, but only if all of `source` could
            be read.
        :param dry_run: change nothing, and count what would be done.
        :param checksum: compare digests even if size and modification time match.
        :param exclude: rsync-style patterns of paths to skip.
        :param update: skip files that are newer in `target`.
        :param backup_dir: keep replaced and deleted files in this folder, on the same side as
            `target`. A relative path starts at `target`.
        :param max_delete: delete at most this many files, links and folders; more is a failure.
        :param failed: called with the error of each file that could not be transferred, while the
            others continue. If it is None, the first such error is raised at the end.
        :returns: a :class:`Synced` summary of what was done.
        """
        return self.runner.run(lambda: self.client.sync(source, target, **choices))

    def stream(
        self, path: AnyPath, offset: int = 0, length: int | None = None
    ) -> Iterator[memoryview]:
        """Iterate over a file's content in pieces, with bounded read-ahead.

        For example::

            for piece in grid.stream("/lab/big.bin"):
                digest.update(piece)

        :param path: the grid path to read.
        :param offset: the position of the first byte.
        :param length: the maximum number of bytes; None reads to the end of the file.
        :returns: an iterator of verified, consecutive pieces of one version.
        :raises NoSuchPath: if the file does not exist.
        :raises IsAFolder: if `path` is a folder.
        """
        content = self.runner.run(lambda: self.client.open_read(path))
        return self._pieces(content.reader(offset, length))

    def read_bytes(self, path: AnyPath, offset: int = 0, length: int | None = None) -> bytes:
        """Read a file, or a range of it, into memory.

        For example::

            header = grid.read_bytes("/lab/big.bin", 0, 512)

        :param path: the grid path to read.
        :param offset: the position of the first byte.
        :param length: the maximum number of bytes; None reads to the end of the file.
        :returns: the bytes; fewer than `length` only at the end of the file.
        :raises NoSuchPath: if the file does not exist.
        :raises IsAFolder: if `path` is a folder.
        """
        return self.runner.run(lambda: self.client.read_bytes(path, offset, length))

    def write_bytes(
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

            grid.write_bytes("/lab/note.txt", b"hello", content_type="text/plain")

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
        return self.runner.run(
            lambda: self.client.write_bytes(
                path,
                data,
                replication=replication,
                overwrite=overwrite,
                content_type=content_type,
                metadata=metadata,
                if_version=if_version,
            )
        )

    def append(self, path: AnyPath, data: Bytes) -> Stat:
        """Append `data` to a file atomically, creating the file if it does not exist.

        :param path: the grid path of the file.
        :param data: the bytes to append.
        :returns: the :class:`Stat` of the new version.
        :raises VersionConflict: if another client changed the file during the call; nothing is
            appended.
        """
        return self.runner.run(lambda: self.client.append(path, data))

    @overload
    def open(self, path: AnyPath, mode: Literal["rb"] = "rb") -> GridReader: ...

    @overload
    def open(
        self, path: AnyPath, mode: Literal["wb", "xb", "ab"], *, replication: int | None = None
    ) -> GridWriter: ...

    def open(
        self, path: AnyPath, mode: Mode = "rb", *, replication: int | None = None
    ) -> GridReader | GridWriter:
        """Open a file as a raw binary stream.

        Written data appears atomically when the file is closed. If the `with` block ends in an
        exception, nothing is published. For example::

            with grid.open("/lab/log.txt", "ab") as file:
                file.write(b"done")

        :param path: the grid path of the file.
        :param mode: "rb" reads the current version, "wb" creates or replaces the file, "xb" creates
            it only if it does not exist, and "ab" appends.
        :param replication: the number of replicas of each new chunk; None follows the folder's
            policy.
        :returns: a :class:`GridReader` for "rb", otherwise a :class:`GridWriter`.
        :raises NoSuchPath: if the file to read, or the folder to write in, does not exist.
        :raises AlreadyExists: if the mode is "xb" and the file exists.
        :raises ValueError: if the mode is not one of these four.
        """
        opened = self.runner.run(lambda: self.client.open(path, mode, replication=replication))
        if isinstance(opened, Content):
            return GridReader(self.runner, opened)
        return GridWriter(self.runner, opened, path_text(path), mode)

    def edit(self, path: AnyPath) -> GridEditor:
        """Open an existing file for reads and writes at any offset, like mode ``r+b``.

        Closing the file publishes the changes, and uploads only the chunks that they touch::

            with grid.edit("/disk.img") as file:
                file.seek(512)
                file.write(b"new label")

        :param path: the grid path of the file.
        :returns: a :class:`GridEditor`.
        :raises NoSuchPath: if `path` does not exist.
        :raises IsAFolder: if `path` is a folder.
        """
        return GridEditor(self.runner, self.runner.run(lambda: self.client.edit(path)))

    # Namespace

    def stat(self, path: AnyPath) -> Stat:
        """Return the :class:`Stat` of a file, link or folder.

        :param path: the grid path to look up.
        :raises NoSuchPath: if the path does not exist.
        """
        return self.runner.run(lambda: self.client.stat(path))

    def listdir(self, path: AnyPath = "/") -> Iterator[Stat]:
        """Yield the :class:`Stat` of each entry in a folder, in the byte order of the names.

        Entries are fetched in pages. Each page is a consistent snapshot, but the listing as a whole
        is not. For example::

            for entry in grid.listdir("/lab"):
                print(entry.name, entry.size)

        :param path: the folder to list.
        :raises NoSuchPath: if the folder does not exist.
        :raises NotAFolder: if `path` is a file.
        """
        next_page: str | None = ""
        while next_page is not None:
            work = partial(self.client.list_page, path, next_page)
            page, next_page = self.runner.run(work)
            yield from page

    def walk(self, path: AnyPath = "/") -> Iterator[Stat]:
        """Yield the :class:`Stat` of every entry below a folder, at any depth.

        Each folder comes before its contents. A subfolder that is removed during the walk is
        skipped.

        :param path: the folder to start from, which is not yielded itself.
        :raises NoSuchPath: if the folder does not exist.
        :raises NotAFolder: if `path` is a file.
        """
        walk = Walk(self.client.list_page, path)

        async def close() -> None:
            walk.close()

        try:
            while page := self.runner.run(walk.next):
                yield from page
        finally:
            self.runner.post(close)  # finalization may run on the reactor, so do not block

    def list_keys(self, prefix: AnyPath = "/", **choices: Any) -> KeyPage:
        """Return one page of files at any depth, in the byte order of their full paths, as S3 does.

        Skipped keys cost nothing, however many there are. Folders are not keys, and a folder
        without files forms no group, except as `folders_with` selects.

        :param prefix: list only paths that start with this text. It starts with a slash and need
            not end at a folder boundary.
        :param after: list only keys greater than this; pass :attr:`KeyPage.after` to continue. If
            it names a group, the whole group is skipped.
        :param delimiter: keys that contain this text after the prefix are rolled up into one group
            for each common prefix.
        :param limit: the maximum number of keys and groups, up to 1000. A page may be shorter or
            empty even if more follow.
        :param folders_with: also list folders that have this metadata entry, as keys with a
            trailing slash.
        :returns: a :class:`KeyPage`.
        """
        return self.runner.run(lambda: self.client.list_keys(prefix, **choices))

    def mkdir(self, path: AnyPath, *, parents: bool = False) -> Stat:
        """Create a folder.

        :param path: the grid path of the new folder.
        :param parents: also create missing parents, and accept a folder that already exists.
        :returns: the :class:`Stat` of the folder.
        :raises AlreadyExists: if the path exists, unless it is a folder and `parents` is true.
        :raises NoSuchPath: if the parent does not exist and `parents` is false.
        """
        return self.runner.run(lambda: self.client.mkdir(path, parents=parents))

    def symlink(self, target: AnyPath, path: AnyPath, *, overwrite: bool = False) -> Stat:
        """Create a symbolic link at `path` that points to `target`, like :func:`os.symlink`.

        :param target: the link's target, stored as given; it need not exist.
        :param path: the grid path of the link.
        :param overwrite: whether an existing file or link may be replaced.
        :returns: the :class:`Stat` of the link.
        :raises AlreadyExists: if `path` exists and `overwrite` is false.
        :raises UnsupportedVersion: if a head runs a release without links.
        """
        return self.runner.run(lambda: self.client.symlink(target, path, overwrite=overwrite))

    def set_attributes(
        self,
        path: AnyPath | Stat,
        *,
        mode: int | None = None,
        modified_ns: int | None = None,
        content_type: str | None = None,
        metadata: Mapping[str, str] | None = None,
    ) -> Stat:
        """Change attributes of a file, link or folder without touching its content.

        An attribute that is None keeps its value. If nothing differs, no change is sent.

        :param path: a path, or a :class:`Stat` to change only that version.
        :param mode: the nine permission bits.
        :param modified_ns: the modification time, in nanoseconds since 1970.
        :param content_type: the MIME type.
        :param metadata: replaces all metadata; at most 8 KiB.
        :returns: the updated :class:`Stat`.
        :raises VersionConflict: if `path` is a :class:`Stat` that is out of date, or the path
            changed during each of five attempts.
        :raises InvalidRequest: if a value is out of range.
        """
        return self.runner.run(
            lambda: self.client.set_attributes(
                path,
                mode=mode,
                modified_ns=modified_ns,
                content_type=content_type,
                metadata=metadata,
            )
        )

    def copy(
        self, source: AnyPath, target: AnyPath, *, overwrite: bool = False, **choices: Any
    ) -> Stat:
        """Copy a file atomically within the grid. The copy shares the source's chunks.

        Permissions, times, content type and metadata are copied too. Replication and quotas are
        those of the target folder. For example::

            grid.copy("/lab/model.bin", "/archive/model-v1.bin")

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
        return self.runner.run(
            lambda: self.client.copy(source, target, overwrite=overwrite, **choices)
        )

    def join(
        self,
        sources: Sequence[AnyPath | Stat],
        target: AnyPath,
        *,
        overwrite: bool = False,
        **choices: Any,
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
        return self.runner.run(
            lambda: self.client.join(sources, target, overwrite=overwrite, **choices)
        )

    def rename(
        self, source: AnyPath, target: AnyPath, *, overwrite: bool = False, **choices: Any
    ) -> Stat:
        """Move or rename a file or folder atomically.

        For example::

            grid.rename("/lab/draft.txt", "/lab/final.txt", overwrite=True)

        :param source: the current grid path.
        :param target: the new grid path.
        :param overwrite: whether an existing `target` may be replaced.
        :param if_version: proceed only if the :attr:`Stat.version` of `source` is this number.
        :param if_target_version: replace `target` only if its :attr:`Stat.version` is this number.
        :returns: the :class:`Stat` of `target`.
        :raises AlreadyExists: if `target` exists and may not be replaced.
        :raises NoSuchPath: if `source` does not exist.
        :raises VersionConflict: if a version condition is not met.
        """
        return self.runner.run(
            lambda: self.client.rename(source, target, overwrite=overwrite, **choices)
        )

    def remove(
        self,
        path: AnyPath,
        *,
        recursive: bool = False,
        now: bool = False,
        if_version: int | None = None,
    ) -> None:
        """Move a file or folder to the trash, or delete it permanently.

        For example::

            grid.remove("/lab/tmp", recursive=True)

        :param path: the grid path to remove.
        :param recursive: remove a folder with all of its contents.
        :param now: bypass the trash.
        :param if_version: remove it only if its :attr:`Stat.version` is this number. A folder's
            version does not change with its contents.
        :raises NoSuchPath: if the path does not exist.
        :raises FolderNotEmpty: if the folder has entries and `recursive` is false.
        :raises VersionConflict: if the version is not `if_version`.
        """
        self.runner.run(
            lambda: self.client.remove(path, recursive=recursive, now=now, if_version=if_version)
        )

    def watch(
        self, path: AnyPath = "/", since: int | None = None, *, follow: bool = True
    ) -> BlockingWatch:
        """Watch a file or folder, and everything below it, for changes.

        The path need not exist yet. The watch starts with this call, so a listing made afterwards
        misses nothing. For example::

            for change in grid.watch("/inbox"):
                print(change.kind, change.path)

        :param path: the grid path to watch.
        :param since: resume after the change with this :attr:`Change.number`; None starts now.
        :param follow: wait for new changes. If false, iteration ends after the changes made so far.
        :returns: a :class:`BlockingWatch` that yields :class:`Change` objects.
        :raises HistoryGone: during iteration, if changes after `since` are no longer retained.
        """
        watch = self.client.watch(path, since, follow=follow)
        self.runner.run(watch.begin)
        return BlockingWatch(self.runner, watch)

    def history(self, path: AnyPath = "", who: str = "") -> list[Change]:
        """Return the retained audit log as :class:`Change` objects, oldest first.

        The log includes administrative changes to the grid itself.

        :param path: include only changes to this file or folder and everything below it.
        :param who: include only changes made with the certificate or access key of this name.
        """

        async def found() -> list[Change]:
            return [one async for one in self.client.history(path, who)]

        return self.runner.run(found)

    # Administration

    def status(self) -> dict[str, Any]:
        """Return the state of the grid, as `filegrid status --json` prints it."""
        return self.runner.run(self.client.status)

    def capacity(self, path: AnyPath = "/") -> Capacity:
        """Return the total and free space for files in a folder, after replication and quotas.

        :param path: the folder whose policy and quotas apply.
        :returns: a :class:`Capacity`.
        """
        return self.runner.run(lambda: self.client.capacity(path))

    def events(self) -> dict[str, Any]:
        """Return the grid's event log, oldest first, as `filegrid events --json` prints it."""
        return self.runner.run(self.client.events)

    def list_trash(self) -> list[Trashed]:
        """Return a :class:`Trashed` for each removed or replaced item that can be restored."""

        async def listed() -> list[Trashed]:
            return [one async for one in self.client.list_trash()]

        return self.runner.run(listed)

    def restore(self, trash_id: int, target: AnyPath = "") -> Stat:
        """Restore a file, or a folder with its contents, from the trash.

        :param trash_id: the :attr:`Trashed.id` of the item.
        :param target: the path to restore to; by default the original path.
        :returns: the :class:`Stat` of the restored item.
        :raises NoSuchPath: if the item is no longer in the trash, or the parent folder does not
            exist.
        :raises AlreadyExists: if the path exists.
        """
        return self.runner.run(lambda: self.client.restore(trash_id, target))

    def empty_trash(self, *trash_ids: int) -> None:
        """Permanently delete items from the trash. Requires an operator certificate.

        :param trash_ids: the :attr:`Trashed.id` of each item. If none is given, the whole trash is
            emptied.
        """
        self.runner.run(lambda: self.client.empty_trash(*trash_ids))

    def set_policy(self, path: AnyPath, *, unset: Sequence[str] = (), **values: int) -> None:
        """Set the policy of a folder and everything below it. Requires an operator certificate.

        For example::

            grid.set_policy("/scratch", replication=1, quota_bytes=10**12)

        :param path: the folder.
        :param values: any of ``replication``, ``spread`` (a ``values_pb2.Spread`` value),
            ``trash_seconds``, ``quota_bytes`` and ``quota_files``. Other fields keep their values.
        :param unset: the names of the fields to remove from the policy.
        """
        self.runner.run(lambda: self.client.set_policy(path, unset=unset, **values))

    def policies(self) -> list[FolderPolicy]:
        """Return a :class:`FolderPolicy` for each folder that has a policy, sorted by path."""
        return self.runner.run(self.client.policies)

    def grant(self, who: str, level: str, path: AnyPath) -> None:
        """Grant a permission on a folder and everything below it.

        The grant replaces the user's previous grant on this folder. The grid's first grant requires
        an operator certificate. For example::

            grid.grant("bob", "read", "/lab")

        :param who: the name of a certificate or an access key, or ``*`` for all users.
        :param level: ``read``, ``add`` (create files and folders, but not change existing ones),
            ``change`` or ``manage`` (grant permissions to others). Each includes the levels before
            it.
        :param path: the folder.
        :raises NotPermitted: if the caller may not manage the folder.
        :raises InvalidRequest: if the level is unknown.
        """
        self.runner.run(lambda: self.client.grant(who, level, path))

    def revoke_grant(self, who: str, path: AnyPath) -> None:
        """Remove a user's grant on a folder.

        :param who: the name of a certificate or an access key, or ``*`` for all users.
        :param path: the folder on which the grant was made.
        :raises NoSuchPath: if there is no such grant.
        """
        self.runner.run(lambda: self.client.revoke_grant(who, path))

    def grants(self, path: AnyPath = "/") -> list[Grant]:
        """Return the grants that apply at or below a path, sorted by path and name.

        :param path: the grid path.
        :returns: a :class:`Grant` for each of the caller's own grants, and for those of other users
            in folders that the caller may manage.
        """
        return self.runner.run(lambda: self.client.grants(path))

    def share(
        self, path: AnyPath, *, expires_seconds: float = WEEK_SECONDS, upload: bool = False
    ) -> Share:
        """Create a share link to a file or folder, for people without an account.

        The link never allows more than its creator is currently permitted. It serves the latest
        version of a file and follows renames.

        :param path: the file or folder to share.
        :param expires_seconds: the lifetime of the link; one week by default.
        :param upload: let people add files to the folder instead, without seeing its contents.
        :returns: a :class:`Share`. Its :attr:`~Share.link` cannot be retrieved again later.
        :raises NotPermitted: if the caller may not manage the folder.
        """
        return self.runner.run(
            lambda: self.client.share(path, expires_seconds=expires_seconds, upload=upload)
        )

    def shares(self) -> list[Share]:
        """Return a :class:`Share` for each active link that the caller created or may revoke."""
        return self.runner.run(self.client.shares)

    def remove_share(self, share_id: str) -> None:
        """Revoke a share link.

        :param share_id: the :attr:`Share.id` of the link.
        :raises NoSuchPath: if there is no such link that the caller may revoke.
        """
        self.runner.run(lambda: self.client.remove_share(share_id))

    def hand_over(self, head: str) -> None:
        """Transfer leadership to a head once it has the whole log. Requires an operator
        certificate.

        :param head: the name of the head.
        :raises InvalidRequest: if the head is unreachable or is not a voting member.
        :raises NotPermitted: if the caller is not an operator.
        """
        self.runner.run(lambda: self.client.hand_over(head))

    def backup(self, target: str | os.PathLike[str]) -> BackedUp:
        """Write a consistent snapshot of the grid's metadata to a local file. Requires an operator
        certificate.

        The file appears atomically, after it has been verified. It includes the data of inline
        files that have not been flushed to the chunk servers yet.

        :param target: the local path to write.
        :returns: a :class:`BackedUp` that describes the backup.
        :raises NotPermitted: if the caller is not an operator, or the file cannot be written.
        """
        return self.runner.run(lambda: self.client.backup(target))

    def add_head(self, name: str, address: str) -> None:
        """Make a head a voting member once it is reachable and has caught up. Requires an operator
        certificate.

        :param name: the name of the head.
        :param address: the HOST:PORT on which it listens.
        :raises InvalidRequest: if the grid would have too many heads.
        """
        self.runner.run(lambda: self.client.add_head(name, address))

    def remove_head(self, name: str) -> None:
        """Remove a head from the voting members. Requires an operator certificate.

        If the head is the leader, leadership is transferred first.

        :param name: the name of the head.
        :raises InvalidRequest: if there is no such head, or it is the last one.
        """
        self.runner.run(lambda: self.client.remove_head(name))

    def discard_unknown(self, *, dry_run: bool = False) -> int:
        """Delete chunks that no file references but that garbage collection holds back.

        These are chunks written before a restore, and abandoned chunks if very many appeared at
        once. Requires an operator certificate.

        :param dry_run: only count the chunks.
        :returns: the number of such chunks.
        """
        return self.runner.run(lambda: self.client.discard_unknown(dry_run=dry_run))

    def drain(
        self, *targets: str, undo: bool = False, dry_run: bool = False
    ) -> list[dict[str, Any]]:
        """Start moving all data off chunk servers so that they can be removed.

        The drain continues in the background. Requires an operator certificate.

        :param targets: names of servers, or racks written as ``rack:dc1/r2``.
        :param undo: cancel the drain.
        :param dry_run: only report the progress and anything that blocks the drain.
        :returns: the state of each server, as `filegrid drain --json` prints it.
        :raises InvalidRequest: if a target matches no server.
        """
        return self.runner.run(lambda: self.client.drain(*targets, undo=undo, dry_run=dry_run))

    def balance(self) -> None:
        """Start rebalancing data so that the chunk servers are evenly full.

        Rebalancing continues in the background, and :meth:`status` shows its progress. Requires an
        operator certificate.
        """
        self.runner.run(self.client.balance)

    def repair_now(self) -> None:
        """Start re-replication now, skipping the repair delay.

        The delay applies to chunk servers that were shut down cleanly or failed together with
        others. Requires an operator certificate.
        """
        self.runner.run(self.client.repair_now)

    def what_if(self, *down: str) -> dict[str, Any]:
        """Forecast the effect of losing chunk servers, without changing anything.

        :param down: names of servers, or racks written as ``rack:dc1/r2``.
        :returns: the files that would be unreadable, unwritable or left with one replica, and the
            estimated repair time, as `filegrid whatif --json` prints them.
        :raises InvalidRequest: if a name matches no server.
        """
        return self.runner.run(lambda: self.client.what_if(*down))

    def _pieces(self, reader: Reader) -> Iterator[memoryview]:
        async def close() -> None:
            reader.close()

        try:
            while piece := self.runner.run(reader.next):
                yield piece
        finally:
            self.runner.post(close)  # finalization may run on the reactor, so do not block
