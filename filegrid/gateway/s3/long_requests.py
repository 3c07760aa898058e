"""Work that may outlast the patience of whoever waits for it."""

from __future__ import annotations

from collections.abc import AsyncIterator, Coroutine
from typing import Any, Generic, TypeVar

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from filegrid.errors import GridError
from filegrid.gateway.s3.call import S3Call, xml
from filegrid.gateway.s3.errors import S3Error, of_grid
from filegrid.gateway.s3.xml_documents import DECLARATION, Value, document, error_document
from filegrid.http.messages import Answer
from filegrid.runtime import Bytes

T = TypeVar("T")

PATIENCE_SECONDS = 10.0
"""The interval between keep-alive spaces. Clients time out after a minute without a byte."""


async def answer_when_done(
    call: S3Call, root: str, work: Coroutine[Deferred[Any], Any, Value]
) -> Answer:
    """Answer with the document that `work` returns, keeping the connection alive until then.

    After :data:`PATIENCE_SECONDS` the response starts with status 200, and a later error goes into
    its body. S3 clients expect that only of copies and of CompleteMultipartUpload.

    :param root: the name of the document's root element.
    """
    lasting = Lasting(work, call.client.runtime.clock)
    if await lasting.ends_within(PATIENCE_SECONDS):
        return xml(root, lasting.result())
    return Answer(headers=[("Content-Type", "application/xml")], body=_slowly(root, lasting))


async def _slowly(root: str, lasting: Lasting[Value]) -> AsyncIterator[Bytes]:
    try:
        yield DECLARATION
        while not await lasting.ends_within(PATIENCE_SECONDS):
            yield b" "
        result = document(root, lasting.result())
    except (S3Error, GridError) as error:
        result = error_document(error if isinstance(error, S3Error) else of_grid(error))
    finally:
        lasting.cancel()
    yield result.removeprefix(DECLARATION)


class Lasting(Generic[T]):
    """One piece of work, which begins at once."""

    def __init__(self, work: Coroutine[Deferred[Any], Any, T], clock: IReactorTime) -> None:
        self._clock = clock
        self._outcome: list[T | Failure] = []
        self._waiting: Deferred[None] | None = None
        self._work = Deferred.fromCoroutine(work)
        self._work.addBoth(self._end)

    def _end(self, outcome: T | Failure) -> None:
        self._outcome.append(outcome)
        self._wake()

    def _wake(self) -> None:
        waiting, self._waiting = self._waiting, None
        if waiting is not None:
            waiting.callback(None)

    async def ends_within(self, seconds: float) -> bool:
        """Wait for its end, but no longer than this. It is cancelled with who waits."""
        if not self._outcome:
            self._waiting = waiting = Deferred[None]()
            alarm = self._clock.callLater(seconds, self._wake)
            try:
                await waiting
            except CancelledError:
                self._waiting = None
                self.cancel()
                raise
            finally:
                if alarm.active():
                    alarm.cancel()
        return bool(self._outcome)

    def result(self) -> T:
        """What it came to, once it has ended; raises what it raised."""
        outcome = self._outcome[0]
        if isinstance(outcome, Failure):
            outcome.raiseException()
        return outcome

    def cancel(self) -> None:
        """End it, if it has not ended yet."""
        self._work.cancel()
