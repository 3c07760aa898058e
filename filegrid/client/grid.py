"""The asynchronous client: the grid's verbs as coroutines on the Twisted reactor."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import copy
from dataclasses import replace
from datetime import datetime
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO, Literal, TypeAlias, overload

from filegrid.client import download
from filegrid.client.accounts import Accounts
from filegrid.client.attributes import of_words
from filegrid.client.avoided import Avoided
from filegrid.client.awake import AwakeClock
from filegrid.client.batch_writer import BatchWriter
from filegrid.client.content import Content, open_content
from filegrid.client.context import Context
from filegrid.client.copying import copy_folder
from filegrid.client.digests import DigestCache
from filegrid.client.editor import FileEditor
from filegrid.client.joint import Joint
from filegrid.client.key_session import KeySession
from filegrid.client.naming import Names
from filegrid.client.nearness import Nearness
from filegrid.client.paths import AnyPath, findable, normal
from filegrid.client.saving import Saves
from filegrid.client.session import GOODBYE_SECONDS, Session
from filegrid.client.short_circuit import ShortCircuit
from filegrid.client.stat import Stat
from filegrid.client.supervision import Supervision
from filegrid.client.tracing import traced
from filegrid.client.upload import StreamUpload
from filegrid.client.writer import FileWriter
from filegrid.client_config import find_client_config, load_client
from filegrid.errors import GridError, InvalidRequest, WrongGrid
from filegrid.known_heads import KnownHeads
from filegrid.model import Address, Identity
from filegrid.net.credentials import Credentials
from filegrid.net.dial import CONNECT_SECONDS, DataPool
from filegrid.net.reactor import end_runtime, make_runtime
from filegrid.net.renewal import Renewal, renews_itself
from filegrid.protocol.hello import hello_of
from filegrid.protocol.wire.joining_pb2 import Renew, Renewed
from filegrid.runtime import Bytes, Runtime

if TYPE_CHECKING:
    from filegrid.client.sync.transfer import Synced

Mode: TypeAlias = Literal["rb", "wb", "xb", "ab"]

TIMEOUT_SECONDS = 30.0


@traced
class GridClient(Names, Supervision):
    """The files of a grid. Paths are absolute grid paths, as text or as pathlib has them.

    Every verb waits for the grid for `timeout_seconds` without progress, then raises
    :class:`~filegrid.errors.Unavailable`, or :class:`~filegrid.errors.OutcomeUnknown` where a
    change may have been applied. A verb can be cancelled.

    :ivar accounts: who may speak to the grid; for operators.
    :ivar identity: of the certificate that it shows.
    """

    def __init__(
        self,
        runtime: Runtime,
        identity: Identity,
        heads: Sequence[Address],
        *,
        timeout_seconds: float = TIMEOUT_SECONDS,
        rack: str = "",
    ) -> None:
        self.identity = identity
        self._clock = AwakeClock(runtime.clock)
        self._clock.start()
        elapsed_seconds = runtime.clock.seconds
        runtime = replace(runtime, clock=self._clock)
        connect_seconds = min(CONNECT_SECONDS, timeout_seconds)
        pool = DataPool(runtime, lambda: hello_of(identity), connect_seconds)
        digests = DigestCache()
        self.context = Context(
            runtime=runtime,
            session=Session(runtime, identity, heads, timeout_seconds, elapsed_seconds),
            pool=pool,
            digests=digests,
            nearness=Nearness(runtime.clock, rack),
            short_circuit=ShortCircuit(runtime, pool, digests),
            unreadable=Avoided(runtime.clock),
            unwritable=Avoided(runtime.clock),
        )
        self.accounts = Accounts(self.context.session)
        self.certificate_expires_at: datetime | None = None
        self._owns_runtime = False
        self._renewal: Renewal | None = None
        self.context.session.start()

    @property
    def access(self) -> Context:
        """The earlier name of :attr:`context`."""
        return self.context

    @property
    def runtime(self) -> Runtime:
        """The clock, threads and randomness that this client uses."""
        return self.context.runtime

    def limit_spool(self, max_bytes: int) -> None:
        """Limit the unsent data of all streamed uploads to `max_bytes` of memory.

        Their temporary files are then limited to half of the free temporary space.
        """
        self.context.spool.bound(max_bytes)

    async def renew_certificate(self, request: Renew) -> Renewed:
        """Ask the heads for a new certificate, for a service that manages its own credentials."""
        return await self.context.session.call(request, Renewed)

    @classmethod
    async def connect(
        cls,
        reactor: Any,
        config: str | os.PathLike[str] | None = None,
        *,
        timeout_seconds: float | None = None,
    ) -> GridClient:
        """A client by the configuration file `config`; None looks where the command looks.

        :param timeout_seconds: None takes it from the file, where 30 is the default.
        :raises NoSuchPath: where there is no configuration.
        :raises NotPermitted: where the credentials that it names cannot be used.
        """
        if timeout_seconds is not None and timeout_seconds <= 0:
            raise InvalidRequest("timeout_seconds is more than 0", f"{timeout_seconds:g}")
        file = find_client_config(os.fspath(config) if config is not None else None, os.environ)
        settings = load_client(file)
        credentials = Credentials(settings.tls.certificate, settings.tls.authority)
        if settings.grid.id != credentials.identity.grid_id:
            raise WrongGrid(
                f"it names grid {settings.grid.id}, and a certificate of grid"
                f" {credentials.identity.grid_id}",
                str(file),
                advice="take the configuration and the certificate of one grid",
            )
        known_heads = KnownHeads.beside(file, settings.grid.id)
        runtime = replace(make_runtime(reactor, credentials), known_heads=known_heads)
        client = cls(
            runtime,
            credentials.identity,
            settings.grid.heads,
            timeout_seconds=(
                settings.client.timeout_seconds if timeout_seconds is None else timeout_seconds
            ),
            rack=settings.client.rack,
        )
        client._owns_runtime = True
        client.certificate_expires_at = credentials.expires_at
        if renews_itself(credentials, runtime.clock.seconds()):
            client._renewal = Renewal(
                runtime, credentials, lambda request: client.context.session.call(request, Renewed)
            )
            client._renewal.start()
        return client

    def acting_for(self, access_key: str) -> GridClient:
        """A client with the rights of a key, over the links and the session of this one: for
        gateways, whose certificate alone opens no file. It costs next to nothing.

        Its :meth:`close` ends what is under way there, and leaves this one as it is.
        """
        client = copy(self)
        client.context = self.context.acting_for(access_key)
        client.accounts = Accounts(client.context.session)
        return client

    async def close(self) -> None:
        """Take leave of the grid; what is under way fails. Nothing is left on the reactor."""
        if isinstance(self.context.session, KeySession):
            await self.context.end_own()
            await self.context.session.close()
            return
        if self._renewal is not None:
            await self._renewal.stop(GOODBYE_SECONDS)
        await self.context.close()
        self._clock.stop()
        if self._owns_runtime:
            self._owns_runtime = False
            await end_runtime(self.context.runtime)

    # Contents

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

    async def sync(
        self,
        source: str | os.PathLike[str],
        target: str | os.PathLike[str],
        *,
        delete: bool = False,
        dry_run: bool = False,
        checksum: bool = False,
        exclude: Sequence[str] = (),
        update: bool = False,
        backup_dir: str | os.PathLike[str] | None = None,
        max_delete: int | None = None,
        failed: Callable[[GridError], None] | None = None,
    ) -> Synced:
        """Make the folder `target` hold what the folder `source` holds, by moving what differs.

        One of them is in the grid, and written as ``grid:/path``. Permissions, times, symbolic and
        hard links go along.

        :param delete: remove what `source` does not have; only if all of it could be read.
        :param dry_run: change nothing, and count what would be done.
        :param checksum: compare digests also where length and time are the same.
        :param exclude: patterns of what is left out, as of rsync.
        :param update: skip files that are newer in `target`.
        :param backup_dir: keep replaced and deleted files in this folder, on the same side as
            `target`. A relative path starts at `target`.
        :param max_delete: delete at most this many files, links and folders; more is a failure.
        :param failed: told why a file could not be moved, while the others go on. Without it the
            first of these errors is raised in the end.
        :returns: what was done.
        """
        from filegrid.client.sync.run import sync_all  # which knows this class

        return await sync_all(
            self,
            source,
            target,
            failed,
            delete=delete,
            dry_run=dry_run,
            checksum=checksum,
            exclude=exclude,
            update=update,
            backup_dir=backup_dir,
            max_delete=max_delete,
        )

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
