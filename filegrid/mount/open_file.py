"""A file that somebody on this machine has open."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence

from twisted.internet.defer import DeferredLock

from filegrid.client.conditions import knows
from filegrid.client.content import Content, look_up, open_content
from filegrid.client.context import Context
from filegrid.client.stat import NANOSECONDS, Stat
from filegrid.client.watch import Change
from filegrid.errors import AlreadyExists, NoSpace, NoSuchPath, OutcomeUnknown, VersionConflict
from filegrid.levels import Level
from filegrid.mount.ahead import Ahead
from filegrid.mount.draft import Draft
from filegrid.mount.publishing import Publication
from filegrid.mount.space import Room
from filegrid.protocol.wire.values_pb2 import Attributes
from filegrid.runtime import Bytes

MOST_BYTES = 1024 * 1024 * 1024
MOST_PLACES = 4000
"""Written in the middle of one file, and kept on this machine: more is published before it is asked
for. One change of the metadata names no more chunks."""

SMALL_GAP_BYTES = 64 * 1024 * 1024
"""Zeros up to the place where somebody goes on; for more it is asked whether there is room."""

MAX_TRIES = 5
"""Times that only the attributes of a file may change while it is published."""


class OpenFile:
    """One for all who have opened it here, as the kernel has one cache for them: all see one
    version (R19), and what any of them writes.

    :param content: None of a file that is not in the grid yet.
    :param takes_parts: as of :class:`Publication`.
    :param mode: of a new file.
    :param noted: called with each new version, and whether another client wrote that version.
    :param room: tells how much there is in its folder.
    :ivar path: in the grid.
    :ivar users: how often it is open.
    :ivar changed_by: processes that have done so since it was published last.
    :ivar is_removed: nothing has its path any more, or something else.
    :ivar is_outdated: as others did that, nobody here.
    :ivar told: what others did at its path, as far as that was noticed since the last version.
    :ivar replaced: the version of which others have taken the path.
    """

    def __init__(
        self,
        path: str,
        content: Content | None,
        access: Context,
        ahead: Ahead,
        noted: Callable[[OpenFile, Stat, bool], None],
        room: Callable[[], Awaitable[Room]],
        *,
        takes_parts: bool = True,
        mode: int | None = None,
        is_exclusive: bool = False,
    ) -> None:
        self.path = path
        self.users = 0
        self.is_removed = self.is_outdated = False
        self.changed_by: set[int] = set()
        self.told: Change | None = None
        self.replaced = b""
        self._content = content
        self._access = access
        self._ahead = ahead
        self._noted = noted
        self._room = room
        self._takes_parts = takes_parts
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
        return await self._ahead.read(self._content, offset, length)

    async def write(self, data: Bytes, offset: int | None) -> None:
        """
        :param offset: None: at the end, wherever that is by now.
        :raises VersionConflict: where somebody else changed the file meanwhile, and this has to be
            published first.
        """
        async with self._changing:
            at = self.stat.size if offset is None else offset
            await self._see_room(at)
            draft = await self._changeable(at)
            await draft.write(data, at)
            self._note_time()
            await self._keep_bounded(draft)

    async def truncate(self, size: int) -> None:
        """Cut it off there, or add zeros up to there."""
        async with self._changing:
            await self._see_room(size)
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

    async def say(self, attributes: Attributes) -> bool:
        """Say this of the next version; False where none is being made."""
        async with self._changing:
            if not self.is_changed:
                return False
            self._said.MergeFrom(attributes)
            return True

    def renewed(self, stat: Stat) -> None:
        """Something else is said of the same bytes."""
        if self._content is not None and stat.content_id == self._content.stat.content_id:
            self._content.stat = stat

    def grown(self, content: Content) -> None:
        """Somebody else has appended to it."""
        if self._draft is None and self._content is not None:
            self._ahead.forget(self._content)
            self._content = content
            self._is_ours = False

    async def close(self) -> None:
        """Nobody has it open any more."""
        async with self._changing:
            await self._drop()
            if self._draft is not None:
                self._draft.close()
        if self._content is not None:
            self._ahead.forget(self._content)

    # Inside: only for who holds the lock.

    def _begin(self) -> Draft:
        content = self._content
        size = content.stat.size if content is not None else 0
        threads = self._access.runtime.threads
        self._draft = Draft(size, self._read_base, threads)
        return self._draft

    async def _read_base(self, offset: int, length: int) -> bytes:
        assert self._content is not None
        return b"".join(await self._ahead.read(self._content, offset, length))

    async def _changeable(self, offset: int) -> Draft:
        """The draft, of which nothing from this place on is on its way already."""
        if self.is_outdated:
            raise VersionConflict("others have replaced or removed it", self.path)
        if self._doubtful and self._draft is not None and self.is_sent:
            await self._settle_doubt(self._draft)
        if self._publication is not None and offset < self._publication.sent:
            await self._publish()
        return self._draft or self._begin()

    async def _see_room(self, offset: int) -> None:
        """Zeros before this place are stored as all bytes are: where there is no room for them they
        are refused now, not when the file is closed and the grid is full."""
        gap_bytes = offset - self.stat.size
        if gap_bytes > SMALL_GAP_BYTES and not self.is_removed:
            free_bytes = (await self._room()).free_bytes
            if gap_bytes > free_bytes:
                what = f"there is room for {free_bytes} bytes, and none for {gap_bytes} zeros"
                raise NoSpace(what, self.path)

    async def _keep_bounded(self, draft: Draft) -> None:
        if self._publication is None:
            self._publication = self._new_publication(draft)
        if not self.is_removed:
            await self._publication.go_on()
        if draft.held.size > MOST_BYTES or len(draft.written) > MOST_PLACES:
            if self.is_removed:
                raise NoSpace(f"more than {MOST_BYTES} bytes of a file that was removed", self.path)
            await self._publish()

    def _new_publication(self, draft: Draft) -> Publication:
        return Publication(
            self._access,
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
            self._ahead.forget(self._content)
        self._content = Content(self._access, stat)
        self._is_ours |= not publication.continues
        self.changed_by.clear()
        self._said = Attributes()
        self._draft = self._publication = None
        draft.close()
        self._noted(self, stat, False)

    async def _adopt(self, draft: Draft) -> None:
        """Switch to the file that another client created while this new one was open.

        :raises VersionConflict: if data was written here, since only one file can have the path.
        """
        conflict = VersionConflict("another client created it while it was open here", self.path)
        if draft.size:
            raise conflict
        content = await open_content(self._access, self.path)
        if content.stat.kind != "file":
            raise conflict
        self._content, self._takes_parts = content, content.takes_parts
        self.changed_by.clear()
        self._said = Attributes()
        await self._drop()
        self._noted(self, content.stat, True)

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
            self._ahead.forget(self._content)
        self._content = Content(self._access, found)
        draft.follow(found.size)
        self._noted(self, found, False)

    async def _finish(self, publication: Publication, draft: Draft) -> Stat:
        knows_more = self._is_ours and await knows(self._access.session, Level.RIGHTS)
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
                self.renewed(found)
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
            return await look_up(self._access, self.path)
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
        now = round(self._access.runtime.wall_seconds() * NANOSECONDS)
        self._said.modified_ns = self._said.changed_ns = now
