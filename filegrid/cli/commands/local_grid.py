"""`filegrid up`, `down`, `start`, `stop` and `kill`: run a whole grid on this machine."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from pathlib import Path
from shlex import quote
from typing import TYPE_CHECKING

import click

from filegrid.cli.common.output import connect, counted, note, print_json
from filegrid.errors import GridError, InvalidRequest, Unavailable

if TYPE_CHECKING:
    from filegrid.deploy.local_grid import LocalGrid

_Home = click.option(
    "--home",
    required=True,
    type=click.Path(file_okay=False, path_type=Path),
    help="The grid's home folder.",
)
_Node = click.argument("node")

_ASK_SECONDS = 5.0


def readiness(grid: LocalGrid) -> Callable[[], str | None]:
    """Return a check that gives the reason why `grid` is not ready, or None once it is.

    A grid is ready when it has a leader and all of its running nodes have joined.
    """

    def not_ready() -> str | None:
        expected = {node for node in grid.running() if node not in grid.home.gateways}
        try:
            with connect(grid.grid_file, _ASK_SECONDS) as client:
                status = client.status()
        except Unavailable as error:
            return str(error)
        if status["leader"] is None:
            return "no leader has been elected yet"
        joined = {
            server["name"]
            for server in status["chunk_servers"]
            if server["state"] not in ("suspect", "dead")
        }
        members = [*status["heads"], *status["health"]]
        joined |= {member["name"] for member in members if member["role"] != "down"}
        if expected - joined:
            return f"waiting for {', '.join(sorted(expected - joined))}"
        roles = {member["role"] for member in status["health"]}
        if roles and "coordinator" not in roles:
            return "no health coordinator has been elected yet"
        return None

    return not_ready


def parse_settings(texts: tuple[str, ...]) -> dict[str, str]:
    """Parse ``section.key=value`` arguments.

    :raises InvalidRequest: if an argument does not have this form.
    """
    from filegrid.config.schema import resolve_aliases
    from filegrid.config.settings import Settings

    settings: dict[str, str] = {}
    for text in texts:
        name, equals, value = text.partition("=")
        if not equals or "." not in name:
            raise InvalidRequest("expected section.key=value", f"--set {text}")
        settings[name.strip()] = value.strip()
    return resolve_aliases(Settings, settings, "--set")


@click.command()
@_Home
@click.option("--heads", type=int, help="Number of heads; must be odd.  [default: 3]")
@click.option("--health", type=int, help="Number of health nodes; odd or 0.  [default: 3]")
@click.option("--chunk-servers", type=int, help="Number of chunk servers.  [default: 5]")
@click.option("--racks", type=int, help="Number of racks for the chunk servers.  [default: 3]")
@click.option(
    "--gateways",
    type=click.IntRange(0, 100),
    help="Number of HTTPS and S3 gateways. It can be changed later.  [default: 1 in a new grid]",
)
@click.option(
    "--base-port",
    type=int,
    help="The first node's port, preferably below 32768.  [default: free ports]",
)
@click.option(
    "--set",
    "texts",
    multiple=True,
    metavar="SECTION.KEY=VALUE",
    help="Change a setting. Repeatable.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def up(
    home: Path, texts: tuple[str, ...], gateways: int | None, as_json: bool, **flags: int | None
) -> None:
    """Start a local grid, creating it if necessary.

    All nodes run on this machine. The command returns once the grid accepts writes. A stopped grid
    restarts with its data, and a running grid is left as it is.
    """
    from filegrid.deploy.environment import write_environment
    from filegrid.deploy.local_grid import LocalGrid, Shape

    grid, settings = LocalGrid(home), parse_settings(texts)
    if grid.exists:
        grid.check_same(flags, settings)
        if gateways is not None:
            grid.set_gateway_count(gateways)
    else:
        given = {name: value for name, value in flags.items() if value is not None}
        grid.make(Shape(**given, settings=settings), 1 if gateways is None else gateways)
    try:
        grid.start(*grid.nodes)
    except Unavailable:
        if not grid.home.created:
            raise
    grid.wait_ready(readiness(grid))
    for failure in grid.failures():  # the grid accepts writes without these nodes
        note(f"filegrid: {failure}")
    try:
        write_environment(grid)
    except GridError as error:  # not fatal: the grid is running
        note(f"filegrid: could not create an access key for the gateway: {error}")
    if as_json:
        print_json(_to_json(grid))
    else:
        click.echo(_how_to_use(grid))


def _to_json(grid: LocalGrid) -> dict[str, object]:
    ports = {**grid.home.ports, **grid.home.gateways}
    return {
        "home": str(grid.folder),
        "grid": str(grid.grid_file),
        "operator": str(grid.operator_file),
        "nodes": [
            {"name": name, "address": f"127.0.0.1:{port}", "pid": grid.pid(name)}
            for name, port in ports.items()
        ],
    }


def _how_to_use(grid: LocalGrid) -> str:
    count = Counter(name.partition("-")[0] for name in grid.nodes)
    home, operator = quote(str(grid.folder)), quote(str(grid.operator_file))
    files = [quote(str(grid.folder / name)) for name in ("web.env", "s3.env")]
    by_https = f"For HTTPS and S3, load the access key: set -a; . {files[0]}; . {files[1]}"
    return "\n".join(
        [
            f"The grid in {grid.folder} is ready: {counted(count['head'], 'head')}, "
            f"{counted(count['health'], 'health node')}, "
            f"{counted(count['chunk'], 'chunk server')}. Use it with:",
            f"  export FILEGRID_GRID={quote(str(grid.grid_file))}",
            "  filegrid put LOCAL /path",
            "  filegrid status",
            *([by_https] if grid.home.gateways else []),
            f"For operator commands, add: --grid {operator}",
            f"Stop it with: filegrid down --home {home}",
        ]
    )


@click.command()
@_Home
def down(home: Path) -> None:
    """Stop a local grid cleanly, keeping its data."""
    from filegrid.deploy.local_grid import LocalGrid

    LocalGrid(home).down()


@click.command()
@_Node
@_Home
@click.option("--create", is_flag=True, help="Let a chunk server create the folders of new disks.")
def start(node: str, home: Path, create: bool) -> None:
    """Start one node of a local grid."""
    from filegrid.deploy.local_grid import LocalGrid
    from filegrid.deploy.local_home import role_of

    if create and role_of(node) != "chunk":
        raise InvalidRequest("--create applies only to chunk servers", node)

    grid = LocalGrid(home)
    if grid.pid(node) is not None:
        note(f"{node} is already running")
    grid.start(node, create=create)


@click.command()
@_Node
@_Home
def stop(node: str, home: Path) -> None:
    """Stop one node of a local grid cleanly (SIGTERM)."""
    from filegrid.deploy.local_grid import LocalGrid

    grid = LocalGrid(home)
    if grid.pid(node) is None:
        note(f"{node} is not running")
    grid.stop(node)


@click.command()
@_Node
@_Home
def kill(node: str, home: Path) -> None:
    """Kill one node of a local grid to simulate a crash.

    The node is sent SIGKILL.
    """
    from filegrid.deploy.local_grid import LocalGrid

    grid = LocalGrid(home)
    if grid.pid(node) is None:
        note(f"{node} is not running")
    grid.kill(node)
