"""Check that chunk servers require a ticket, the leader's token that authorizes access to a
chunk.
"""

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
"""The maximum number of files to request, enough to cover every server."""

ANSWER_SECONDS = 5.0


class TicketEnforcementChecker(Checker):
    """Invariant: once access control is on, a chunk server rejects a read that carries no ticket
    (the leader's access token for the chunk) or another client's ticket.
    """

    promise = "with grants, chunk servers serve a client only with a ticket of its own"

    async def finish(self) -> None:
        grid, operator = self.world.grid, self.participants.operators.client
        if not self.world.scenario.has_guest:
            return
        # Servers enforce tickets only after the first grant, and faults may have delayed that.
        await self.world.wait_until(
            "not all chunk servers require tickets", self._all_require_tickets
        )
        thief = GridClient(*grid.client_runtime("thief"), [*grid.head_addresses])
        known = [one async for one in operator.walk("/") if one.chunk_count]
        for file in known[:MAX_FILES]:
            manifest = (await operator.open_read(file.path)).manifest
            async for placed in manifest.all_stored():
                for ticket in (b"", placed.ticket):
                    await self._ask(thief, placed, ticket)
        await thief.close()

    def _all_require_tickets(self) -> bool:
        servers = [machine.node for machine in self.world.grid.chunk_servers]
        return all(
            isinstance(one, ChunkServer) and one._tickets.requires_tickets for one in servers
        )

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
            what = "another client's ticket" if ticket else "no ticket"
            raise self.broken(
                f"{replica.server} served chunk {placed.chunk.id.hex()} for a request with {what}"
            )
