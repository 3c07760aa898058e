"""What somebody without any right gets to know, or can change."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

from twisted.internet.defer import Deferred

from filegrid.client.grid import GridClient
from filegrid.errors import ContentCollected, NotPermitted
from filegrid.protocol.wire.head_pb2 import Manifest, ManifestPage
from filegrid.simulation.checkers.checker import Checker
from filegrid.simulation.violation import RIGHTS_PROMISE

MAX_FILES = 20
"""That are asked for; each takes a moment."""


class Guarded(Checker):
    """In the end a stranger asks for everything, in a grid where only others have rights.

    That somebody with few rights has no more than those sees the guest himself.
    """

    promise = RIGHTS_PROMISE

    async def finish(self) -> None:
        grid = self.world.grid
        if not self.world.scenario.has_guest:
            return
        stranger = GridClient(*grid.client_runtime("stranger"), [*grid.head_addresses])
        session = stranger.access.session
        known = [
            one async for one in self.participants.operators.client.walk("/") if not one.is_folder
        ]
        for file in known[:MAX_FILES]:
            guess = Manifest(content_id=file.content_id, knows_parts=True)
            await self._refused(f"the chunks of {file.path}", session.call(guess, ManifestPage))
            await self._refused(f"read {file.path}", stranger.read_bytes(file.path))
            await self._refused(f"remove {file.path}", stranger.remove(file.path))
        await self._refused("events", stranger.events())
        await self._refused("a grant", stranger.grant("stranger", "read", "/"))
        await self._refused("the trash", _all_trash(stranger))
        await self._refused("the history", _history(stranger))
        await stranger.close()

    async def _refused(self, what: str, asking: Coroutine[Deferred[Any], Any, object]) -> None:
        """Or there is nothing to be seen."""
        try:
            answer = await asking
        except (NotPermitted, ContentCollected):
            return
        if answer != []:
            raise self.broken(f"a stranger got {what}")


async def _all_trash(client: GridClient) -> list[object]:
    return [one async for one in client.list_trash()]


async def _history(client: GridClient) -> list[object]:
    return [one async for one in client.history()]
