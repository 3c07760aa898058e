"""The base class of simulated clients, which track what the grid has acknowledged."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, NamedTuple, TypeAlias, TypeVar

from twisted.internet.defer import Deferred

from filegrid.client.grid import GridClient
from filegrid.client.stat import Stat
from filegrid.errors import (
    ContentCollected,
    GridError,
    NoSpace,
    NoSuchPath,
    OutcomeUnknown,
    Unavailable,
)
from filegrid.simulation.violation import (
    AVAILABILITY_INVARIANT,
    ERRORS_INVARIANT,
    InvariantViolation,
)
from filegrid.simulation.world import World

T = TypeVar("T")
Act: TypeAlias = Callable[[], Awaitable[object]]

TIMEOUTS_SECONDS = (0.7, 3.0, 10.0)
"""The client timeouts to choose from. A short timeout often leaves the outcome of a change
unknown.
"""

NOT_APPLIED_ERRORS = (Unavailable, NoSpace)
"""Errors that guarantee that a change was not applied and never will be."""

ALLOWED_WHEN_FULL = ("remove", "rename")
"""Operations that a full grid must still accept (R22)."""

METADATA_OPERATIONS = (*ALLOWED_WHEN_FULL, "mkdir", "make", "names_in", "list")
MAX_PAUSE_SECONDS = 5.0
"""The longest wait for a metadata operation while a majority of heads is healthy."""

PAUSES_SECONDS = (0.0, 0.1, 0.8, 2.0)
"""Pauses between a client's operations. Four clients together run about five a simulated second."""


class AcknowledgedWrite(NamedTuple):
    """The start time, end time and resulting file version of a write that the grid acknowledged.

    :ivar version: the position of the write in the heads' replicated log.
    """

    began: float
    ended: float
    version: int


class Actor:
    """A simulated client that runs one operation at a time.

    :ivar operations: the number of operations run.
    :ivar unknown: the number of operations with an unknown outcome.
    :ivar refused: the number of operations that the grid could not serve.
    :ivar longest_pause_seconds: the latency of the slowest operation.
    :ivar unheard_at: the last time at which this client could not reach a healthy majority of
        heads.
    :ivar written: the acknowledged writes, with their positions in the log.
    """

    def __init__(self, world: World, name: str) -> None:
        self.name = name
        self.stopping = False
        self.operations = self.unknown = self.refused = 0
        self.longest_pause_seconds = 0.0
        self.unheard_at = 0.0
        self.written: list[AcknowledgedWrite] = []
        self._rested_seconds = 0.0
        self._world = world
        self._random = rng = world.rng(name)
        self._count = 0
        runtime, identity = world.grid.client_runtime(name)
        self._runtime = runtime
        self.client = GridClient(
            runtime,
            identity,
            [*world.grid.head_addresses],
            timeout_seconds=rng.choice(TIMEOUTS_SECONDS),
        )

    @property
    def folder(self) -> str:
        """The folder that only this client changes."""
        return f"/{self.name}"

    def choose(self) -> Act:
        """Return the next operation to run."""
        raise NotImplementedError

    async def check(self) -> None:
        """Verify at the end that acknowledged changes are intact and rejected ones are absent.

        :raises InvariantViolation: if they are not, or if the grid does not answer.
        """
        raise NotImplementedError

    async def work(self) -> None:
        """Run operations one after another until :attr:`stopping` is set.

        :raises InvariantViolation: if the grid gives an incorrect answer.
        """
        while not self.stopping and not await self._done("mkdir", self._mkdir(self.folder)):
            await self._runtime.sleep(0.2)
        while not self.stopping:
            began, rested = self._world.seconds, self._rested_seconds
            await self.choose()()
            self.operations += 1
            took = self._world.seconds - began - (self._rested_seconds - rested)
            self.longest_pause_seconds = max(self.longest_pause_seconds, took)
            await self._runtime.sleep(self._random.choice(PAUSES_SECONDS))

    async def _rest(self, seconds: float) -> None:
        """Sleep within an operation, without counting the time as latency."""
        self._rested_seconds += seconds
        await self._runtime.sleep(seconds)

    async def _note_version(self, writing: Coroutine[Deferred[Any], Any, Stat]) -> None:
        """Await a write, and record its timing and file version for the check that writes are
        ordered consistently.
        """
        began = self._world.seconds
        stat = await writing
        self.written.append(AcknowledgedWrite(began, self._world.seconds, stat.version))

    async def _mkdir(self, path: str) -> object:
        return await self.client.mkdir(path, parents=True)

    async def _done(self, what: str, change: Coroutine[Deferred[Any], Any, object]) -> bool | None:
        """Await a change and return whether it was applied, or None if the outcome is unknown.

        Any error other than unavailability or lack of space is a violation.
        """
        began = self._world.seconds
        try:
            await change
        except OutcomeUnknown as error:
            self._check_availability(what, began, error)
            self.unknown += 1
            outcome: bool | None = None
        except NOT_APPLIED_ERRORS as error:
            self._refused(what, began, error)
            outcome = False
        except GridError as error:
            raise self._unexpected_error(what, error) from error
        else:
            outcome = True
        word = {True: "done", False: "not done", None: "unknown"}[outcome]
        self._world.trace.note(f"{self.name} {what}: {word}")
        return outcome

    async def _ask(self, what: str, question: Coroutine[Deferred[Any], Any, T]) -> T | None:
        """Await a query and return its result, or None if the grid could not answer."""
        began = self._world.seconds
        try:
            return await question
        except NoSuchPath:
            raise
        except (Unavailable, ContentCollected) as error:
            self._refused(what, began, error)
            return None
        except GridError as error:
            raise self._unexpected_error(what, error) from error

    def _refused(self, what: str, began: float, error: GridError) -> None:
        """Count a refused request, and raise a violation if the grid should have served it."""
        if isinstance(error, NoSpace) and what.startswith(ALLOWED_WHEN_FULL):
            raise self._unexpected_error(what, error) from error
        if isinstance(error, Unavailable):
            self._check_availability(what, began, error)
        self.refused += 1

    def _check_availability(self, what: str, began: float, error: GridError) -> None:
        """Raise a violation if a request timed out although a majority of heads was healthy."""
        waited = self._world.seconds - began
        may_expect = what.startswith(METADATA_OPERATIONS) and waited > MAX_PAUSE_SECONDS
        if may_expect and self.unheard_at < began:
            detail = f"{self.name} {what}: after {waited:.1f} s: {error}"
            raise InvariantViolation(AVAILABILITY_INVARIANT, detail) from error

    def _unexpected_error(self, what: str, error: GridError) -> InvariantViolation:
        return InvariantViolation(
            ERRORS_INVARIANT, f"{self.name} {what}: {type(error).__name__}: {error}"
        )

    def _new_content(self, length: int) -> bytes:
        """Return unique file contents that are slightly longer than `length`."""
        self._count += 1
        return f"{self.name}:{self._count}:".encode() + self._random.randbytes(length)
