"""Read a range of one stored chunk, failing over between its replicas."""

from __future__ import annotations

from filegrid.client.read.manifest import LocatedChunk, Manifest
from filegrid.client.read.source import ReplicaSource
from filegrid.client.rpc.session import SEE_STATUS
from filegrid.client.servers.context import MAX_TICKETS, ClientContext
from filegrid.errors import DeadlineExceeded, GridError, IntegrityError, TicketRefused
from filegrid.model import BLOCK_BYTES, ChunkId, blocks_in
from filegrid.protocol.wire import head_pb2 as wire

_USABLE = {wire.REPLICA_STATE_GOOD: 0, wire.REPLICA_STATE_SUSPECT: 1}
"""The replica states worth trying, with their order of preference."""


class ChunkReader:
    """A reader of a byte range of one chunk, which verifies the data against its digests. If a
    replica fails, the next one continues at the same offset.

    :param path: the file's path, for error messages.
    :param index: the chunk's index in the file.
    :param part: the id of the extent to read, if appends have left the chunk in extents (separately
        stored pieces).
    """

    def __init__(
        self,
        context: ClientContext,
        manifest: Manifest,
        path: str,
        index: int,
        start: int,
        end: int,
        part: ChunkId | None = None,
    ) -> None:
        self._context = context
        self._manifest = manifest
        self._path = path
        self._index = index
        self._part = part
        self._at = start
        self._end = end
        self._retry_budget = context.session.retry_budget()
        self._tried: list[ReplicaSource] = []
        self._placed: LocatedChunk
        self._source: ReplicaSource | None = None
        self._refusals = 0  # ticket refusals since the last successful read

    async def batch(self) -> list[memoryview]:
        """Return the next bytes as one or more pieces, or an empty list at the end.

        :raises IntegrityError: if every replica is corrupt.
        :raises Unavailable: if no replica could be read within the retry budget.
        :raises ContentCollected: if this version of the file has been purged.
        :raises ExtentsMerged: if the extent is no longer part of the chunk.
        :raises TicketRefused: if the servers keep refusing the leader's tickets.
        """
        self._retry_budget.renew()  # the caller's time between reads does not count
        while self._at < self._end:
            source = self._source or await self._begin()
            try:
                self._source, blocks = await self._context.hedges.next(
                    source, self._hedge_source, self._retry_budget
                )
            except TicketRefused as refusal:
                self._source = None
                self._renew_ticket(refusal)
                continue
            except GridError:
                self._source = None
                if not self._retry_budget.left_seconds:
                    raise self._timeout_error() from None
                continue
            self._refusals = 0
            pieces = _part(blocks, self._at % BLOCK_BYTES, self._end - self._at)
            self._at += sum(len(piece) for piece in pieces)
            return pieces
        return []

    def close(self) -> None:
        """Cancel the read."""
        if self._source is not None:
            self._source.drop()

    def _renew_ticket(self, refusal: TicketRefused) -> None:
        """Handle a chunk server's refusal of the ticket (the leader's short-lived authorization to
        read), so that the next attempt fetches a new one.

        :raises TicketRefused: if the new tickets were refused too.
        """
        self._refusals += 1
        if self._refusals >= MAX_TICKETS:
            raise refusal.about(self._path)
        self._manifest.renew(self._placed)
        self._tried = [one for one in self._tried if not isinstance(one.failure, TicketRefused)]

    async def _begin(self) -> ReplicaSource:
        while True:
            self._placed = await self._find()
            usable = self._usable()
            if usable:
                self._source = self._source_of(usable[0])
                return self._source
            await self._wait(self._placed)

    async def _find(self) -> LocatedChunk:
        if self._part is None:
            return await self._manifest.placed(self._index)
        return await self._manifest.part(self._index, self._part)

    def _hedge_source(self, late: set[str]) -> ReplicaSource | None:
        """Return a second replica to race against a slow read, on a healthy server that is not in
        `late`. Return None if there is none.
        """
        avoided = self._avoided() | late
        for replica in self._usable():
            if replica.state == wire.REPLICA_STATE_GOOD and replica.server not in avoided:
                return self._source_of(replica)
        return None

    def _source_of(self, replica: wire.Replica) -> ReplicaSource:
        chunk = self._placed.chunk
        start = self._at - self._at % BLOCK_BYTES
        end = min(blocks_in(self._end) * BLOCK_BYTES, chunk.length)
        source = ReplicaSource(self._context, replica, chunk, start, end, self._placed.ticket)
        self._tried.append(source)
        return source

    def _usable(self) -> list[wire.Replica]:
        """Return the replicas worth trying, best first."""
        failed = self._failures()
        avoided = self._avoided()
        distant = self._context.short_circuit.distant()
        usable = [
            replica
            for replica in self._placed.replicas
            if replica.state in _USABLE and replica.server not in failed
        ]
        self._context.runtime.random.shuffle(usable)

        def sort_key(replica: wire.Replica) -> tuple[int, bool, int, bool, bool]:
            steps, is_far = self._context.proximity.distance(replica.server, replica.rack)
            is_avoided, is_distant = replica.server in avoided, replica.server in distant
            return _USABLE[replica.state], is_avoided, steps, is_distant, is_far

        return sorted(usable, key=sort_key)

    def _avoided(self) -> set[str]:
        return self._context.unreadable.servers() | self._context.hedges.late_servers()

    def _failures(self) -> dict[str, GridError]:
        return {
            source.asked: source.failure for source in self._tried if source.failure is not None
        }

    async def _wait(self, placed: LocatedChunk) -> None:
        """Back off after all known replicas have failed, then look up their locations again.

        :raises IntegrityError: if all replicas are corrupt, so that waiting cannot help.
        """
        corrupt = {
            server
            for server, failure in self._failures().items()
            if isinstance(failure, IntegrityError)
        }
        known_corrupt = corrupt | {
            replica.server
            for replica in placed.replicas
            if replica.state == wire.REPLICA_STATE_CORRUPT
        }
        # A good replica may still exist on a server that is unreachable or down, or on a lost disk.
        may_recover = (
            placed.incomplete
            or placed.lost_disks
            or _down(placed)
            or any(
                replica.state in _USABLE and replica.server not in corrupt
                for replica in placed.replicas
            )
        )
        if known_corrupt and not may_recover:
            raise IntegrityError(
                f"no good replica of chunk {self._index} is left (corrupt on "
                f"{', '.join(sorted(known_corrupt))})",
                self._path,
                advice="restore the file from another copy",
            )
        if not await self._retry_budget.pause():
            raise self._timeout_error()
        self._manifest.forget(self._index)
        self._tried = [source for source in self._tried if source.asked in corrupt]

    def _timeout_error(self) -> DeadlineExceeded:
        reasons = {one.asked: "no reply" for one in self._tried}
        reasons |= {server: why.what for server, why in self._failures().items()}
        reasons |= dict.fromkeys(_down(self._placed), "the server is down")
        reasons |= dict.fromkeys(self._placed.lost_disks, "the server has lost a disk")
        why = "; ".join(f"{server}: {reason}" for server, reason in reasons.items())
        what = f"no replica of chunk {self._index} can be read ({why or 'no replica is known'})"
        return DeadlineExceeded(what, self._path, advice=SEE_STATUS)


def _down(placed: LocatedChunk) -> list[str]:
    return [one.server for one in placed.replicas if one.state == wire.REPLICA_STATE_MISSING]


def _part(pieces: list[memoryview], skip: int, limit: int) -> list[memoryview]:
    """Return up to `limit` bytes of the pieces, starting after the first `skip` bytes."""
    part = []
    for piece in pieces:
        wanted = piece[skip : skip + limit]
        skip = max(0, skip - len(piece))
        limit -= len(wanted)
        if wanted:
            part.append(wanted)
    return part
