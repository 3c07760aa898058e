"""Limit the number of coroutines in flight."""

from __future__ import annotations

from collections.abc import Coroutine
from types import TracebackType
from typing import Any

from twisted.internet.defer import Deferred, DeferredSemaphore
from twisted.python.failure import Failure


class Window:
    """A task group that runs at most `limit` coroutines at a time; the first error cancels all.

    As an asynchronous context manager it waits for all tasks, and cancels them if the body fails,
    so no task outlives the block.
    """

    def __init__(self, limit: int) -> None:
        self._slots = DeferredSemaphore(limit)
        self._running: dict[Deferred[None], None] = {}  # ordered, to be deterministic
        self._error: BaseException | None = None
        self._waiting: list[Deferred[None]] = []

    async def add(self, work: Coroutine[Deferred[Any], Any, None]) -> None:
        """Start `work` as soon as a slot is free.

        :raises Exception: the first error of an earlier task.
        """
        try:
            await self._slots.acquire()
            if self._error is not None:
                self._slots.release()
                raise self._error
        except BaseException:
            work.close()
            raise
        task = Deferred.fromCoroutine(work)
        self._running[task] = None
        task.addBoth(self._ended, task)

    async def join(self) -> None:
        """Wait for all tasks.

        :raises Exception: the first error of any task.
        """
        while self._running:
            await self._next_completion()
        if self._error is not None:
            raise self._error

    async def settle(self) -> bool:
        """Wait for one more task to end, and return whether any are still running.

        :raises Exception: the first error of any task.
        """
        if self._running:
            await self._next_completion()
        if self._error is not None:
            raise self._error
        return bool(self._running)

    async def cancel(self) -> None:
        """Cancel the running tasks and wait for them to end."""
        self._cancel_running()
        while self._running:
            await self._next_completion()

    async def __aenter__(self) -> Window:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if error is None:
            try:
                await self.join()
            except Exception:
                await self.cancel()
                raise
        elif isinstance(error, Exception):  # not GeneratorExit, which forbids awaiting
            await self.cancel()

    def _ended(self, result: Failure | None, task: Deferred[None]) -> None:
        self._running.pop(task, None)
        if isinstance(result, Failure) and self._error is None:
            self._error = result.value
            self._cancel_running()
        waiting, self._waiting = self._waiting, []
        for waiter in waiting:
            waiter.callback(None)
        self._slots.release()

    def _cancel_running(self) -> None:
        for task in list(self._running):
            task.cancel()

    async def _next_completion(self) -> None:
        waiter: Deferred[None] = Deferred(self._waiting.remove)
        self._waiting.append(waiter)
        await waiter
