"""Somebody at work with a grid who remembers what it said: the parts that all of them share."""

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
from filegrid.simulation.violation import ERRORS_PROMISE, SERVED_PROMISE, Broken
from filegrid.simulation.world import World

T = TypeVar("T")
Act: TypeAlias = Callable[[], Awaitable[object]]

TIMEOUTS_SECONDS = (0.7, 3.0, 10.0)
"""Of one client or another: who waits for less often does not learn what came of a change."""

NOT_DONE = (Unavailable, NoSpace)
"""What says of a change that it was not applied, and never will be."""

NEED_NO_ROOM = ("remove", "rename")
"""Changes that a full grid has to take (R22)."""

NEED_HEADS_ALONE = (*NEED_NO_ROOM, "mkdir", "make", "names_in", "list")
MAX_PAUSE_SECONDS = 5.0
"""For these, where the heads are well: whoever waits longer gets an answer."""

PAUSES_SECONDS = (0.0, 0.1, 0.8, 2.0)
"""Between two operations of a client: some five in six simulated seconds, of four together."""


class Written(NamedTuple):
    """A version of a file that was acknowledged.

    :ivar version: its place in the log.
    """

    began: float
    ended: float
    version: int


class Actor:
    """One client at work, one operation after the other.

    :ivar operations: that it began; :ivar unknown: that ended so; :ivar refused: that the grid
        could not serve; :ivar longest_pause_seconds: until one of them ended.
    :ivar unheard_at: when there was no majority of heads last that were well and heard this client.
    :ivar written: the acknowledged writes, with their positions in the log.
    """

    def __init__(self, world: World, name: str) -> None:
        self.name = name
        self.stopping = False
        self.operations = self.unknown = self.refused = 0
        self.longest_pause_seconds = 0.0
        self.unheard_at = 0.0
        self.written: list[Written] = []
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
        """In which nobody else changes anything."""
        return f"/{self.name}"

    def choose(self) -> Act:
        """What to do next."""
        raise NotImplementedError

    async def check(self) -> None:
        """In the end all that was acknowledged is there, whole; what surely failed is not.

        :raises Broken: where it is not so, or where the grid does not answer.
        """
        raise NotImplementedError

    async def work(self) -> None:
        """One operation after the other until :attr:`stopping`.

        :raises Broken: where an answer is not one that a correct grid gives.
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
        """In the middle of an operation: the grid keeps nobody waiting meanwhile."""
        self._rested_seconds += seconds
        await self._runtime.sleep(seconds)

    async def _note_version(self, writing: Coroutine[Deferred[Any], Any, Stat]) -> None:
        """Write a file, and remember where in the log that is."""
        began = self._world.seconds
        stat = await writing
        self.written.append(Written(began, self._world.seconds, stat.version))

    async def _mkdir(self, path: str) -> object:
        return await self.client.mkdir(path, parents=True)

    async def _done(self, what: str, change: Coroutine[Deferred[Any], Any, object]) -> bool | None:
        """Whether it was done; None where nobody knows.

        Any other error is not what the caller deserves: all these have to succeed.
        """
        began = self._world.seconds
        try:
            await change
        except OutcomeUnknown as error:
            self._judge_pause(what, began, error)
            self.unknown += 1
            outcome: bool | None = None
        except NOT_DONE as error:
            self._refused(what, began, error)
            outcome = False
        except GridError as error:
            raise self._unfair(what, error) from error
        else:
            outcome = True
        word = {True: "done", False: "not done", None: "unknown"}[outcome]
        self._world.trace.note(f"{self.name} {what}: {word}")
        return outcome

    async def _ask(self, what: str, question: Coroutine[Deferred[Any], Any, T]) -> T | None:
        """None where there was no answer."""
        began = self._world.seconds
        try:
            return await question
        except NoSuchPath:
            raise
        except (Unavailable, ContentCollected) as error:
            self._refused(what, began, error)
            return None
        except GridError as error:
            raise self._unfair(what, error) from error

    def _refused(self, what: str, began: float, error: GridError) -> None:
        """The grid could not serve; raises :class:`Broken` where it should have been able to."""
        if isinstance(error, NoSpace) and what.startswith(NEED_NO_ROOM):
            raise self._unfair(what, error) from error
        if isinstance(error, Unavailable):
            self._judge_pause(what, began, error)
        self.refused += 1

    def _judge_pause(self, what: str, began: float, error: GridError) -> None:
        """There was no answer; raises :class:`Broken` where the heads were well all the time."""
        waited = self._world.seconds - began
        may_expect = what.startswith(NEED_HEADS_ALONE) and waited > MAX_PAUSE_SECONDS
        if may_expect and self.unheard_at < began:
            detail = f"{self.name} {what}: after {waited:.1f} s: {error}"
            raise Broken(SERVED_PROMISE, detail) from error

    def _unfair(self, what: str, error: GridError) -> Broken:
        return Broken(ERRORS_PROMISE, f"{self.name} {what}: {type(error).__name__}: {error}")

    def _new_content(self, length: int) -> bytes:
        """Bytes that nobody wrote before, a few more than `length`."""
        self._count += 1
        return f"{self.name}:{self._count}:".encode() + self._random.randbytes(length)
