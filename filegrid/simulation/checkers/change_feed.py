"""Compare the change feed with the changes that were committed."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from twisted.internet.defer import CancelledError, Deferred

from filegrid.client.grid import GridClient
from filegrid.client.watch import Change
from filegrid.errors import Unavailable, UnsupportedVersion
from filegrid.head.state.audit_log import FILE_KINDS
from filegrid.model import Role
from filegrid.simulation.checkers.checker import Checker

if TYPE_CHECKING:
    from filegrid.simulation.participants import Participants
    from filegrid.simulation.world import World

TIMEOUT_SECONDS = 3.0

PAUSE_SECONDS = 0.5

RETRYABLE_ERRORS = (Unavailable, UnsupportedVersion)
"""Errors after which the watcher retries. The feed is unavailable while there are 0.1.0 heads."""


class ChangeFeedChecker(Checker):
    """Invariant: a watcher receives every change exactly once and in order, across failovers."""

    promise = "the change feed delivers every committed change exactly once and in order"

    def __init__(self, world: World, participants: Participants) -> None:
        super().__init__(world, participants)
        runtime, identity = world.grid.client_runtime("watcher", Role.OPERATOR)
        self._client = GridClient(
            runtime, identity, [*world.grid.head_addresses], timeout_seconds=TIMEOUT_SECONDS
        )
        self._watch = self._client.watch("/")
        self._begun: tuple[float, int] | None = None  # start time and change number
        self._received: list[Change] = []
        self._watching = Deferred.fromCoroutine(self._follow())
        self._watching.addErrback(world.failed)

    async def _follow(self) -> None:
        with suppress(CancelledError):
            while True:
                try:
                    await self._watch
                    if self._begun is None:
                        self._begun = self.world.seconds, self._watch.since or 0
                    change = await self._watch.next()
                    assert change is not None
                    self._received.append(change)
                except RETRYABLE_ERRORS:
                    await self.world.sleep(PAUSE_SECONDS)

    async def finish(self) -> None:
        await self.world.wait_until("the watcher has not received all changes", self._has_caught_up)
        self._watching.cancel()
        await self._client.close()
        assert self._begun is not None
        begun, first = self._begun
        leader = self.world.grid.leading()  # followers may lag behind
        assert leader is not None
        kept = leader._namespace.changes_after(first, 10**6)
        noted = [one.number for one in kept if one.kind in FILE_KINDS]
        told = [one.number for one in self._received]
        if told != noted:
            differ = sorted(set(told) ^ set(noted))
            raise self.broken(
                f"the watcher received {len(told)} changes for {len(noted)} committed, or "
                f"received them out of order; they differ in {differ}"
            )
        versions = {one.version for one in self._received}
        for one in self.participants.written:
            if one.began > begun and one.version not in versions:
                raise self.broken(f"{one} was acknowledged but never reached the watcher")

    def _has_caught_up(self) -> bool:
        leader = self.world.grid.leading()
        if leader is None or self._begun is None:
            return False
        left = leader._namespace.changes_after(self._watch.since or 0, 10**6, as_kept=True)
        return not any(one.kind in FILE_KINDS for one in left)  # other kinds are not sent at once

    def close(self) -> None:
        self._watching.cancel()
