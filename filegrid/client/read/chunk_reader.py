"""A range of one chunk, from whichever replica gives it whole."""

from __future__ import annotations

from filegrid.client.read.manifest import Manifest, Placed
from filegrid.client.read.source import Source
from filegrid.client.rpc.session import SEE_STATUS
from filegrid.client.servers.context import MAX_TICKETS, Context
from filegrid.errors import DeadlineExceeded, GridError, IntegrityError, TicketRefused
from filegrid.model import BLOCK_BYTES, ChunkId, blocks_in
from filegrid.protocol.wire import head_pb2 as wire

_USABLE = {wire.REPLICA_STATE_GOOD: 0, wire.REPLICA_STATE_SUSPECT: 1}
"""Replicas worth trying, and which first."""


class ChunkReader:
    """Verified bytes in order; whenever a replica fails, the next one goes on where it stopped.

    :param path: of the file, for errors.
    :param index: which of its chunks.
    :param part: the part of that chunk which is read, where it is made of parts.
    """

    def __init__(
        self,
        context: Context,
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
        self._patience = context.session.patience()
        self._tried: list[Source] = []
        self._placed: Placed
        self._source: Source | None = None
        self._refusals = 0  # of tickets, since something came

    async def batch(self) -> list[memoryview]:
        """The next bytes, in one or more pieces; none at the end.

        :raises IntegrityError: where every replica is corrupt.
        :raises Unavailable: where none could be read while the patience lasted.
        :raises ContentCollected: where this version of the file has been removed for good.
        :raises MadeWhole: where the chunk is not made of parts any more.
        :raises TicketRefused: where the head's tickets do not open it.
        """
        self._patience.renew()  # nobody waited since the last one
        while self._at < self._end:
            source = self._source or await self._begin()
            try:
                self._source, blocks = await self._context.hedges.next(
                    source, self._another, self._patience
                )
            except TicketRefused as refusal:
                self._source = None
                self._renew_ticket(refusal)
                continue
            except GridError:
                self._source = None
                if not self._patience.left_seconds:
                    raise self._gave_up() from None
                continue
            self._refusals = 0
            pieces = _part(blocks, self._at % BLOCK_BYTES, self._end - self._at)
            self._at += sum(len(piece) for piece in pieces)
            return pieces
        return []

    def close(self) -> None:
        """Nothing more is wanted."""
        if self._source is not None:
            self._source.drop()

    def _renew_ticket(self, refusal: TicketRefused) -> None:
        """It has ended: the head may give another one.

        :raises TicketRefused: where it has, and none is any better.
        """
        self._refusals += 1
        if self._refusals >= MAX_TICKETS:
            raise refusal.about(self._path)
        self._manifest.renew(self._placed)
        self._tried = [one for one in self._tried if not isinstance(one.failure, TicketRefused)]

    async def _begin(self) -> Source:
        while True:
            self._placed = await self._find()
            usable = self._usable()
            if usable:
                self._source = self._source_of(usable[0])
                return self._source
            await self._wait(self._placed)

    async def _find(self) -> Placed:
        if self._part is None:
            return await self._manifest.placed(self._index)
        return await self._manifest.part(self._index, self._part)

    def _another(self, late: set[str]) -> Source | None:
        """One beside those that are late, where there is one with nothing against it."""
        avoided = self._avoided() | late
        for replica in self._usable():
            if replica.state == wire.REPLICA_STATE_GOOD and replica.server not in avoided:
                return self._source_of(replica)
        return None

    def _source_of(self, replica: wire.Replica) -> Source:
        chunk = self._placed.chunk
        start = self._at - self._at % BLOCK_BYTES
        end = min(blocks_in(self._end) * BLOCK_BYTES, chunk.length)
        source = Source(self._context, replica, chunk, start, end, self._placed.ticket)
        self._tried.append(source)
        return source

    def _usable(self) -> list[wire.Replica]:
        """The replicas worth trying, the best first."""
        failed = self._failures()
        avoided = self._avoided()
        distant = self._context.short_circuit.distant()
        usable = [
            replica
            for replica in self._placed.replicas
            if replica.state in _USABLE and replica.server not in failed
        ]
        self._context.runtime.random.shuffle(usable)

        def merit(replica: wire.Replica) -> tuple[int, bool, int, bool, bool]:
            steps, is_far = self._context.nearness.distance(replica.server, replica.rack)
            is_avoided, is_distant = replica.server in avoided, replica.server in distant
            return _USABLE[replica.state], is_avoided, steps, is_distant, is_far

        return sorted(usable, key=merit)

    def _avoided(self) -> set[str]:
        return self._context.unreadable.servers() | self._context.hedges.owing()

    def _failures(self) -> dict[str, GridError]:
        return {
            source.asked: source.failure for source in self._tried if source.failure is not None
        }

    async def _wait(self, placed: Placed) -> None:
        """Every replica that is known failed: let the head say again where they are.

        :raises IntegrityError: where there is nothing to wait for.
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
        # Of those that cannot be reached, or are on servers that are down, nobody knows anything;
        # nor of what is on lost disks.
        hope = (
            placed.incomplete
            or placed.lost_disks
            or _down(placed)
            or any(
                replica.state in _USABLE and replica.server not in corrupt
                for replica in placed.replicas
            )
        )
        if known_corrupt and not hope:
            raise IntegrityError(
                f"no good replica of chunk {self._index} is left"
                f" (corrupt on {', '.join(sorted(known_corrupt))})",
                self._path,
                advice="restore the file from elsewhere",
            )
        if not await self._patience.pause():
            raise self._gave_up()
        self._manifest.forget(self._index)
        self._tried = [source for source in self._tried if source.asked in corrupt]

    def _gave_up(self) -> DeadlineExceeded:
        reasons = {one.asked: "it does not answer" for one in self._tried}
        reasons |= {server: why.what for server, why in self._failures().items()}
        reasons |= dict.fromkeys(_down(self._placed), "it is down")
        reasons |= dict.fromkeys(self._placed.lost_disks, "it has lost a disk")
        why = "; ".join(f"{server}: {reason}" for server, reason in reasons.items())
        what = f"no replica of chunk {self._index} can be read ({why or 'none is known'})"
        return DeadlineExceeded(what, self._path, advice=SEE_STATUS)


def _down(placed: Placed) -> list[str]:
    return [one.server for one in placed.replicas if one.state == wire.REPLICA_STATE_MISSING]


def _part(pieces: list[memoryview], skip: int, most: int) -> list[memoryview]:
    """What the pieces hold behind the first `skip` bytes, up to `most` bytes of it."""
    part = []
    for piece in pieces:
        wanted = piece[skip : skip + most]
        skip = max(0, skip - len(piece))
        most -= len(wanted)
        if wanted:
            part.append(wanted)
    return part
