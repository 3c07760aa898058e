"""Whom chunk servers serve that are asked directly."""

from __future__ import annotations

from google.protobuf.message import Message

from filegrid.chunk.service import ChunkServer
from filegrid.client.grid import GridClient
from filegrid.client.read.manifest import LocatedChunk
from filegrid.errors import TicketRefused
from filegrid.model import Address
from filegrid.protocol.wire.chunk_pb2 import ReadChunk
from filegrid.protocol.wire.head_pb2 import REPLICA_STATE_GOOD
from filegrid.simulation.checkers.checker import Checker

MAX_FILES = 5
"""That are asked for: some lie on every server."""

ANSWER_SECONDS = 5.0


class Ticketed(Checker):
    """In the end somebody without any right asks the chunk servers themselves for what others have:
    without a ticket, and with one that an operator was given."""

    promise = "with grants, chunk servers serve a client only with a ticket of its own"

    async def finish(self) -> None:
        grid, operator = self.world.grid, self.participants.operators.client
        if not self.world.scenario.has_guest:
            return
        # They are told after the first grant, and that may have come amid the storm.
        await self.world.becomes("not all chunk servers want tickets", self._all_closed)
        thief = GridClient(*grid.client_runtime("thief"), [*grid.head_addresses])
        known = [one async for one in operator.walk("/") if one.chunk_count]
        for file in known[:MAX_FILES]:
            manifest = (await operator.open_read(file.path)).manifest
            async for placed in manifest.all_stored():
                for ticket in (b"", placed.ticket):
                    await self._ask(thief, placed, ticket)
        await thief.close()

    def _all_closed(self) -> bool:
        servers = [machine.node for machine in self.world.grid.chunk_servers]
        return all(isinstance(one, ChunkServer) and one._tickets.is_closed for one in servers)

    async def _ask(self, thief: GridClient, placed: LocatedChunk, ticket: bytes) -> None:
        request = ReadChunk(chunk_id=placed.chunk.id, length=placed.chunk.length, ticket=ticket)
        for replica in placed.replicas:
            if replica.state != REPLICA_STATE_GOOD:
                continue
            address = Address.parse(replica.address)
            try:
                await thief.access.pool.ask(
                    address, request, Message, timeout_seconds=ANSWER_SECONDS
                )
            except TicketRefused:
                continue
            what = "the ticket of somebody else" if ticket else "no ticket"
            raise self.broken(f"{replica.server} gave {placed.chunk.id.hex()} for {what}")
