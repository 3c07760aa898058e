"""Helpers for commands that connect to a grid: opening it, path arguments and error handling."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

import click

from filegrid.cli.common.notices import start_notices
from filegrid.cli.common.output import Invocation, counted, error_line, note
from filegrid.errors import AlreadyExists, GridError
from filegrid.paths import MAX_FOUND_PATH_BYTES, split_path

if TYPE_CHECKING:
    from filegrid.client.blocking import Grid

T = TypeVar("T", str, tuple[str, ...])


def open_grid(invocation: Invocation | None = None) -> Grid:
    """Connect to the grid that the command line selects."""
    from filegrid import connect
    from filegrid.storage.descriptors import raise_limit

    raise_limit()  # large transfers hold connections to every chunk server
    invocation = invocation or Invocation.current()
    grid = connect(invocation.config_file(), timeout_seconds=invocation.timeout_seconds)
    start_notices(grid)
    if not invocation.trace:
        return grid
    from filegrid.cli.common.tracing import traced

    return traced(grid)


def grid_paths(ctx: click.Context, param: click.Parameter, value: T) -> T:
    """Validate an argument of one or more grid paths. Trailing slashes are kept.

    :raises InvalidPath: if a path is invalid.
    """
    for path in (value,) if isinstance(value, str) else value or ():
        split_path(path, MAX_FOUND_PATH_BYTES)
    return value


class SyncLocation(click.types.StringParamType):
    """The argument type for a local folder, or a grid folder written as grid:/path."""

    name = "place"


as_json = click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")

human = click.option(
    "-h", "human", is_flag=True, help="Print human-readable sizes, such as 1.5 MB."
)
"""The -h option of ls and du. As in their Unix namesakes, help is available only as --help."""


def note_too_few_servers(grid: Grid, replication: int | None) -> None:
    """Warn if there are fewer chunk servers than requested replicas. Writes still succeed.

    :param replication: the requested replication, or None if the user did not give one.
    """
    if replication is None or (status := grid.status())["leader"] is None:
        return
    states = [server["state"] for server in status["chunk_servers"]]
    count = sum(state in ("live", "suspect") for state in states)
    if count < replication:
        note(
            f"{replication} replicas were requested, but the grid has only "
            f"{counted(count, 'usable chunk server')}; the missing replicas will be created "
            "when servers are added"
        )


class Failures:
    """The errors of a command that continues with the next file after a failure."""

    def __init__(self) -> None:
        self.first: GridError | None = None
        self._left_out: list[GridError] = []

    def add(self, error: GridError) -> None:
        """Record an error and print it to standard error."""
        self.first = self.first or error
        note(error_line(error))

    def leave_out(self, error: GridError) -> None:
        """Record a skipped file, to be reported when the command ends, where it will be noticed."""
        self._left_out.append(error)

    def report_skipped(self, *, as_failures: bool = True) -> None:
        """Report the skipped files that have not been reported yet."""
        left_out, self._left_out = self._left_out, []
        for error in left_out:
            if as_failures:
                self.add(error)
            else:
                note(error_line(error))

    def end(self) -> None:
        """Exit with the code of the first error, if there was one."""
        if self.first is not None:
            click.get_current_context().exit(self.first.exit_code)


def for_each_path(
    paths: tuple[str, ...],
    work: Callable[[str], object],
    option: tuple[type[GridError], str] = (GridError, ""),
) -> None:
    """Call `work` for every path, continuing after failures.

    :param option: an error class, and the advice that replaces the advice of such errors. It names
        the command option that avoids the error.
    """
    failures = Failures()
    for path in paths:
        try:
            work(path)
        except GridError as error:
            if isinstance(error, option[0]):
                error.advice = option[1] or error.advice
            failures.add(error)
    failures.end()


def reject_same_names(sources: tuple[str, ...]) -> None:
    """Reject sources that would replace each other in one target folder.

    :raises AlreadyExists: if two different paths end in the same name.
    """
    first: dict[str, list[str]] = {}
    for source in sources:
        names = [*split_path(source, MAX_FOUND_PATH_BYTES)]
        if names and first.setdefault(names[-1], names) != names:
            raise AlreadyExists(
                "another source has the same name, and one would replace the other",
                source,
                advice="give them different targets",
            )


def into_folder(grid: Grid, target: str, name: str) -> str:
    """Return the path of `name` in `target` if `target` is a folder, and otherwise `target`."""
    from filegrid.errors import NoSuchPath

    try:
        folder = target.endswith("/") or grid.stat(target).is_folder
    except NoSuchPath:
        folder = False
    return f"{target.rstrip('/')}/{name}" if folder else target
