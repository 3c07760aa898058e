"""Who changed what: asked for a page at a time, or waited for.

Whoever waits costs nothing until something happens to what they watch: they are found by the paths
of a change, however many they are. What they are told is read from the state, so that nothing is
kept for those who read slowly.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from twisted.internet.defer import Deferred, TimeoutError

from filegrid.errors import Busy
from filegrid.head.api.caller import asker_of
from filegrid.head.state.audit_log import FILE_KINDS, carried, concerns, is_within
from filegrid.head.state.namespace import Namespace
from filegrid.head.worker import Worker
from filegrid.model import CLIENTS, MAX_FOUND_PATH_BYTES, join_path, split_path
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire.history_pb2 import Change, GetHistory, History
from filegrid.protocol.wire.journal_pb2 import Entry, Outcome
from filegrid.runtime import Runtime
from filegrid.trace import part

MAX_LOOKED_AT = 500
"""Changes in one go: some milliseconds of this head's time."""

MAX_ANSWER_BYTES = 1024 * 1024
"""With the longest paths a page has fewer changes; one more has to fit into the frame."""

MAX_WAITING = 10_000
"""At the same time, with some 8 KiB each; those above it are told to ask every few seconds."""

MAX_WAIT_SECONDS = 60.0

TURNED_AWAY_SECONDS = 5.0

GATHER_SECONDS = 0.05
"""After the first change, for those right behind it: who watches a busy folder gets some twenty
answers a second, each with many, and not one for every change."""


@dataclass(eq=False, slots=True)
class _Waiting:
    """Somebody who has seen all up to a change, and waits for the next one.

    :ivar woken: fires with the number of the change before the one that concerns them.
    """

    path: str
    woken: Deferred[int]


class Watches(Worker):
    """Requests for the history, while this head leads.

    :param check: raises where changes are not noted yet.
    """

    def __init__(
        self, runtime: Runtime, namespace: Namespace, *, check: Callable[[], None]
    ) -> None:
        self._runtime = runtime
        self._namespace = namespace
        self._check = check
        self._waiting: dict[str, dict[_Waiting, None]] = {}  # by path; in order: runs are alike
        self._count = 0
        self._seen = 0  # the last change that those who wait were looked up for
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
        answer = self._look(caller, request, path, request.after)
        while not (answer.changes or answer.more or self._ended):
            left_seconds = until - clock.seconds()
            if left_seconds <= 0:
                break
            after = await self._wait(path, answer.after, left_seconds)
            answer = self._look(caller, request, path, after)
        return answer

    def _look(self, caller: Caller, request: GetHistory, path: str, after: int) -> History:
        """What there is now, or the first of it."""
        seen = self._namespace.seen_by(asker_of(caller))  # which may be another each time
        found, last = seen.changes_after(after, path, MAX_LOOKED_AT, as_kept=request.as_kept)
        answer = History(after=last, more=last - after >= MAX_LOOKED_AT)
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

    # Waiting.

    async def _wait(self, path: str, after: int, seconds: float) -> int:
        """Return once something may have happened there, or in vain; and where to look from."""
        if self._count >= MAX_WAITING:
            raise Busy(
                f"{MAX_WAITING} others wait for changes", retry_after_seconds=TURNED_AWAY_SECONDS
            )
        if not self._count:
            self._seen = min(after, self._namespace.last_change())  # nobody sees the future
        one = _Waiting(path, Deferred())
        self._waiting.setdefault(path, {})[one] = None
        self._count += 1
        try:
            with part("no news", is_others=True):
                before = await one.woken.addTimeout(seconds, self._runtime.clock)
        except TimeoutError:
            return max(after, self._seen)
        finally:
            self._count -= 1
            del self._waiting[path][one]
            if not self._waiting[path]:
                del self._waiting[path]
        if not self._ended:
            await self._runtime.sleep(min(seconds, GATHER_SECONDS))
        return max(after, before)

    def applied(self, entries: Sequence[Entry], outcomes: Sequence[Outcome]) -> None:
        """More may have been noted: wake those whom it concerns."""
        while self._count:
            found = self._namespace.changes_after(self._seen, MAX_LOOKED_AT, as_kept=True)
            for change in found:
                self._seen = change.number
                for path in [*self._concerned(change)]:
                    self._wake(path, change.number - 1)
            if len(found) < MAX_LOOKED_AT:
                return

    def _concerned(self, change: Change) -> Iterator[str]:
        """The paths that are watched, of those that :func:`concerns` names."""
        yield ""
        for path in {change.path: None, change.source: None}:
            while path:
                yield path
                path = path.rpartition("/")[0] or ("/" if path != "/" else "")
        for folder in carried(change):
            yield from (path for path in self._waiting if is_within(path, folder))

    def _wake(self, path: str, before: int) -> None:
        for one in [*self._waiting.get(path, ())]:
            if not one.woken.called:
                one.woken.callback(before)

    def end(self) -> None:
        """This head leads no more: those who wait ask the next one."""
        self._ended = True
        for path in [*self._waiting]:
            self._wake(path, 0)
