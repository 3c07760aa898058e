"""A draft on its way into the grid.

What is written from its start to its end, or behind what is there, goes out chunk by chunk while
more is written: a file may be longer than this machine has room for. What is changed in the middle
goes out when it is published, in those chunks that are touched.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from filegrid.client.edit.draft import Draft
from filegrid.client.edit.revision import look_at_revised
from filegrid.client.edit.scratch import ScratchPayload
from filegrid.client.read.content import Content
from filegrid.client.rpc.feature_gates import knows
from filegrid.client.servers.context import Context
from filegrid.client.stat import Stat
from filegrid.client.write.append import look_at_base
from filegrid.client.write.upload import Upload
from filegrid.levels import Level
from filegrid.protocol.wire.values_pb2 import Attributes

EDITED_CHUNK_BYTES = 4 * 1024 * 1024
"""Of a file that was changed in the middle, where all of it is written anew: the next change costs
less then. Chunks of the grid's usual length are quicker to read in order."""


class Publication:
    """One version that is being made.

    :param content: the version that the draft is based on.
    :param takes_parts: whether an append may keep a part of its last chunk.
    :param attributes: what is said of the new version; looked at when it is published.
    :ivar sent: what is before this place is on its way, and cannot be changed any more.
    :ivar continues: whether it holds all of the version before, and more.
    """

    def __init__(
        self,
        context: Context,
        path: str,
        draft: Draft,
        content: Content | None,
        attributes: Attributes,
        *,
        takes_parts: bool,
    ) -> None:
        self.sent = 0
        self.continues = False
        self._context = context
        self._path = path
        self._draft = draft
        self._content = content
        self._attributes = attributes
        self._takes_parts = takes_parts
        self._upload: Upload | None = None
        self._ranges: Iterator[tuple[int, int]] | None = None
        self._under_way: list[tuple[ScratchPayload, int, int]] = []

    @property
    def content_id(self) -> bytes:
        """Of the new version; empty as long as it has none."""
        return self._upload.content_id if self._upload else b""

    async def go_on(self) -> None:
        """Send the chunks that are complete, where no more is written to them."""
        draft = self._draft
        if self._upload is None:
            session = await self._context.session.opened()
            if draft.written.size <= session.chunk_bytes or not draft.goes_on:
                return
            self._upload = await self._follow()
        while draft.size - self.sent > self._upload.next_bytes:
            end = self.sent + self._upload.next_bytes
            await self._send(self._upload, self.sent, end, last=False)
            for range_ in self._arrived():
                draft.forget(*range_)

    async def finish(self, path: str, *, replace: bool, base_version: int, passing: bool) -> Stat:
        """Send the rest, and publish it; as :meth:`filegrid.client.write.upload.Upload.publish`.

        It may be called again after an error of a head.
        """
        upload, draft = self._upload, self._draft
        if upload is None:
            upload = self._upload = await self._follow() if draft.goes_on else await self._revise()
        if self._ranges is None:
            self._ranges = self._rest(upload)
        for start, end in self._ranges:
            await self._send(upload, start, end, last=end == draft.size)
            for range_ in self._arrived():
                draft.let_go(*range_)
        return await upload.publish(
            replace=replace, base_version=base_version, passing=passing, path=path
        )

    async def abort(self) -> None:
        """Nobody will see it."""
        if self._upload is not None:
            await self._upload.abort()

    async def _follow(self) -> Upload:
        """What is new follows what is there, if anything is."""
        session = await self._context.session.opened()
        if not self._draft.base_bytes or self._content is None:
            return Upload(self._context, session, self._path, attributes=self._attributes)
        base = await look_at_base(self._context, self._content, takes_parts=self._takes_parts)
        self.sent, self.continues = base.size, True
        return Upload(self._context, session, self._path, base=base, attributes=self._attributes)

    async def _revise(self) -> Upload:
        draft, content = self._draft, self._content
        session = await self._context.session.opened()
        if content is not None and draft.base_bytes:
            stat = content.stat
            touched = touched_chunks(draft, stat.chunk_bytes, stat.size)
            count = -(-draft.size // stat.chunk_bytes)
            if len(touched) < count and await knows(self._context.session, Level.RIGHTS):
                base = await look_at_revised(content, touched, draft.size)
                upload = Upload(
                    self._context, session, self._path, base=base, attributes=self._attributes
                )
                upload.expect(len(base.places))
                self._ranges = chunk_ranges(base.places, stat.chunk_bytes, draft.size)
                return upload
        chunk_bytes = min(EDITED_CHUNK_BYTES, session.chunk_bytes)
        return Upload(
            self._context,
            session,
            self._path,
            attributes=self._attributes,
            chunk_bytes=chunk_bytes,
        )

    def _rest(self, upload: Upload) -> Iterator[tuple[int, int]]:
        """All that was not sent yet, cut into chunks; again what could not be."""
        while self.sent < self._draft.size:
            yield self.sent, min(self._draft.size, self.sent + upload.next_bytes)

    def _arrived(self) -> list[tuple[int, int]]:
        """What need not be here any more for the grid to have it."""
        over = [one for one in self._under_way if one[0].is_over]
        self._under_way = [one for one in self._under_way if not one[0].is_over]
        return [(start, end) for _, start, end in over]

    async def _send(self, upload: Upload, start: int, end: int, *, last: bool) -> None:
        await self._draft.hold(start, end)
        payload = ScratchPayload(self._draft.scratch, start, end - start)
        self._under_way.append((payload, start, end))
        await upload.add(payload, last=last)
        self.sent = end  # not before: after an error the same chunk has to come next


def touched_chunks(draft: Draft, chunk_bytes: int, old_size: int) -> set[int]:
    """Which chunks are not as they were in a version of `old_size` bytes."""
    touched: set[int] = set()
    for start, end in draft.written:
        touched.update(range(start // chunk_bytes, (end - 1) // chunk_bytes + 1))
    if draft.size > draft.base_bytes:
        touched.update(range(draft.base_bytes // chunk_bytes, -(-draft.size // chunk_bytes)))
    elif draft.size % chunk_bytes and draft.size != old_size:
        touched.add(draft.size // chunk_bytes)  # which is shorter now
    return touched


def chunk_ranges(places: Sequence[int], chunk_bytes: int, size: int) -> Iterator[tuple[int, int]]:
    """Where these chunks begin and end in a file."""
    for place in places:
        yield place * chunk_bytes, min(size, (place + 1) * chunk_bytes)
