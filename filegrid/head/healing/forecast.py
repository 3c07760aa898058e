"""What if: the state of all chunks as it would be if some chunk servers were down."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from filegrid.config.settings import Settings
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.liveness import State
from filegrid.head.servers.repair_delay import is_mass
from filegrid.head.state.chunks import ChunkRecord
from filegrid.head.state.view import NamespaceView
from filegrid.model import ContentId
from filegrid.protocol.wire import head_pb2 as wire
from filegrid.runtime import Runtime

SCAN_PAGE = 256
CHUNKS_PER_ANSWER = 8192
"""Looked at for one answer: some tenths of a second, with everybody else in between."""

FILES_PER_ANSWER = 8192
"""Named in one answer, and those of one chunk more: it has to fit into a frame."""

PATH_BYTES_PER_ANSWER = 1024 * 1024
"""Likewise: a file may have a path of 4 KiB, and a chunk be in hundreds of files."""

TURN_SECONDS = 0.02
"""In one go: there may be hundreds of copies of each file, which are looked up with each chunk."""

_MIB = 1024 * 1024


class Forecasts:
    """Answers "what if", for a leader; nothing is changed."""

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
        """Of the next chunks.

        :raises InvalidRequest: where a target means nobody.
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
                if clock.seconds() - begun_at > TURN_SECONDS:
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
        restraint = self._settings.repair.restraint_seconds if is_mass(gone, racks) else 0.0
        return wire.Forecast(
            servers=down,
            servers_left=len(left),
            min_replicas=self._settings.grid.min_replicas,
            bytes_per_second=round(self._settings.repair.mib_per_second * _MIB * len(left)),
            free_bytes=sum(one.free_bytes for one in left),
            wait_seconds=self._settings.chunk.dead_seconds + restraint,
            locations_incomplete=not self._roster.complete,
        )

    def _count(
        self,
        record: ChunkRecord,
        down: Collection[str],
        answer: wire.Forecast,
        files: dict[ContentId, wire.AffectedFile],
    ) -> int:
        """Returns how many bytes the paths have that it added."""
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
