"""The blocking API over a simulated grid. A blocking call advances simulated time."""

from __future__ import annotations

from contextlib import suppress
from typing import TypeVar

from twisted.internet.defer import Deferred

from filegrid.client.blocking import Grid
from filegrid.client.core.runner import Work
from filegrid.simulation.grid import SimulatedGrid
from tests.grid.case import GridCase

T = TypeVar("T")


class SimulatedRunner:
    """A :class:`filegrid.client.core.runner.Runner` that runs work on a simulated grid."""

    def __init__(self, grid: SimulatedGrid) -> None:
        self._grid = grid

    def run(self, work: Work[T]) -> T:
        return self._grid.run(work())

    def post(self, work: Work[None]) -> None:
        with suppress(Exception):
            Deferred.fromCoroutine(work())


class BlockingCase(GridCase):
    """Base class for tests of the blocking API.

    :ivar blocking: the blocking client of the simulated grid.
    """

    def setUp(self) -> None:
        super().setUp()
        self.runner = SimulatedRunner(self.grid)
        self.blocking = Grid(self.client, self.runner)
