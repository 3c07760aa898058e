"""Edit a file in place: read, write and truncate at any offset, then publish a new version."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from twisted.internet.defer import DeferredLock

from filegrid.client.admin.capacity import Capacity
from filegrid.client.edit.draft import Draft
from filegrid.client.edit.publication import Publication
from filegrid.client.namespace import Names
from filegrid.client.read.content import Content, look_up, open_content
from filegrid.client.rpc.feature_gates import knows
from filegrid.client.stat import NANOSECONDS, Stat
from filegrid.errors import AlreadyExists, NoSpace, NoSuchPath, OutcomeUnknown, VersionConflict
from filegrid.levels import Level
from filegrid.protocol.wire.values_pb2 import Attributes
from filegrid.runtime import Bytes

MAX_HELD_BYTES = 1024 * 1024 * 1024
MAX_WRITTEN_RANGES = 4000
"""Written in the middle of one file, and kept on this machine: more is published before it is asked
for. One change of the metadata names no more chunks."""

SMALL_GAP_BYTES = 64 * 1024 * 1024
"""Zeros up to the place where somebody goes on; for more it is asked whether there is room."""

MAX_TRIES = 5
"""Times that only the attributes of a file may change while it is published."""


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
        client: Names,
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
        self._is_ours = False  # the trash need not keep the last version: it came between
        self._changing = DeferredLock()
        self._draft: Draft | None = None
        self._publication: Publication | None = None
        self._doubtful = b""  # the content of a version that may have been published
        self._said = Attributes(mode=mode)
        if content is None:
            self._note_time()
            self._begin()

    @property
    def is_new(self) -> bool:
        """Whether the grid has never heard of it."""
        return self._content is None

    @property
    def is_changed(self) -> bool:
        return self._draft is not None and (self.is_new or self._draft.is_changed)

    @property
    def is_sent(self) -> bool:
        """Whether something of it can only be read again once it is published."""
        return self._draft is not None and bool(self._draft.gone)

    @property
    def stat(self) -> Stat:
        """As it is for those who have it open."""
        if self._content is not None:
            stat = self._content.stat
        else:
            stat = Stat(self.path, "file", 0, 0.0, 0, "", 0, 0, 0, b"")
        if self._draft is None:
            return stat
        return stat._replace(
            size=self._draft.size,
            mode=self._said.mode if self._said.HasField("mode") else stat.mode,
            modified_ns=self._said.modified_ns
            if self._said.HasField("modified_ns")
            else stat.modified_ns,
            changed_ns=self._said.changed_ns
            if self._said.HasField("changed_ns")
            else stat.changed_ns,
        )

    async def read(self, offset: int, length: int) -> bytes:
        """Up to `length` bytes; fewer only at the end of the file."""
        return b"".join(await self.pieces(offset, length))

    async def pieces(self, offset: int, length: int) -> Sequence[Bytes]:
        """As :meth:`read`, in as many pieces as they come."""
        if self._draft is not None:
            async with self._changing:
                if self._draft is not None and self._draft.gone.touch(offset, offset + length):
                    await self._publish()
                if self._draft is not None:
                    return [await self._draft.read(offset, length)]
        assert self._content is not None
        return await self._read_version(self._content, offset, length)

    async def write(self, data: Bytes, offset: int | None) -> None:
        """Write `data` at `offset`; a gap before it is filled with zeros.

        :param offset: None writes at the end of the file.
        :raises VersionConflict: where somebody else changed the file meanwhile, and this has to be
            published first.
        """
        if offset is not None and offset < 0:
            raise ValueError("the offset must not be negative")
        async with self._changing:
            at = self.stat.size if offset is None else offset
            await self._check_space(at)
            draft = await self._changeable(at)
            await draft.write(data, at)
            self._note_time()
            await self._keep_bounded(draft)

    async def truncate(self, size: int) -> None:
        """Cut it off there, or add zeros up to there."""
        if size < 0:
            raise ValueError("the size must not be negative")
        async with self._changing:
            await self._check_space(size)
            if size == 0 and self._publication is not None:  # of which nothing is wanted
                await self._drop()
            draft = await self._changeable(size)
            if draft.size != size or size == 0:
                draft.truncate(size)
                self._note_time()

    async def publish(self) -> None:
        """Return once all that was written is in the grid, on the disks of its servers.

        :raises VersionConflict: where somebody else changed the file meanwhile, and this is based
            on what it was before.
        """
        async with self._changing:
            await self._publish()

    async def add_attributes(self, attributes: Attributes) -> bool:
        """Add attributes to the next version; return False if there are no changes to publish."""
        async with self._changing:
            if not self.is_changed:
                return False
            self._said.MergeFrom(attributes)
            return True

    def update_stat(self, stat: Stat) -> None:
        """Take over new attributes of the same content."""
        if self._content is not None and stat.content_id == self._content.stat.content_id:
            self._content.stat = stat

    def follow_append(self, content: Content) -> None:
        """Switch to a version that another client appended to, unless there are changes here."""
        if self._draft is None and self._content is not None:
            self._release_version(self._content)
            self._content = content
            self._is_ours = False

    async def close(self) -> None:
        """Discard the unpublished changes and release the temporary file."""
        async with self._changing:
            await self._drop()
            if self._draft is not None:
                self._draft.close()
        if self._content is not None:
            self._release_version(self._content)

    # Hooks for subclasses

    async def _read_version(self, content: Content, offset: int, length: int) -> Sequence[Bytes]:
        """Read from a published version."""
        return await content.pieces(offset, length)

    def _release_version(self, content: Content) -> None:
        """Called when the editor will no longer read this version."""

    def _on_published(self) -> None:
        """Called when no change is left to publish."""

    def _on_version(self, stat: Stat, *, is_foreign: bool) -> None:
        """Called with each version that a publication leads to, and whether it is another's."""

    # Inside: only for who holds the lock.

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
        """The draft, of which nothing from this place on is on its way already."""
        if self.is_outdated:
            raise VersionConflict("others have replaced or removed it", self.path)
        if self._doubtful and self._draft is not None and self.is_sent:
            await self._settle_doubt(self._draft)
        if self._publication is not None and offset < self._publication.sent:
            await self._publish()
        return self._draft or self._begin()

    async def _check_space(self, offset: int) -> None:
        """Zeros before this place are stored as all bytes are: where there is no room for them they
        are refused now, not when the file is closed and the grid is full."""
        gap_bytes = offset - self.stat.size
        if gap_bytes > SMALL_GAP_BYTES and not self.is_removed:
            free_bytes = (await self._capacity()).free_bytes
            if gap_bytes > free_bytes:
                what = f"there is room for {free_bytes} bytes, and none for {gap_bytes} zeros"
                raise NoSpace(what, self.path)

    async def _keep_bounded(self, draft: Draft) -> None:
        if self._publication is None:
            self._publication = self._new_publication(draft)
        if not self.is_removed:
            await self._publication.go_on()
        if draft.held.size > MAX_HELD_BYTES or len(draft.written) > MAX_WRITTEN_RANGES:
            if self.is_removed:
                raise NoSpace(
                    f"more than {MAX_HELD_BYTES} bytes of a file that was removed", self.path
                )
            await self._publish()

    def _new_publication(self, draft: Draft) -> Publication:
        return Publication(
            self._context,
            self.path,
            draft,
            self._content,
            self._said,
            takes_parts=self._takes_parts,
        )

    async def _publish(self) -> None:
        draft = self._draft
        if draft is None or self.is_removed:
            return
        if self._doubtful:
            await self._settle_doubt(draft)
        if not self.is_changed:
            await self._drop()
            return
        publication = self._publication or self._new_publication(draft)
        self._publication = publication
        try:
            stat = await self._finish(publication, draft)
        except BaseException as error:
            if not draft.gone:  # all of it is here yet: the next try begins anew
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
        self._said = Attributes()
        self._draft = self._publication = None
        draft.close()
        self._on_version(stat, is_foreign=False)

    async def _adopt(self, draft: Draft) -> None:
        """Switch to the file that another client created while this new one was open.

        :raises VersionConflict: if data was written here, since only one file can have the path.
        """
        conflict = VersionConflict("another client created it while it was open here", self.path)
        if draft.size:
            raise conflict
        content = await open_content(self._context, self.path)
        if content.stat.kind != "file":
            raise conflict
        self._content, self._takes_parts = content, content.takes_parts
        self._on_published()
        self._said = Attributes()
        await self._drop()
        self._on_version(content.stat, is_foreign=True)

    async def _settle_doubt(self, draft: Draft) -> None:
        """No answer came when it was published last: what follows is based on what is there."""
        found = await self._there()
        doubtful, self._doubtful = self._doubtful, b""
        if found is None or found.content_id != doubtful:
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
        knows_more = self._is_ours and await knows(self._context.session, Level.RIGHTS)
        for _ in range(MAX_TRIES):
            # What has nothing of the version before may replace whatever is there.
            based_on = self._content.stat.version if self._content and not draft.is_anew else 0
            try:
                return await publication.finish(
                    self.path,
                    replace=not self.is_new or (draft.is_anew and not self._is_exclusive),
                    base_version=based_on,
                    passing=knows_more and based_on > 0,
                )
            except VersionConflict:
                found = await self._there()
                if not (
                    found and self._content and found.content_id == self._content.stat.content_id
                ):
                    raise
                self.update_stat(found)
            except OutcomeUnknown:
                self._doubtful = publication.content_id
                found = await self._there()
                if found is None or found.content_id != publication.content_id:
                    raise
                self._doubtful = b""
                return found
        raise VersionConflict("its attributes change all the time", self.path)

    async def _there(self) -> Stat | None:
        """What the grid has at the path now."""
        try:
            return await look_up(self._context, self.path)
        except NoSuchPath:
            return None

    async def _drop(self) -> None:
        """Nothing that was written is wanted any more."""
        draft, self._draft = self._draft, None
        publication, self._publication = self._publication, None
        if publication is not None:
            await publication.abort()  # which may be reading of the draft
        if draft is not None:
            draft.close()
        if self._content is None:
            self._begin()

    def _note_time(self) -> None:
        now = round(self._context.runtime.wall_seconds() * NANOSECONDS)
        self._said.modified_ns = self._said.changed_ns = now
