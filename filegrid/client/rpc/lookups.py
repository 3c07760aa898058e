"""Batch concurrent stat and open requests into single calls to the leader."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress

from twisted.internet.defer import Deferred

from filegrid.client.core.batching import Batcher, PendingRequest
from filegrid.client.rpc.session import Session
from filegrid.errors import GridError, UnknownRequest, from_fault
from filegrid.levels import Level
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import head_pb2 as wire
from filegrid.protocol.wire.values_pb2 import ERROR_CODE_BUSY, Node

BATCH_SIZE = 64
"""The most paths looked up in one call. The head does no other work while it handles the call."""


OPEN_CHUNKS = 16
"""The number of manifest entries returned when a file is opened. More need another call."""


class _Path(PendingRequest[Node]):
    def __init__(self, path: str) -> None:
        super().__init__()
        self.path = path


class _File(PendingRequest[wire.OpenedFile]):
    def __init__(self, path: str) -> None:
        super().__init__()
        self.request = wire.OpenFile(
            path=path, limit=OPEN_CHUNKS, knows_parts=True, takes_data=True
        )


class LookupBatcher:
    """The batch queues for one client's stat and open requests."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._tasks = Tasks("looking up paths")
        self._batches: Batcher[_Path] = Batcher(
            session.runtime.clock,
            self._tasks,
            lambda waiting: min(len(waiting), BATCH_SIZE),
            self._stat,
        )
        self._files: Batcher[_File] = Batcher(
            session.runtime.clock,
            self._tasks,
            lambda waiting: min(len(waiting), BATCH_SIZE),
            self._open,
        )

    def find(self, path: str) -> Deferred[Node]:
        """Look up a path. The result fails with the errors of :meth:`Session.call`."""
        wanted = _Path(path)
        self._batches.add(wanted)
        return wanted.answer

    def open(self, path: str) -> Deferred[wire.OpenedFile]:
        """Look up a file together with its first chunk locations or its inline data."""
        wanted = _File(path)
        self._files.add(wanted)
        return wanted.answer

    async def close(self) -> None:
        self._batches.close()
        self._files.close()
        await self._tasks.stop()

    async def _stat(self, wanted: Sequence[_Path]) -> None:
        if len(wanted) == 1:
            wanted[0].done(await self._session.call(wire.Stat(path=wanted[0].path), Node))
            return
        request = wire.StatMany(paths=[one.path for one in wanted])
        answer = await self._session.call(request, wire.Stats)
        for one, found in zip(wanted, answer.found, strict=True):
            if found.HasField("fault"):
                one.fail(from_fault(found.fault))
            else:
                one.done(found.node)

    async def _open(self, wanted: Sequence[_File]) -> None:
        if len(wanted) == 1:
            wanted[0].done(await self._session.call(wanted[0].request, wire.OpenedFile))
            return
        if self._session.head_supports(Level.INLINE):
            request = wire.OpenMany(files=[one.request for one in wanted])
            with suppress(UnknownRequest):  # leadership moved to an older head
                answer = await self._session.call(request, wire.OpenedFiles)
                _deliver(wanted, answer)
        for one in wanted:
            if one.answer.called:
                continue
            self._tasks.begin(self._open_alone(one))

    async def _open_alone(self, wanted: _File) -> None:
        try:
            wanted.done(await self._session.call(wanted.request, wire.OpenedFile))
        except GridError as error:
            wanted.fail(error)


def _deliver(wanted: Sequence[_File], answer: wire.OpenedFiles) -> None:
    """Deliver a batch's results. Requests left unanswered are retried individually."""
    for one, found in zip(wanted, answer.found, strict=True):
        if found.HasField("file"):
            one.done(found.file)
        elif found.HasField("fault") and found.fault.code != ERROR_CODE_BUSY:
            one.fail(from_fault(found.fault))
