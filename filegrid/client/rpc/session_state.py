"""One session of a client at the heads: what they told with it, and what was numbered in it."""

from __future__ import annotations

import math
from collections.abc import Iterator

from filegrid.levels import Level
from filegrid.model import SessionId, number_of, unique_id
from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire import values_pb2 as wire

ENOUGH_SECONDS = 1.0
"""For so long heads that had enough contents get none: to refuse them costs as much as to take
them."""

REFUSED_SECONDS = 60.0
"""For which a folder is known to want more replicas than there are heads: both may change."""

MAX_FOLDERS = 1000


class OpenedSession:
    """A session of ours at the heads: what they told us with it, and what we numbered in it.

    :ivar log_level: what the heads' log may carry at least (:mod:`filegrid.levels`). A leader of an
        older release ignores fields that it does not know: so ask here before you rely on one.
    """

    def __init__(self, opened: head_pb2.SessionOpened, kept_at: float) -> None:
        self.id = SessionId(opened.session)
        self.lease_seconds = float(opened.lease_seconds)
        self.chunk_bytes = opened.chunk_bytes
        self.replication = opened.replication
        self.min_replicas = opened.min_replicas
        self.log_level = opened.log_level or Level.FIRST
        self.inline_bytes = opened.inline_bytes
        """Files up to this length may be published with their contents."""
        self.inline_again_at = -math.inf
        """The heads had enough of them: none is sent to them before this time."""
        self._not_inline: dict[str, float] = {}
        self.ticket = b""
        """Opens the chunk servers for what it writes, for some minutes: each answer about where
        chunks may go brings one, where any are needed."""
        self.kept_at = kept_at
        self._numbers = 0
        self._uploads: dict[int, None] = {}  # the first number of each, in order
        self._sequences = 0
        self._unanswered: dict[int, None] = {}  # in order

    def unique_id(self) -> bytes:
        """A new chunk or content id; none is ever given twice (R15)."""
        self._numbers += 1
        return unique_id(self.id, self._numbers)

    def begin_upload(self) -> bytes:
        """The id of a content that is being made; :meth:`end_upload` ends it, or the session."""
        content_id = self.unique_id()
        self._uploads[self._numbers] = None
        return content_id

    def end_upload(self, content_id: bytes) -> None:
        """It is published, or nobody will publish it any more: what else it made may go."""
        self._uploads.pop(number_of(content_id), None)

    @property
    def uploads(self) -> int:
        """How many are under way."""
        return len(self._uploads)

    @property
    def ended_below(self) -> int:
        """All uploads whose contents have lower numbers than this have ended, and so has what they
        made: an upload numbers its content first."""
        return next(iter(self._uploads), self._numbers + 1)

    def takes_inline(self, length: int, now: float, path: str, replication: int | None) -> bool:
        """Whether the heads take a file of this length with its contents, as far as is known."""
        if length > self.inline_bytes or now < self.inline_again_at:
            return False
        refused = self._not_inline
        return not refused or not any(
            now < refused.get(one, now) for one in _rulers(path, replication)
        )

    def refused_inline(self, path: str, replication: int | None, now: float) -> None:
        """More replicas are wanted of it than heads could have: so of those beside and below it."""
        if len(self._not_inline) >= MAX_FOLDERS:
            self._not_inline.clear()
        place = next(_rulers(path, replication))
        above = place.rpartition("/")[0]
        beside = (one for one in self._not_inline if one != place)
        if above and any(one.rpartition("/")[0] == above for one in beside):
            place = above  # as another one in it does, too: most likely it says so for all
        self._not_inline[place] = now + REFUSED_SECONDS

    def had_enough(self, now: float) -> None:
        """The heads were busy with such contents."""
        self.inline_again_at = now + ENOUGH_SECONDS

    def once(self) -> wire.Once:
        """The identity of a new change; :meth:`answered` ends it."""
        self._sequences += 1
        self._unanswered[self._sequences] = None
        return wire.Once(
            session=self.id,
            sequence=self._sequences,
            answered_below=next(iter(self._unanswered)),
        )

    def answered(self, once: wire.Once) -> None:
        """Its answer came, or nobody waits for it any more."""
        self._unanswered.pop(once.sequence, None)


def _rulers(path: str, replication: int | None) -> Iterator[str]:
    """What says how many replicas a file has: whoever writes it, or else one of its folders."""
    if replication:
        yield str(replication)
        return
    while path:
        path = path.rpartition("/")[0]
        yield path
