"""What the commands that use a grid share: the grid, paths in it, names on a terminal."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

import click

from filegrid.cli.common.notices import tell
from filegrid.cli.common.output import Invocation, error_line, note
from filegrid.errors import AlreadyExists, GridError
from filegrid.paths import MAX_FOUND_PATH_BYTES, split_path

if TYPE_CHECKING:
    from filegrid.client.blocking import Grid

T = TypeVar("T", str, tuple[str, ...])


def open_grid(invocation: Invocation | None = None) -> Grid:
    """The grid that the command line means."""
    from filegrid import connect
    from filegrid.storage.descriptors import raise_limit

    raise_limit()  # large transfers have a connection to each chunk server, and more
    invocation = invocation or Invocation.current()
    grid = connect(invocation.config_file(), timeout_seconds=invocation.timeout_seconds)
    tell(grid)
    if not invocation.trace:
        return grid
    from filegrid.cli.common.tracing import traced

    return traced(grid)


def grid_paths(ctx: click.Context, param: click.Parameter, value: T) -> T:
    """Of an argument that is one absolute path in the grid, or several; a slash at its end stays.

    :raises InvalidPath: where one is none.
    """
    for path in (value,) if isinstance(value, str) else value or ():
        split_path(path, MAX_FOUND_PATH_BYTES)
    return value


class Place(click.types.StringParamType):
    """A folder of this machine, or one of the grid, written as grid:/path."""

    name = "place"


as_json = click.option("--json", "as_json", is_flag=True, help="Print one JSON document.")

human = click.option("-h", "human", is_flag=True, help="Sizes as people say them, like 1.5 MB.")
"""Of commands that have it, --help is the long way to their help, as with their namesakes."""


def note_too_few_servers(grid: Grid, replication: int | None) -> None:
    """Say so where more replicas are asked for than can be there now; files are taken all the same.

    :param replication: None where it was not asked for here.
    """
    if replication is None or (status := grid.status())["leader"] is None:
        return
    states = [server["state"] for server in status["chunk_servers"]]
    count = sum(state in ("live", "suspect") for state in states)
    if count < replication:
        note(
            f"{count} chunk servers can have replicas, and {replication} are asked for: the others"
            " are made once there are more servers"
        )


class Failures:
    """Errors of a command that goes on to the next file after one."""

    def __init__(self) -> None:
        self.first: GridError | None = None
        self._left_out: list[GridError] = []

    def add(self, error: GridError) -> None:
        """Tell of it on standard error."""
        self.first = self.first or error
        note(error_line(error))

    def leave_out(self, error: GridError) -> None:
        """Keep it for the end, where it is not lost among others."""
        self._left_out.append(error)

    def name_left_out(self, *, as_failures: bool = True) -> None:
        """Tell of what was left out; once."""
        left_out, self._left_out = self._left_out, []
        for error in left_out:
            if as_failures:
                self.add(error)
            else:
                note(error_line(error))

    def end(self) -> None:
        """End the command with the exit code of the first error, where there was one."""
        if self.first is not None:
            click.get_current_context().exit(self.first.exit_code)


def each(
    paths: tuple[str, ...],
    work: Callable[[str], object],
    option: tuple[type[GridError], str] = (GridError, ""),
) -> None:
    """Do `work` for every path; those after one that failed have their turn as well.

    :param option: advice that names the command's option against an error, in place of its own.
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
    """Where something called `name` goes: `target`, or below it where that is a folder."""
    from filegrid.errors import NoSuchPath

    try:
        folder = target.endswith("/") or grid.stat(target).is_folder
    except NoSuchPath:
        folder = False
    return f"{target.rstrip('/')}/{name}" if folder else target
