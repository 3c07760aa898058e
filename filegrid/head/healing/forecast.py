"""Forecast the effect on all chunks if some chunk servers went down."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from filegrid.config.settings import Settings
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.liveness import State
from filegrid.head.servers.repair_delay import is_mass_failure
from filegrid.head.state.chunks import ChunkRecord
from filegrid.head.state.view import NamespaceView
from filegrid.model import ContentId
from filegrid.protocol.wire import head_pb2 as wire
from filegrid.runtime import Runtime

SCAN_PAGE = 256
CHUNKS_PER_ANSWER = 8192
"""The number of chunks examined per response, in a few tenths of a second shared with other
work.
"""

FILES_PER_ANSWER = 8192
"""The number of files at which a response ends after the current chunk, so that it fits in a
frame.
"""

PATH_BYTES_PER_ANSWER = 1024 * 1024
"""The total path size at which a response ends. A path may be 4 KiB long, and hundreds of files may
share a chunk.
"""

SLICE_SECONDS = 0.02
"""The time after which the scan yields. Each chunk may need hundreds of file copies looked up."""

_MIB = 1024 * 1024


class Forecaster:
    """Predicts which chunks and files would be affected if given chunk servers went down."""

    def __init__(
        self, runtime: Runtime, settings: Settings, fleet: Fleet, namespace: NamespaceView
    ) -> None:
        self._runtime = runtime
        self._settings = settings
        self._roster = fleet.roster
        self._capacity = fleet.capacity
        self._locations = fleet.locations
        self._registry = fleet.registry
        self._namespace = namespace

    async def make(self, targets: Sequence[str], after: bytes) -> wire.Forecast:
        """Predict how losing the servers in `targets` would affect the next page of chunks.

        :param after: the chunk id after which the page starts.
        :raises InvalidRequest: if a target matches no server.
        """
        down = self._registry.select(targets)
        answer = self._of_servers(down)
        files: dict[ContentId, wire.AffectedFile] = {}
        more, clock = True, self._runtime.clock
        named_bytes = 0

        def is_full() -> bool:
            return len(files) >= FILES_PER_ANSWER or named_bytes >= PATH_BYTES_PER_ANSWER

        while more and answer.chunks < CHUNKS_PER_ANSWER and not is_full():
            records = self._namespace.chunks_after(after, SCAN_PAGE)
            more = len(records) == SCAN_PAGE
            begun_at = clock.seconds()
            for record in records:
                named_bytes += self._count(record, set(down), answer, files)
                after = record.chunk.id
                if is_full():
                    more = True
                    break
                if clock.seconds() - begun_at > SLICE_SECONDS:
                    await self._runtime.sleep(0)
                    begun_at = clock.seconds()
            await self._runtime.sleep(0)
        answer.files.extend(files.values())
        answer.next = after if more else b""
        return answer

    def _of_servers(self, down: Sequence[str]) -> wire.Forecast:
        left = [one for one in self._capacity.candidates() if one.name not in down]
        racks = {
            one.name: one.rack
            for one in self._roster
            if self._roster.state(one.name) is not State.DEAD
        }
        gone = [name for name in down if name in racks]
        repair_delay = (
            self._settings.repair.restraint_seconds if is_mass_failure(gone, racks) else 0.0
        )
        return wire.Forecast(
            servers=down,
            servers_left=len(left),
            min_replicas=self._settings.grid.min_replicas,
            bytes_per_second=round(self._settings.repair.mib_per_second * _MIB * len(left)),
            free_bytes=sum(one.free_bytes for one in left),
            wait_seconds=self._settings.chunk.dead_seconds + repair_delay,
            locations_incomplete=not self._roster.complete,
        )

    def _count(
        self,
        record: ChunkRecord,
        down: Collection[str],
        answer: wire.Forecast,
        files: dict[ContentId, wire.AffectedFile],
    ) -> int:
        """Add one chunk to the prediction of what losing the servers in `down` would affect. Return
        the bytes that this adds to the response's list of affected files.
        """
        chunk = record.chunk
        holders = [
            name
            for name in self._locations.holders(chunk)
            if name not in down and self._roster.state(name) is not State.DEAD
        ]
        wanted = record.scheme.replicas
        answer.chunks += 1
        answer.most_wanted = max(answer.most_wanted, wanted)
        unwritable = answer.servers_left < record.scheme.write_quorum(answer.min_replicas)
        if len(holders) >= wanted and not unwritable:
            return 0
        single = len(holders) == 1 < wanted
        if len(holders) < wanted:
            answer.short_chunks += 1
        if holders:
            answer.copy_bytes += max(0, wanted - len(holders)) * chunk.length
            answer.critical_bytes += single * chunk.length
        answer.unreadable_chunks += not holders
        answer.single_chunks += single
        if not (unwritable or single or not holders):
            return 0
        named_bytes = 0
        for content_id, path in self._namespace.contents_of(chunk.id):
            if content_id not in files:
                files[content_id] = wire.AffectedFile(content_id=content_id, path=path)
                named_bytes += files[content_id].ByteSize()
            file = files[content_id]
            file.unreadable_chunks += not holders
            file.single_chunks += single
            file.unwritable = unwritable
        return named_bytes
