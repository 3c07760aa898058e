"""The progress bar of transfers: files, bytes, speed and time remaining."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import timedelta
from time import monotonic
from typing import TYPE_CHECKING

from filegrid.cli.common.connection import Failures
from filegrid.cli.common.output import human_bytes, note, shown

if TYPE_CHECKING:
    from filegrid.client.tree import TransferReport, Usage

SPEED_SECONDS = 10.0
"""The period over which the transfer speed is averaged. With a shorter period, the estimate would
jump with each large file.
"""

MIN_SECONDS = 1.0
"""The time before a speed is shown. Until then, it would only measure socket buffers filling."""


class ProgressCounter:
    """The counters of a transfer's expected and completed work."""

    def __init__(self, now: Callable[[], float] = monotonic) -> None:
        self._now = now
        self._total: Usage | None = None
        self._files = self._bytes = 0
        self._files_done = self._bytes_kept = self._bytes_moved = 0
        self._samples = deque([(now(), 0)])

    def expected(self, size: int) -> None:
        self._files += 1
        self._bytes += size

    def moved(self, size: int) -> None:
        self._bytes_moved += size

    def kept(self, size: int) -> None:
        self._bytes_kept += size

    def ended(self) -> None:
        self._files_done += 1

    def counted(self, total: Usage) -> None:
        """Record the transfer's total files and bytes once counting has finished. The total then
        grows only if files are added during the transfer.
        """
        self._total = total

    @property
    def bytes_done(self) -> int:
        return self._bytes_kept + self._bytes_moved

    @property
    def bytes_expected(self) -> int:
        return max(self._bytes, self._total.bytes if self._total else 0)

    def line(self) -> str:
        """Format the progress: `12/340 files, 1.2 GB/3.4 GB, 56.1 MB/s, 0:00:39 left`.

        A total that is still being counted ends in a plus sign.
        """
        files = max(self._files, self._total.files if self._total else 0)
        more = "" if self._total else "+"
        done, expected = human_bytes(self.bytes_done), human_bytes(self.bytes_expected)
        parts = [f"{self._files_done:,}/{files:,}{more} files"] if files > 1 else []
        parts.append(f"{done}/{expected}{more}" if self.bytes_expected else done)
        speed = self._speed()
        if speed is not None:
            parts.append(f"{human_bytes(round(speed))}/s")
            left = self.bytes_expected - self.bytes_done
            if self._total and speed and left >= 0:
                parts.append(f"{timedelta(seconds=round(left / speed))} left")
        return ", ".join(parts)

    def _speed(self) -> float | None:
        """Return the recent speed in bytes per second, or None during the first MIN_SECONDS."""
        now = self._now()
        self._samples.append((now, self._bytes_moved))
        while len(self._samples) > 2 and now - self._samples[1][0] >= SPEED_SECONDS:
            self._samples.popleft()
        then, before = self._samples[0]
        return (self._bytes_moved - before) / (now - then) if now - then >= MIN_SECONDS else None


@contextmanager
def progress(
    title: str, *, fail_on_skipped: bool = True, is_typed: bool = False
) -> Iterator[TransferReport]:
    """Show a transfer's progress on a terminal, then exit with the code of its first failure, if
    any.

    :param fail_on_skipped: whether a skipped file counts as a failure.
    :param is_typed: whether the data is being typed on the same terminal.
    """
    from filegrid.client.tree import TransferReport

    failures = Failures()
    tally = ProgressCounter()
    is_shown = sys.stderr.isatty() and not is_typed
    report = TransferReport(
        expected=tally.expected,
        moved=tally.moved,
        kept=tally.kept,
        ended=tally.ended,
        counted=tally.counted if is_shown else None,
        failed=failures.add,
        left_out=failures.leave_out,
        noted=lambda text: note(f"filegrid: {shown(text)}"),
    )
    try:
        if is_shown:
            with _bar(title, tally):
                yield report
        else:
            yield report
    finally:
        failures.report_skipped(as_failures=fail_on_skipped)
    failures.end()


@contextmanager
def _bar(title: str, tally: ProgressCounter) -> Iterator[None]:
    from rich.console import Console
    from rich.markup import escape
    from rich.progress import BarColumn, Progress, ProgressColumn, Task, TextColumn
    from rich.text import Text

    class Line(ProgressColumn):
        def render(self, task: Task) -> Text:
            bar.update(task.id, completed=tally.bytes_done, total=tally.bytes_expected or None)
            return Text(tally.line())

    columns = (TextColumn("{task.description}"), BarColumn(bar_width=20), Line())
    with Progress(*columns, console=Console(stderr=True), transient=True) as bar:
        bar.add_task(escape(shown(title)), total=None)
        yield
