"""Check that a client without permissions can neither read nor change anything."""

from __future__ import annotations

from collections.abc import Coroutine
from typing import Any

from twisted.internet.defer import Deferred

from filegrid.client.grid import GridClient
from filegrid.errors import ContentCollected, NotPermitted
from filegrid.protocol.wire.head_pb2 import Manifest, ManifestPage
from filegrid.simulation.checkers.checker import Checker
from filegrid.simulation.violation import PERMISSIONS_INVARIANT

MAX_FILES = 20
"""The maximum number of files to request; each one takes some time."""


class AccessControlChecker(Checker):
    """Invariant: once any permission has been granted, which turns access control on, a client
    without permissions is denied every request.

    :class:`RestrictedClient` separately checks that limited permissions are not exceeded.
    """

    promise = PERMISSIONS_INVARIANT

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
            await self._refused(f"permission to read {file.path}", stranger.read_bytes(file.path))
            await self._refused(f"permission to remove {file.path}", stranger.remove(file.path))
        await self._refused("events", stranger.events())
        await self._refused("a grant", stranger.grant("stranger", "read", "/"))
        await self._refused("the trash", _all_trash(stranger))
        await self._refused("the history", _history(stranger))
        await stranger.close()

    async def _refused(self, what: str, asking: Coroutine[Deferred[Any], Any, object]) -> None:
        """Raise a violation unless the request is denied or returns an empty list."""
        try:
            answer = await asking
        except (NotPermitted, ContentCollected):
            return
        if answer != []:
            raise self.broken(f"a client without permissions obtained {what}")


async def _all_trash(client: GridClient) -> list[object]:
    return [one async for one in client.list_trash()]


async def _history(client: GridClient) -> list[object]:
    return [one async for one in client.history()]
