"""The log commands that manage sessions and unpublished or unreferenced chunks."""

from __future__ import annotations

from itertools import zip_longest

from filegrid.errors import InvalidRequest
from filegrid.head.state.contents import Contents
from filegrid.head.state.sessions import Sessions
from filegrid.model import CHUNK_ID_BYTES, Chunk, ChunkId, SessionId
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.protocol.wire import values_pb2 as wire


class UploadCommands:
    """The handlers of the log commands for client sessions and for the life cycle of chunks."""

    def __init__(self, sessions: Sessions, contents: Contents) -> None:
        self._sessions = sessions
        self._contents = contents

    def open_session(self, change: wire.OpenSession, entry: journal.Entry) -> journal.Outcome:
        return journal.Outcome(session=self._sessions.open(entry.command.client))

    def keep_sessions(self, change: journal.KeepSessions, entry: journal.Entry) -> journal.Outcome:
        count = 0
        for session, ended_below in zip_longest(change.sessions, change.ended_below, fillvalue=0):
            renewed = self._sessions.renew(session, ended_below)
            if renewed and ended_below:
                self._contents.end_uploads(session, ended_below)
            count += renewed
        return journal.Outcome(count=count)

    def expire_sessions(
        self, change: journal.ExpireSessions, entry: journal.Entry
    ) -> journal.Outcome:
        # A session survives if it was renewed between the proposal and this command.
        due = [session for session in change.sessions if self._sessions.is_due(session)]
        for session in due:
            self.end_session(SessionId(session))
        return journal.Outcome(count=len(due))

    def close_session(self, change: wire.CloseSession, entry: journal.Entry) -> journal.Outcome:
        self.end_session(SessionId(entry.command.once.session))
        return journal.Outcome(count=1)

    def end_session(self, session: SessionId) -> None:
        """End a session, rejecting its later commands and abandoning its unpublished chunks."""
        self._contents.end_uploads(session)
        self._sessions.end(session)

    def stage_chunks(self, change: wire.StageChunks, entry: journal.Entry) -> journal.Outcome:
        session = SessionId(entry.command.once.session)
        self._contents.check_id(change.content_id, session)
        self._contents.check_free(change.content_id, change.first_index, len(change.chunks))
        chunks = self._contents.new_chunks(change.chunks, session)
        self._contents.stage(change.content_id, change.first_index, chunks)
        return journal.Outcome(count=len(chunks))

    def merge_extents(self, change: journal.MakeWhole, entry: journal.Entry) -> journal.Outcome:
        session = SessionId(entry.command.once.session)
        (chunk,) = self._contents.new_chunks([change.chunk], session)
        released: list[ChunkId] = []
        count = self._contents.merge_extents(change.last_part, change.index, chunk, released)
        published = [chunk.id] if count else []
        return journal.Outcome(count=count, released=released, published=published)

    def flush_inline(self, change: journal.Settle, entry: journal.Entry) -> journal.Outcome:
        session = SessionId(entry.command.once.session)
        chunks = self._contents.new_chunks([one.chunk for one in change.settled], session)
        stored: dict[tuple[bytes, int], Chunk] = {}
        for one, chunk in zip(change.settled, chunks, strict=True):
            stored.setdefault((one.content_id, one.position), chunk)
        flushed = self._contents.mark_flushed(stored)
        published = [stored[key].id for key in flushed]
        now = self._contents.replications({one for one, _ in flushed})
        # The replication of some files may have changed while the flush was in flight.
        resized = [one for one, _ in flushed if now[one] != change.replication]
        return journal.Outcome(count=len(published), published=published, resized=resized)

    def forget_released(
        self, change: journal.ForgetReleased, entry: journal.Entry
    ) -> journal.Outcome:
        count = 0
        for chunk_id in change.chunk_ids:
            if len(chunk_id) != CHUNK_ID_BYTES:
                raise InvalidRequest("the chunk id is malformed", chunk_id.hex())
        for chunk_id in change.chunk_ids:
            may_be_named = self._sessions.may_publish(chunk_id)
            count += self._contents.forget_released(chunk_id, may_be_named=may_be_named)
        return journal.Outcome(count=count)
