"""The client's state for one session with the heads: the settings received from them, and the ids
that it has issued to chunks, uploads and changes.
"""

from __future__ import annotations

import math
from collections.abc import Iterator

from filegrid.levels import Level
from filegrid.model import SessionId, number_of, unique_id
from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire import values_pb2 as wire

INLINE_BACKOFF_SECONDS = 1.0
"""How long to send no inline data after the heads reported Busy. Rejecting the data costs them as
much as accepting it.
"""

REFUSED_SECONDS = 60.0
"""How long to send no inline data for a folder that needs more replicas than there are heads. The
refusal expires because the folder's policy or the number of heads may change.
"""

MAX_FOLDERS = 1000


class OpenedSession:
    """An open session, with the settings received from the heads and the ids issued in it.

    :ivar log_level: the feature level that the heads are known to support (see
        :mod:`filegrid.levels`). An older leader ignores unknown fields, so check this before
        relying on one.
    """

    def __init__(self, opened: head_pb2.SessionOpened, kept_at: float) -> None:
        self.id = SessionId(opened.session)
        self.lease_seconds = float(opened.lease_seconds)
        self.chunk_bytes = opened.chunk_bytes
        self.replication = opened.replication
        self.min_replicas = opened.min_replicas
        self.log_level = opened.log_level or Level.FIRST
        self.inline_bytes = opened.inline_bytes
        """The size of the largest file that may be stored inline."""
        self.inline_again_at = -math.inf
        """The time before which no inline data is sent, because the heads were busy."""
        self._not_inline: dict[str, float] = {}
        self.ticket = b""
        """The ticket that authorizes this session's writes to chunk servers for a few minutes. Each
        allocation renews it if the grid requires tickets.
        """
        self.kept_at = kept_at
        self._numbers = 0
        self._uploads: dict[int, None] = {}  # the first id number of each upload, in order
        self._sequences = 0
        self._unanswered: dict[int, None] = {}  # in order

    def unique_id(self) -> bytes:
        """Return a new id for a chunk or a file version, made from the session id and a counter so
        that it is never reused (R15).
        """
        self._numbers += 1
        return unique_id(self.id, self._numbers)

    def begin_upload(self) -> bytes:
        """Start an upload and return its content id.

        The upload stays open until :meth:`end_upload` is called or the session ends.
        """
        content_id = self.unique_id()
        self._uploads[self._numbers] = None
        return content_id

    def end_upload(self, content_id: bytes) -> None:
        """End a published or aborted upload, so that its unused chunks can be collected."""
        self._uploads.pop(number_of(content_id), None)

    @property
    def uploads(self) -> int:
        """The number of uploads in flight."""
        return len(self._uploads)

    @property
    def ended_below(self) -> int:
        """A low-water mark for garbage collection: every upload whose id has a lower counter value
        in this session has been published or aborted.

        This covers their chunks too, because an upload allocates its own id before those of its
        chunks.
        """
        return next(iter(self._uploads), self._numbers + 1)

    def accepts_inline(self, length: int, now: float, path: str, replication: int | None) -> bool:
        """Return whether the heads are expected to accept this file's data inline, in the request
        that publishes it: the file is small enough, and no recent refusal applies.
        """
        if length > self.inline_bytes or now < self.inline_again_at:
            return False
        refused = self._not_inline
        return not refused or not any(
            now < refused.get(one, now) for one in _replication_sources(path, replication)
        )

    def record_inline_refusal(self, path: str, replication: int | None, now: float) -> None:
        """Remember that the heads refused a file as inline data because it needs more replicas than
        there are heads.

        The same is assumed for other files in and below its folder.
        """
        if len(self._not_inline) >= MAX_FOLDERS:
            self._not_inline.clear()
        place = next(_replication_sources(path, replication))
        above = place.rpartition("/")[0]
        beside = (one for one in self._not_inline if one != place)
        if above and any(one.rpartition("/")[0] == above for one in beside):
            place = above  # a sibling was refused too, so the parent probably sets the policy
        self._not_inline[place] = now + REFUSED_SECONDS

    def pause_inline(self, now: float) -> None:
        """Send the data of small files to chunk servers for a while, instead of inline to the
        heads, which have reported Busy.
        """
        self.inline_again_at = now + INLINE_BACKOFF_SECONDS

    def once(self) -> wire.Once:
        """Return the idempotency key of a new change; :meth:`answered` releases it."""
        self._sequences += 1
        self._unanswered[self._sequences] = None
        return wire.Once(
            session=self.id,
            sequence=self._sequences,
            answered_below=next(iter(self._unanswered)),
        )

    def answered(self, once: wire.Once) -> None:
        """Mark a change as answered or abandoned, so that later requests let the heads drop the
        result that they keep for retries of it.
        """
        self._unanswered.pop(once.sequence, None)


def _replication_sources(path: str, replication: int | None) -> Iterator[str]:
    """Yield the keys under which a refusal of this file as inline data may be cached: its explicit
    replica count, or else each ancestor folder, whose policy may set that count.
    """
    if replication:
        yield str(replication)
        return
    while path:
        path = path.rpartition("/")[0]
        yield path
