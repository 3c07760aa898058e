"""What is one request of a client, whatever it asks of heads and chunk servers: each of its verbs,
or all that somebody does."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import wraps
from inspect import iscoroutinefunction
from typing import Any, TypeVar

from filegrid.client.core.runner import Runner, Work
from filegrid.trace import Trace, current, enter

C = TypeVar("C", bound=type[Any])
T = TypeVar("T")

Verb = Callable[..., Coroutine[Any, Any, Any]]


def traced(client: C) -> C:
    """Let a class of clients give each of its verbs an id, also those that it inherits."""
    for name in dir(client):
        verb = getattr(client, name)
        if not name.startswith("_") and iscoroutinefunction(verb) and not hasattr(verb, "__self__"):
            setattr(client, name, _traced(verb))
    return client


def _traced(verb: Verb) -> Verb:
    @wraps(verb)
    async def request(client: Any, *args: Any, **choices: Any) -> Any:
        if current() is not None:  # it is a part of what somebody asked for
            return await verb(client, *args, **choices)
        trace = client.context.runtime.tracer.begin()
        enter(trace)  # which holds until it is over
        try:
            return await verb(client, *args, **choices)
        finally:
            trace.over = True

    return request


class TracedRunner:
    """:class:`.Runner` of which all is one request."""

    def __init__(self, runner: Runner, trace: Trace) -> None:
        self._runner = runner
        self._trace = trace

    def run(self, work: Work[T]) -> T:
        async def whole() -> T:
            enter(self._trace)
            return await work()

        return self._runner.run(whole)

    def post(self, work: Work[None]) -> None:
        self._runner.post(work)
