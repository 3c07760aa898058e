"""Edit a file in place: read, write and truncate at any offset, then publish a new version."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from twisted.internet.defer import DeferredLock

from filegrid.client.admin.capacity import Capacity
from filegrid.client.edit.draft import Draft
from filegrid.client.edit.publication import Publication
from filegrid.client.namespace import NamespaceOperations
from filegrid.client.read.content import Content, look_up, open_content
from filegrid.client.rpc.feature_gates import heads_support
from filegrid.client.stat import NANOSECONDS, Stat
from filegrid.errors import AlreadyExists, NoSpace, NoSuchPath, OutcomeUnknown, VersionConflict
from filegrid.levels import Level
from filegrid.protocol.wire.values_pb2 import Attributes
from filegrid.runtime import Bytes

MAX_HELD_BYTES = 1024 * 1024 * 1024
MAX_WRITTEN_RANGES = 4000
"""The limits on unpublished bytes and ranges of one file, beyond which it is published early. One
metadata change cannot list more chunks.
"""

SMALL_GAP_BYTES = 64 * 1024 * 1024
"""The largest gap that is filled with zeros without first checking for free space."""

MAX_TRIES = 5
"""The most attempts to publish while other clients change only the file's attributes."""


class FileEditor:
    """A file that is open for reads and writes at any offset; get one from `GridClient.edit`.

    The editor shows one version (R19) plus its own changes, which wait in a temporary file until
    :meth:`publish`. It publishes early when the changes exceed :data:`MAX_HELD_BYTES` or
    :data:`MAX_WRITTEN_RANGES`, and before it rereads or rewrites data that it has streamed out.

    :param content: the version to edit; None for a file that is not in the grid yet.
    :param capacity: returns the capacity of the file's folder.
    :param mode: the permission bits of a new file.
    :param is_exclusive: whether a new file fails if another client creates the path first.
    :ivar path: the grid path under which the next version is published.
    :ivar is_removed: set this if the file no longer has a path; nothing is published then.
    :ivar is_outdated: set this if another client removed or replaced it; writes fail then.
    """

    def __init__(
        self,
        client: NamespaceOperations,
        path: str,
        content: Content | None,
        capacity: Callable[[], Awaitable[Capacity]],
        *,
        mode: int | None = None,
        is_exclusive: bool = False,
    ) -> None:
        self.path = path
        self.is_removed = self.is_outdated = False
        self._content = content
        self._context = client.context
        self._capacity = capacity
        self._takes_parts = content is None or content.takes_parts
        self._is_exclusive = is_exclusive
        self._is_ours = False  # the base is this editor's interim version; it skips the trash
        self._lock = DeferredLock()
        self._draft: Draft | None = None
        self._publication: Publication | None = None
        self._unconfirmed_id = b""  # the content id of a publication with an unknown outcome
        self._attributes = Attributes(mode=mode)
        if content is None:
            self._note_time()
            self._begin()

    @property
    def is_new(self) -> bool:
        """Whether the file has never been published."""
        return self._content is None

    @property
    def is_changed(self) -> bool:
        return self._draft is not None and (self.is_new or self._draft.is_changed)

    @property
    def is_sent(self) -> bool:
        """Whether some data has been uploaded and cannot be read again until it is published."""
        return self._draft is not None and bool(self._draft.gone)

    @property
    def stat(self) -> Stat:
        """The state of the file, including the unpublished changes."""
        if self._content is not None:
            stat = self._content.stat
        else:
            stat = Stat(self.path, "file", 0, 0.0, 0, "", 0, 0, 0, b"")
        if self._draft is None:
            return stat
        return stat._replace(
            size=self._draft.size,
            mode=self._attributes.mode if self._attributes.HasField("mode") else stat.mode,
            modified_ns=self._attributes.modified_ns
            if self._attributes.HasField("modified_ns")
            else stat.modified_ns,
            changed_ns=self._attributes.changed_ns
            if self._attributes.HasField("changed_ns")
            else stat.changed_ns,
        )

    async def read(self, offset: int, length: int) -> bytes:
        """Read up to `length` bytes at `offset`; fewer only at the end of the file."""
        return b"".join(await self.pieces(offset, length))

    async def pieces(self, offset: int, length: int) -> Sequence[Bytes]:
        """Read up to `length` bytes at `offset` as a list of pieces, which avoids a copy."""
        if self._draft is not None:
            async with self._lock:
                if self._draft is not None and self._draft.gone.touch(offset, offset + length):
                    await self._publish()
                if self._draft is not None:
                    return [await self._draft.read(offset, length)]
        assert self._content is not None
        return await self._read_version(self._content, offset, length)

    async def write(self, data: Bytes, offset: int | None) -> None:
        """Write `data` at `offset`; a gap before it is filled with zeros.

        :param offset: the position in the file; None writes at the end.
        :raises VersionConflict: if the write needs an early publication and another client has
            changed the file.
        """
        if offset is not None and offset < 0:
            raise ValueError("the offset must not be negative")
        async with self._lock:
            at = self.stat.size if offset is None else offset
            await self._check_space(at)
            draft = await self._changeable(at)
            await draft.write(data, at)
            self._note_time()
            await self._keep_bounded(draft)

    async def truncate(self, size: int) -> None:
        """Truncate the file to `size`, or extend it with zeros."""
        if size < 0:
            raise ValueError("the size must not be negative")
        async with self._lock:
            await self._check_space(size)
            if size == 0 and self._publication is not None:  # its data is no longer needed
                await self._drop()
            draft = await self._changeable(size)
            if draft.size != size or size == 0:
                draft.truncate(size)
                self._note_time()

    async def publish(self) -> None:
        """Publish the changes as a new version, and return once they are durable.

        :raises VersionConflict: if another client has changed the version on which they are based.
        """
        async with self._lock:
            await self._publish()

    async def add_attributes(self, attributes: Attributes) -> bool:
        """Merge `attributes`, such as mode and times, into those that the pending edits will be
        published with. If no edits are pending, do nothing and return False.
        """
        async with self._lock:
            if not self.is_changed:
                return False
            self._attributes.MergeFrom(attributes)
            return True

    def update_stat(self, stat: Stat) -> None:
        """Adopt the attributes in `stat`, if it describes the same content as the version being
        edited.
        """
        if self._content is not None and stat.content_id == self._content.stat.content_id:
            self._content.stat = stat

    def follow_append(self, content: Content) -> None:
        """Switch to the longer version that another client's append created, unless this editor has
        unpublished changes.
        """
        if self._draft is None and self._content is not None:
            self._release_version(self._content)
            self._content = content
            self._is_ours = False

    async def close(self) -> None:
        """Discard the unpublished changes and release the temporary file."""
        async with self._lock:
            await self._drop()
            if self._draft is not None:
                self._draft.close()
        if self._content is not None:
            self._release_version(self._content)

    # Hooks for subclasses

    async def _read_version(self, content: Content, offset: int, length: int) -> Sequence[Bytes]:
        """Read up to `length` bytes at `offset` from the version stored in the grid, without the
        local edits.
        """
        return await content.pieces(offset, length)

    def _release_version(self, content: Content) -> None:
        """Notify a subclass that the editor will no longer read the file version `content`."""

    def _on_published(self) -> None:
        """Notify a subclass that the editor has no unpublished edits left."""

    def _on_version(self, stat: Stat, *, is_foreign: bool) -> None:
        """Notify a subclass that the editor has switched to a newly published version of the file,
        described by `stat`.

        :param is_foreign: whether another client created the file first, and the editor switched to
            that client's version.
        """

    # Internals, which require the lock

    def _begin(self) -> Draft:
        content = self._content
        size = content.stat.size if content is not None else 0
        threads = self._context.runtime.threads
        self._draft = Draft(size, self._read_base, threads)
        return self._draft

    async def _read_base(self, offset: int, length: int) -> bytes:
        assert self._content is not None
        return b"".join(await self._read_version(self._content, offset, length))

    async def _changeable(self, offset: int) -> Draft:
        """Return the draft (the local, unpublished edits), ready for a change at `offset`. If that
        offset has already been uploaded, publish the pending edits first.
        """
        if self.is_outdated:
            raise VersionConflict("another client has replaced or removed the file", self.path)
        if self._unconfirmed_id and self._draft is not None and self.is_sent:
            await self._resolve_unconfirmed(self._draft)
        if self._publication is not None and offset < self._publication.sent:
            await self._publish()
        return self._draft or self._begin()

    async def _check_space(self, offset: int) -> None:
        """Raise NoSpace if the grid cannot hold the zeros that would fill a large gap between the
        end of the file and `offset`.

        Zeros are stored like other data, so it is better to fail now than to fill the grid on
        close.
        """
        gap_bytes = offset - self.stat.size
        if gap_bytes > SMALL_GAP_BYTES and not self.is_removed:
            free_bytes = (await self._capacity()).free_bytes
            if gap_bytes > free_bytes:
                what = (
                    f"not enough space to extend the file with {gap_bytes} zero bytes "
                    f"({free_bytes} bytes are free)"
                )
                raise NoSpace(what, self.path)

    async def _keep_bounded(self, draft: Draft) -> None:
        if self._publication is None:
            self._publication = self._new_publication(draft)
        if not self.is_removed:
            await self._publication.send_complete_chunks()
        if draft.held.size > MAX_HELD_BYTES or len(draft.written) > MAX_WRITTEN_RANGES:
            if self.is_removed:
                raise NoSpace(
                    f"the file was removed and cannot buffer more than {MAX_HELD_BYTES} bytes of "
                    "changes",
                    self.path,
                )
            await self._publish()

    def _new_publication(self, draft: Draft) -> Publication:
        return Publication(
            self._context,
            self.path,
            draft,
            self._content,
            self._attributes,
            takes_parts=self._takes_parts,
        )

    async def _publish(self) -> None:
        draft = self._draft
        if draft is None or self.is_removed:
            return
        if self._unconfirmed_id:
            await self._resolve_unconfirmed(draft)
        if not self.is_changed:
            await self._drop()
            return
        publication = self._publication or self._new_publication(draft)
        self._publication = publication
        try:
            stat = await self._finish(publication, draft)
        except BaseException as error:
            if not draft.gone:  # all data is still local, so the next attempt starts over
                self._publication = None
                await publication.abort()
            if isinstance(error, AlreadyExists) and not self._is_exclusive:
                await self._adopt(draft)
                return
            raise
        if self._content is not None:
            self._release_version(self._content)
        self._content = Content(self._context, stat)
        self._is_ours |= not publication.continues
        self._on_published()
        self._attributes = Attributes()
        self._draft = self._publication = None
        draft.close()
        self._on_version(stat, is_foreign=False)

    async def _adopt(self, draft: Draft) -> None:
        """Switch to the file that another client created while this new one was open.

        :raises VersionConflict: if data was written here, since only one file can have the path.
        """
        conflict = VersionConflict(
            "another client created the file while it was open here", self.path
        )
        if draft.size:
            raise conflict
        content = await open_content(self._context, self.path)
        if content.stat.kind != "file":
            raise conflict
        self._content, self._takes_parts = content, content.takes_parts
        self._on_published()
        self._attributes = Attributes()
        await self._drop()
        self._on_version(content.stat, is_foreign=True)

    async def _resolve_unconfirmed(self, draft: Draft) -> None:
        """Check whether an earlier attempt to publish the edits, whose reply was lost, succeeded.
        If so, continue editing from the version that it created.
        """
        found = await self._current_stat()
        unconfirmed_id, self._unconfirmed_id = self._unconfirmed_id, b""
        if found is None or found.content_id != unconfirmed_id:
            return
        publication, self._publication = self._publication, None
        if publication is not None:
            await publication.abort()
        if self._content is not None:
            self._release_version(self._content)
        self._content = Content(self._context, found)
        draft.follow(found.size)
        self._on_version(found, is_foreign=False)

    async def _finish(self, publication: Publication, draft: Draft) -> Stat:
        can_skip_trash = self._is_ours and await heads_support(self._context.session, Level.RIGHTS)
        for _ in range(MAX_TRIES):
            # A draft that reuses nothing of its base may replace any version.
            based_on = (
                self._content.stat.version if self._content and not draft.discards_base else 0
            )
            try:
                return await publication.finish(
                    self.path,
                    replace=not self.is_new or (draft.discards_base and not self._is_exclusive),
                    base_version=based_on,
                    passing=can_skip_trash and based_on > 0,
                )
            except VersionConflict:
                found = await self._current_stat()
                if not (
                    found and self._content and found.content_id == self._content.stat.content_id
                ):
                    raise
                self.update_stat(found)
            except OutcomeUnknown:
                self._unconfirmed_id = publication.content_id
                found = await self._current_stat()
                if found is None or found.content_id != publication.content_id:
                    raise
                self._unconfirmed_id = b""
                return found
        raise VersionConflict("the file's attributes keep being changed concurrently", self.path)

    async def _current_stat(self) -> Stat | None:
        """Return the file's current :class:`Stat` from the grid, or None if the path does not
        exist.
        """
        try:
            return await look_up(self._context, self.path)
        except NoSuchPath:
            return None

    async def _drop(self) -> None:
        """Discard the unpublished edits, and abort their upload if it has started."""
        draft, self._draft = self._draft, None
        publication, self._publication = self._publication, None
        if publication is not None:
            await publication.abort()  # first, because it may be reading the draft
        if draft is not None:
            draft.close()
        if self._content is None:
            self._begin()

    def _note_time(self) -> None:
        now = round(self._context.runtime.wall_seconds() * NANOSECONDS)
        self._attributes.modified_ns = self._attributes.changed_ns = now
