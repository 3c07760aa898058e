"""Keep a connection alive during S3 operations that may outlast the client's timeout."""

from __future__ import annotations

from collections.abc import AsyncIterator, Coroutine
from typing import Any, Generic, TypeVar

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorTime
from twisted.python.failure import Failure

from filegrid.errors import GridError
from filegrid.gateway.s3.call import S3Call, xml
from filegrid.gateway.s3.errors import S3Error, from_grid_error
from filegrid.gateway.s3.xml_documents import DECLARATION, Value, document, error_document
from filegrid.http.messages import Answer
from filegrid.runtime import Bytes

T = TypeVar("T")

KEEPALIVE_SECONDS = 10.0
"""The interval at which a space is sent to keep a long S3 request alive. Clients time out after a
minute without a byte.
"""


async def answer_when_done(
    call: S3Call, root: str, work: Coroutine[Deferred[Any], Any, Value]
) -> Answer:
    """Answer with the document that `work` returns, keeping the connection alive until then.

    After :data:`KEEPALIVE_SECONDS` the response starts with status 200, and a later error goes into
    its body. S3 clients expect that only of copies and of CompleteMultipartUpload.

    :param root: the name of the document's root element.
    """
    operation = LongOperation(work, call.client.runtime.clock)
    if await operation.ends_within(KEEPALIVE_SECONDS):
        return xml(root, operation.result())
    return Answer(
        headers=[("Content-Type", "application/xml")], body=_with_keepalives(root, operation)
    )


async def _with_keepalives(root: str, operation: LongOperation[Value]) -> AsyncIterator[Bytes]:
    try:
        yield DECLARATION
        while not await operation.ends_within(KEEPALIVE_SECONDS):
            yield b" "
        result = document(root, operation.result())
    except (S3Error, GridError) as error:
        result = error_document(error if isinstance(error, S3Error) else from_grid_error(error))
    finally:
        operation.cancel()
    yield result.removeprefix(DECLARATION)


class LongOperation(Generic[T]):
    """A coroutine that starts immediately and can be awaited repeatedly with a timeout."""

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
        """Wait up to `seconds`, and return whether the operation has finished.

        Cancelling the wait also cancels the operation.
        """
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
        """Return the result of the finished operation, or raise its exception."""
        outcome = self._outcome[0]
        if isinstance(outcome, Failure):
            outcome.raiseException()
        return outcome

    def cancel(self) -> None:
        """Cancel the operation if it is still running."""
        self._work.cancel()
