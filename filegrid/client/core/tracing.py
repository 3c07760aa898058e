"""Give each client operation a trace id that covers its calls to heads and chunk servers."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import wraps
from inspect import iscoroutinefunction
from typing import Any, TypeVar

from filegrid.client.core.runner import Runner, Work
from filegrid.trace import Trace, current, enter

C = TypeVar("C", bound=type[Any])
T = TypeVar("T")

Operation = Callable[..., Coroutine[Any, Any, Any]]


def traced(client: C) -> C:
    """Decorate a client class so that each public coroutine method, even if inherited, is
    traced.
    """
    for name in dir(client):
        operation = getattr(client, name)
        if (
            not name.startswith("_")
            and iscoroutinefunction(operation)
            and not hasattr(operation, "__self__")
        ):
            setattr(client, name, _traced(operation))
    return client


def _traced(operation: Operation) -> Operation:
    @wraps(operation)
    async def request(client: Any, *args: Any, **choices: Any) -> Any:
        if current() is not None:  # nested in an operation that is already traced
            return await operation(client, *args, **choices)
        trace = client.context.runtime.tracer.begin()
        enter(trace)  # applies until the trace is marked as over
        try:
            return await operation(client, *args, **choices)
        finally:
            trace.over = True

    return request


class TracedRunner:
    """A :class:`.Runner` that runs all work under one trace."""

    def __init__(self, runner: Runner, trace: Trace) -> None:
        self._runner = runner
        self._trace = trace

    def run(self, work: Work[T]) -> T:
        async def traced_work() -> T:
            enter(self._trace)
            return await work()

        return self._runner.run(traced_work)

    def post(self, work: Work[None]) -> None:
        self._runner.post(work)
