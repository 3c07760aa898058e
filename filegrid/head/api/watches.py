"""Serve the audit log, either in pages or by long polling.

An idle watcher costs no CPU time, because watchers are indexed by path and woken only by changes
that affect them. Changes are read from the metadata database, so nothing is buffered for slow
readers.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from twisted.internet.defer import Deferred, TimeoutError

from filegrid.errors import Busy
from filegrid.head.api.caller import asker_of
from filegrid.head.state.audit_log import FILE_KINDS, affected_subtrees, concerns, is_within
from filegrid.head.state.namespace import Namespace
from filegrid.head.worker import Worker
from filegrid.model import CLIENTS, MAX_FOUND_PATH_BYTES, join_path, split_path
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire.history_pb2 import Change, GetHistory, History
from filegrid.protocol.wire.journal_pb2 import Entry, Outcome
from filegrid.runtime import Runtime
from filegrid.trace import part

MAX_SCANNED = 500
"""The maximum number of changes scanned at once, which takes a few milliseconds."""

MAX_ANSWER_BYTES = 1024 * 1024
"""The size at which a page of changes ends early. One more change must still fit in the frame."""

MAX_WATCHERS = 10_000
"""The maximum number of concurrent watchers, each using about 8 KiB. Further clients are asked to
poll every few seconds.
"""

MAX_WAIT_SECONDS = 60.0

RETRY_SECONDS = 5.0

COALESCE_SECONDS = 0.05
"""How long to wait for more changes after the first. The watcher of a busy folder then gets about
20 batched responses a second instead of one per change.
"""


@dataclass(eq=False, slots=True)
class _Watcher:
    """A client that is waiting for the next change under a path.

    :ivar woken: fires when a change affects the path, with the audit log sequence number just
        before that change, from which the client resumes reading.
    """

    path: str
    woken: Deferred[int]


class WatchHandlers(Worker):
    """Handles requests that read or watch the audit log of namespace changes, during one leadership
    term.

    :param check: raises an error if the grid does not keep an audit log yet.
    """

    def __init__(
        self, runtime: Runtime, namespace: Namespace, *, check: Callable[[], None]
    ) -> None:
        self._runtime = runtime
        self._namespace = namespace
        self._check = check
        self._watchers: dict[str, dict[_Watcher, None]] = {}  # by path, in deterministic order
        self._count = 0
        self._seen = 0  # the last change that was matched against the watchers
        self._ended = False

    @answers(CLIENTS, GetHistory)
    async def _get_history(self, caller: Caller, request: GetHistory) -> History:
        self._check()
        path = ""
        if request.path:
            path = join_path(split_path(request.path, MAX_FOUND_PATH_BYTES))
        if not request.HasField("after"):
            return History(after=self._namespace.last_change())
        clock = self._runtime.clock
        until = clock.seconds() + min(request.wait_ms / 1000, MAX_WAIT_SECONDS)
        answer = self._read_page(caller, request, path, request.after)
        while not (answer.changes or answer.more or self._ended):
            left_seconds = until - clock.seconds()
            if left_seconds <= 0:
                break
            after = await self._wait(path, answer.after, left_seconds)
            answer = self._read_page(caller, request, path, after)
        return answer

    def _read_page(self, caller: Caller, request: GetHistory, path: str, after: int) -> History:
        """Return one page of the audit log entries after sequence number `after` that match the
        request and that the caller may see, without waiting for new ones.
        """
        seen = self._namespace.seen_by(asker_of(caller))  # permissions may change between calls
        found, last = seen.changes_after(after, path, MAX_SCANNED, as_kept=request.as_kept)
        answer = History(after=last, more=last - after >= MAX_SCANNED)
        size = 0
        for change in found:
            is_wanted = request.with_grid or change.kind in FILE_KINDS
            if not is_wanted or request.who not in ("", change.who) or not concerns(change, path):
                continue
            answer.changes.append(change)
            size += change.ByteSize()
            if size > MAX_ANSWER_BYTES:
                answer.after, answer.more = change.number, True
                break
        return answer

    # Long polling.

    async def _wait(self, path: str, after: int, seconds: float) -> int:
        """Wait up to `seconds` for a change under `path`. Return the audit log sequence number
        after which to resume reading.
        """
        if self._count >= MAX_WATCHERS:
            raise Busy(
                f"too many clients are watching for changes (the limit is {MAX_WATCHERS})",
                retry_after_seconds=RETRY_SECONDS,
            )
        if not self._count:
            self._seen = min(after, self._namespace.last_change())  # `after` may be in the future
        one = _Watcher(path, Deferred())
        self._watchers.setdefault(path, {})[one] = None
        self._count += 1
        try:
            with part("no news", is_others=True):
                before = await one.woken.addTimeout(seconds, self._runtime.clock)
        except TimeoutError:
            return max(after, self._seen)
        finally:
            self._count -= 1
            del self._watchers[path][one]
            if not self._watchers[path]:
                del self._watchers[path]
        if not self._ended:
            await self._runtime.sleep(min(seconds, COALESCE_SECONDS))
        return max(after, before)

    def applied(self, entries: Sequence[Entry], outcomes: Sequence[Outcome]) -> None:
        """Wake the clients that are watching a path which the new audit log entries affect."""
        while self._count:
            found = self._namespace.changes_after(self._seen, MAX_SCANNED, as_kept=True)
            for change in found:
                self._seen = change.number
                for path in [*self._affected_paths(change)]:
                    self._wake(path, change.number - 1)
            if len(found) < MAX_SCANNED:
                return

    def _affected_paths(self, change: Change) -> Iterator[str]:
        """Yield the watched paths that `change` may affect: its own paths, their ancestors, and
        watched paths inside the affected subtrees. This must agree with the filter
        :func:`concerns`.
        """
        yield ""
        for path in {change.path: None, change.source: None}:
            while path:
                yield path
                path = path.rpartition("/")[0] or ("/" if path != "/" else "")
        for folder in affected_subtrees(change):
            yield from (path for path in self._watchers if is_within(path, folder))

    def _wake(self, path: str, before: int) -> None:
        for one in [*self._watchers.get(path, ())]:
            if not one.woken.called:
                one.woken.callback(before)

    def end(self) -> None:
        """Wake all watchers at the end of the term, so that they reconnect to the next leader."""
        self._ended = True
        for path in [*self._watchers]:
            self._wake(path, 0)
