"""Upload a draft and publish it as a new version.

Sequential writes and appends are uploaded chunk by chunk while writing continues, so a file can be
larger than the local free space. Changes in the middle are uploaded at publication, and only for
the chunks that they touch.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from filegrid.client.edit.draft import Draft
from filegrid.client.edit.revision import plan_revision
from filegrid.client.edit.scratch import ScratchPayload
from filegrid.client.read.content import Content
from filegrid.client.rpc.feature_gates import heads_support
from filegrid.client.servers.context import ClientContext
from filegrid.client.stat import Stat
from filegrid.client.write.append import plan_append
from filegrid.client.write.upload import Upload
from filegrid.levels import Level
from filegrid.protocol.wire.values_pb2 import Attributes

EDITED_CHUNK_BYTES = 4 * 1024 * 1024
"""The chunk size used when an edit in the middle rewrites the whole file. It makes the next edit
cheaper, although the grid's default size is faster to read sequentially.
"""


class Publication:
    """The upload of one new version of an edited file.

    :param content: the published version that the local edits are based on.
    :param takes_parts: whether an append may store its data as an extent, a separately stored piece
        of the last chunk.
    :param attributes: the attributes of the new version, which are read at publication.
    :ivar sent: the offset before which data has been sent and can no longer be changed.
    :ivar continues: whether the new version is an append to the previous one.
    """

    def __init__(
        self,
        context: ClientContext,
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
        self._in_flight: list[tuple[ScratchPayload, int, int]] = []

    @property
    def content_id(self) -> bytes:
        """The id of the new version; empty until the upload has started."""
        return self._upload.content_id if self._upload else b""

    async def send_complete_chunks(self) -> None:
        """Upload the full chunks of a file that is being written sequentially, without waiting for
        the file to be published.
        """
        draft = self._draft
        if self._upload is None:
            session = await self._context.session.opened()
            if draft.written.size <= session.chunk_bytes or not draft.is_sequential:
                return
            self._upload = await self._start_sequential()
        while draft.size - self.sent > self._upload.next_bytes:
            end = self.sent + self._upload.next_bytes
            await self._send(self._upload, self.sent, end, last=False)
            for range_ in self._released_ranges():
                draft.forget(*range_)

    async def finish(self, path: str, *, replace: bool, base_version: int, passing: bool) -> Stat:
        """Send the remaining data and publish the version.

        The arguments are passed to :meth:`filegrid.client.write.upload.Upload.publish`. The call
        can be repeated after an error from a head.
        """
        upload, draft = self._upload, self._draft
        if upload is None:
            upload = self._upload = (
                await self._start_sequential() if draft.is_sequential else await self._revise()
            )
        if self._ranges is None:
            self._ranges = self._rest(upload)
        for start, end in self._ranges:
            await self._send(upload, start, end, last=end == draft.size)
            for range_ in self._released_ranges():
                draft.drop_clean(*range_)
        return await upload.publish(
            replace=replace, base_version=base_version, passing=passing, path=path
        )

    async def abort(self) -> None:
        """Abort the upload without publishing anything."""
        if self._upload is not None:
            await self._upload.abort()

    async def _start_sequential(self) -> Upload:
        """Start an upload that appends to the base version, or writes a whole new file."""
        session = await self._context.session.opened()
        if not self._draft.base_bytes or self._content is None:
            return Upload(self._context, session, self._path, attributes=self._attributes)
        base = await plan_append(self._context, self._content, takes_parts=self._takes_parts)
        self.sent, self.continues = base.size, True
        return Upload(self._context, session, self._path, base=base, attributes=self._attributes)

    async def _revise(self) -> Upload:
        draft, content = self._draft, self._content
        session = await self._context.session.opened()
        if content is not None and draft.base_bytes:
            stat = content.stat
            touched = touched_chunks(draft, stat.chunk_bytes, stat.size)
            count = -(-draft.size // stat.chunk_bytes)
            if len(touched) < count and await heads_support(self._context.session, Level.RIGHTS):
                base = await plan_revision(content, touched, draft.size)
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
        """Yield the chunk ranges that have not been sent, repeating a range if sending it
        failed.
        """
        while self.sent < self._draft.size:
            yield self.sent, min(self._draft.size, self.sent + upload.next_bytes)

    def _released_ranges(self) -> list[tuple[int, int]]:
        """Return the byte ranges of the chunks whose upload has ended since the last call, so that
        their local copies can be freed.
        """
        over = [one for one in self._in_flight if one[0].is_over]
        self._in_flight = [one for one in self._in_flight if not one[0].is_over]
        return [(start, end) for _, start, end in over]

    async def _send(self, upload: Upload, start: int, end: int, *, last: bool) -> None:
        await self._draft.hold(start, end)
        payload = ScratchPayload(self._draft.scratch, start, end - start)
        self._in_flight.append((payload, start, end))
        await upload.add(payload, last=last)
        self.sent = end  # only on success, so that a failed chunk is retried


def touched_chunks(draft: Draft, chunk_bytes: int, old_size: int) -> set[int]:
    """Return the indexes of the chunks that differ from a base version of `old_size` bytes."""
    touched: set[int] = set()
    for start, end in draft.written:
        touched.update(range(start // chunk_bytes, (end - 1) // chunk_bytes + 1))
    if draft.size > draft.base_bytes:
        touched.update(range(draft.base_bytes // chunk_bytes, -(-draft.size // chunk_bytes)))
    elif draft.size % chunk_bytes and draft.size != old_size:
        touched.add(draft.size // chunk_bytes)  # the last chunk was shortened
    return touched


def chunk_ranges(places: Sequence[int], chunk_bytes: int, size: int) -> Iterator[tuple[int, int]]:
    """Yield the start and end offsets of the chunks with these indexes."""
    for place in places:
        yield place * chunk_bytes, min(size, (place + 1) * chunk_bytes)
