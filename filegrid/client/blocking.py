"""The blocking face of the client: ordinary calls, from any thread but the reactor's."""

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
from filegrid.client.core.paths import AnyPath, text_of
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
    """A grid, by its configuration file; None looks where the command looks.

    :param timeout_seconds: how long each operation waits for the grid without progress; None
        takes it from the file, where 30 is the default.
    :raises NoSuchPath: where there is no configuration.
    :raises NotPermitted: where the credentials that it names cannot be used.
    """
    runner = ReactorThread()
    client = runner.run(
        lambda: GridClient.connect(runner.reactor, config, timeout_seconds=timeout_seconds)
    )
    return Grid(client, runner)


class Grid:
    """The files of a grid. May be shared by threads. Paths are absolute grid paths, as text or as
    pathlib has them.

    The verbs are those of :class:`~filegrid.client.grid.GridClient`, and raise what they raise.
    Ctrl-C cancels what is under way.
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
        """Take leave of the grid; files that are open for writing are not published."""
        self.runner.run(self.client.close)

    # Contents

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
        """Upload a local file, or the rest of a binary file object.

        The other parameters are those of :meth:`filegrid.client.grid.GridClient.put`.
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
        # A file object is read by the caller's own thread, which Ctrl-C can interrupt.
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
        """Upload many files concurrently, and return the :class:`Stat` or the error of each.

        :param files: pairs of a source and a grid path. A source is the path of a local file, or
            the content as bytes.
        :raises Unavailable: if the grid cannot be reached; some files may have been written.
        """
        listed = [*files]  # a generator may block, so it must not run on the reactor
        return self.runner.run(
            lambda: self.client.put_many(listed, replication=replication, overwrite=overwrite)
        )

    def writer(self, path: AnyPath, *, overwrite: bool = False, **choices: Any) -> GridWriter:
        """A new file, written to as by :meth:`open`.

        :param choices: as of :meth:`filegrid.client.grid.GridClient.open_write`.
        """
        upload = self.runner.run(
            lambda: self.client.open_write(path, overwrite=overwrite, **choices)
        )
        return GridWriter(self.runner, upload, text_of(path), "wb" if overwrite else "xb")

    def get(
        self, path: AnyPath, target: str | os.PathLike[str] | BinaryIO, *, overwrite: bool = True
    ) -> Stat:
        """Download a file to a local one, which appears whole or not at all, or a file object."""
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
        """Make the folder `target` hold what the folder `source` holds: one of them is in the grid,
        and written as ``grid:/path``.

        :param choices: as of :meth:`filegrid.client.grid.GridClient.sync`.
        """
        return self.runner.run(lambda: self.client.sync(source, target, **choices))

    def stream(
        self, path: AnyPath, offset: int = 0, length: int | None = None
    ) -> Iterator[memoryview]:
        """The bytes from `offset` on, in order, a bounded part of them read ahead."""
        content = self.runner.run(lambda: self.client.open_read(path))
        return self._pieces(content.reader(offset, length))

    def read_bytes(self, path: AnyPath, offset: int = 0, length: int | None = None) -> bytes:
        """The bytes from `offset` on, up to `length` or to the end of the file."""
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
        """Make `data` the contents of the file `path`; as :meth:`put`."""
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
        """Add `data` at the end of a file, which is made where it is missing."""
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
        """A file as a raw stream of Python's io.

        :param mode: "rb" reads one version, "wb" makes a new one and "xb" the first one, "ab" goes
            on at the end. What is written appears when the file is closed; where its `with` block
            ends in an exception, nothing appears.
        """
        opened = self.runner.run(lambda: self.client.open(path, mode, replication=replication))
        if isinstance(opened, Content):
            return GridReader(self.runner, opened)
        return GridWriter(self.runner, opened, text_of(path), mode)

    def edit(self, path: AnyPath) -> GridEditor:
        """Open an existing file for reads and writes at any offset, like mode ``r+b``.

        Closing the file publishes the changes, and uploads only the chunks that they touch::

            with grid.edit("/disk.img") as file:
                file.seek(512)
                file.write(b"new label")

        :raises NoSuchPath, IsAFolder: if `path` is not a file.
        """
        return GridEditor(self.runner, self.runner.run(lambda: self.client.edit(path)))

    # Names

    def stat(self, path: AnyPath) -> Stat:
        """:raises NoSuchPath: where nothing has this path."""
        return self.runner.run(lambda: self.client.stat(path))

    def listdir(self, path: AnyPath = "/") -> Iterator[Stat]:
        """What is in a folder, in the byte order of the names; each page of it is one moment."""
        next_page: str | None = ""
        while next_page is not None:
            work = partial(self.client.list_page, path, next_page)
            page, next_page = self.runner.run(work)
            yield from page

    def walk(self, path: AnyPath = "/") -> Iterator[Stat]:
        """Everything beneath a folder, each folder before what is in it. One that is removed
        meanwhile is passed over."""
        walk = Walk(self.client.list_page, path)

        async def close() -> None:
            walk.close()

        try:
            while page := self.runner.run(walk.next):
                yield from page
        finally:
            self.runner.post(close)  # as in _pieces

    def list_keys(self, prefix: AnyPath = "/", **choices: Any) -> KeyPage:
        """As :meth:`filegrid.client.grid.GridClient.list_keys`."""
        return self.runner.run(lambda: self.client.list_keys(prefix, **choices))

    def mkdir(self, path: AnyPath, *, parents: bool = False) -> Stat:
        """Make a folder; with `parents` those above it too, and be content where it exists."""
        return self.runner.run(lambda: self.client.mkdir(path, parents=parents))

    def symlink(self, target: AnyPath, path: AnyPath, *, overwrite: bool = False) -> Stat:
        """Create a symbolic link at `path` that points to `target`, like :func:`os.symlink`.

        :raises AlreadyExists: if `path` exists and `overwrite` is false.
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
        """Change attributes without touching the content. An attribute that is None is kept.

        :param path: a path, or a :class:`Stat` to change only that version.
        :param mode: the nine permission bits.
        :param modified_ns: the modification time, in nanoseconds since 1970.
        :param metadata: replaces all metadata; at most 8 KiB.
        :raises VersionConflict: if `path` is a :class:`Stat` that is out of date.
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
        """Make `target` a file of the same contents, in one step: no byte is moved.

        :param choices: as of :meth:`filegrid.client.grid.GridClient.copy`.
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
        """As :meth:`filegrid.client.grid.GridClient.join`."""
        return self.runner.run(
            lambda: self.client.join(sources, target, overwrite=overwrite, **choices)
        )

    def rename(
        self, source: AnyPath, target: AnyPath, *, overwrite: bool = False, **choices: Any
    ) -> Stat:
        """Give a file or folder another path, in one step.

        :param choices: as of :meth:`filegrid.client.grid.GridClient.rename`.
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
        """Remove a file or an empty folder; with `recursive` all that is in it, with `now` without
        keeping it in the trash."""
        self.runner.run(
            lambda: self.client.remove(path, recursive=recursive, now=now, if_version=if_version)
        )

    def watch(
        self, path: AnyPath = "/", since: int | None = None, *, follow: bool = True
    ) -> BlockingWatch:
        """What happens to a file or folder, and to all below it, from this call on or after the
        change `since`; as :meth:`filegrid.client.grid.GridClient.watch`. Each step waits."""
        watch = self.client.watch(path, since, follow=follow)
        self.runner.run(watch.begin)
        return BlockingWatch(self.runner, watch)

    def history(self, path: AnyPath = "", who: str = "") -> list[Change]:
        """As :meth:`filegrid.client.grid.GridClient.history`, whole."""

        async def found() -> list[Change]:
            return [one async for one in self.client.history(path, who)]

        return self.runner.run(found)

    # The grid

    def status(self) -> dict[str, Any]:
        """The state of the grid, as `filegrid status --json` prints it."""
        return self.runner.run(self.client.status)

    def capacity(self, path: AnyPath = "/") -> Capacity:
        """Return the total and free space for files in a folder, after replication and quotas."""
        return self.runner.run(lambda: self.client.capacity(path))

    def events(self) -> dict[str, Any]:
        """As :meth:`filegrid.client.grid.GridClient.events`."""
        return self.runner.run(self.client.events)

    def list_trash(self) -> list[Trashed]:
        """As :meth:`filegrid.client.grid.GridClient.list_trash`, whole."""

        async def listed() -> list[Trashed]:
            return [one async for one in self.client.list_trash()]

        return self.runner.run(listed)

    def restore(self, trash_id: int, target: AnyPath = "") -> Stat:
        """As :meth:`filegrid.client.grid.GridClient.restore`."""
        return self.runner.run(lambda: self.client.restore(trash_id, target))

    def empty_trash(self, *trash_ids: int) -> None:
        """As :meth:`filegrid.client.grid.GridClient.empty_trash`."""
        self.runner.run(lambda: self.client.empty_trash(*trash_ids))

    def set_policy(self, path: AnyPath, *, unset: Sequence[str] = (), **values: int) -> None:
        """As :meth:`filegrid.client.grid.GridClient.set_policy`."""
        self.runner.run(lambda: self.client.set_policy(path, unset=unset, **values))

    def policies(self) -> list[FolderPolicy]:
        """As :meth:`filegrid.client.grid.GridClient.policies`."""
        return self.runner.run(self.client.policies)

    def grant(self, who: str, level: str, path: AnyPath) -> None:
        """As :meth:`filegrid.client.grid.GridClient.grant`."""
        self.runner.run(lambda: self.client.grant(who, level, path))

    def revoke_grant(self, who: str, path: AnyPath) -> None:
        """As :meth:`filegrid.client.grid.GridClient.revoke_grant`."""
        self.runner.run(lambda: self.client.revoke_grant(who, path))

    def grants(self, path: AnyPath = "/") -> list[Grant]:
        """As :meth:`filegrid.client.grid.GridClient.grants`."""
        return self.runner.run(lambda: self.client.grants(path))

    def share(
        self, path: AnyPath, *, expires_seconds: float = WEEK_SECONDS, upload: bool = False
    ) -> Share:
        """As :meth:`filegrid.client.grid.GridClient.share`."""
        return self.runner.run(
            lambda: self.client.share(path, expires_seconds=expires_seconds, upload=upload)
        )

    def shares(self) -> list[Share]:
        """As :meth:`filegrid.client.grid.GridClient.shares`."""
        return self.runner.run(self.client.shares)

    def remove_share(self, share_id: str) -> None:
        """As :meth:`filegrid.client.grid.GridClient.remove_share`."""
        self.runner.run(lambda: self.client.remove_share(share_id))

    def hand_over(self, head: str) -> None:
        """As :meth:`filegrid.client.grid.GridClient.hand_over`."""
        self.runner.run(lambda: self.client.hand_over(head))

    def backup(self, target: str | os.PathLike[str]) -> BackedUp:
        """As :meth:`filegrid.client.grid.GridClient.backup`."""
        return self.runner.run(lambda: self.client.backup(target))

    def add_head(self, name: str, address: str) -> None:
        """As :meth:`filegrid.client.grid.GridClient.add_head`."""
        self.runner.run(lambda: self.client.add_head(name, address))

    def remove_head(self, name: str) -> None:
        """As :meth:`filegrid.client.grid.GridClient.remove_head`."""
        self.runner.run(lambda: self.client.remove_head(name))

    def discard_unknown(self, *, dry_run: bool = False) -> int:
        """As :meth:`filegrid.client.grid.GridClient.discard_unknown`."""
        return self.runner.run(lambda: self.client.discard_unknown(dry_run=dry_run))

    def drain(
        self, *targets: str, undo: bool = False, dry_run: bool = False
    ) -> list[dict[str, Any]]:
        """As :meth:`filegrid.client.grid.GridClient.drain`."""
        return self.runner.run(lambda: self.client.drain(*targets, undo=undo, dry_run=dry_run))

    def balance(self) -> None:
        """As :meth:`filegrid.client.grid.GridClient.balance`."""
        self.runner.run(self.client.balance)

    def repair_now(self) -> None:
        """As :meth:`filegrid.client.grid.GridClient.repair_now`."""
        self.runner.run(self.client.repair_now)

    def what_if(self, *down: str) -> dict[str, Any]:
        """As :meth:`filegrid.client.grid.GridClient.what_if`."""
        return self.runner.run(lambda: self.client.what_if(*down))

    def _pieces(self, reader: Reader) -> Iterator[memoryview]:
        async def close() -> None:
            reader.close()

        try:
            while piece := self.runner.run(reader.next):
                yield piece
        finally:
            self.runner.post(close)  # Python may end this on the reactor itself: nobody waits
