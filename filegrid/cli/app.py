"""The `filegrid` command: subcommand dispatch, the main help page and the global options."""

from __future__ import annotations

import sys
from importlib import import_module
from typing import Any

import click

from filegrid import __version__
from filegrid.cli.common.output import BROKEN_PIPE, INTERRUPTED, Invocation, discard_stdout, note

_MODULES = {
    "backup": "backup discard-unknown",
    "bench": "bench",
    "ca": "ca",
    "completion": "completion",
    "status": "status fsck",
    "cp": "cp",
    "demo": "demo",
    "files": "mkdir mv rm cat digest",
    "find": "find",
    "forecast": "whatif explain",
    "grant": "grant",
    "heads": "heads",
    "events": "events watch",
    "invite": "invite",
    "join": "create join",
    "key": "key",
    "ls": "ls stat",
    "mount": "mount umount",
    "local_grid": "up down start stop kill",
    "operator": "handover drain undrain balance repair",
    "page": "page",
    "policy": "policy quota",
    "rebuild": "rebuild",
    "restore": "restore",
    "config": "config",
    "share": "share",
    "simulate": "simulate",
    "disk_usage": "du df",
    "sync": "sync",
    "top": "top",
    "transfers": "put get",
    "trash": "trash",
}
"""The commands in each module of filegrid.cli.commands. Running a command loads only its module.
The modules import heavy dependencies inside functions, so that `filegrid --help` stays fast.
"""

_MODULE_OF_COMMAND = {
    command: module for module, commands in _MODULES.items() for command in commands.split()
}

_WITHOUT_GRID = (
    *("local_grid", "demo", "ca", "join", "restore", "rebuild", "simulate", "config", "completion"),
)
"""The modules whose commands do not connect to a grid as a client, and so take no global
options.
"""

SECTIONS = {
    "Get started": "up down demo",
    "Work with files": "ls put get sync cp mv rm mkdir cat stat find du digest watch trash",
    "Use other interfaces": "mount umount page",
    "Control access": "grant key share ca",
    "Monitor the grid": "status top df events fsck explain whatif",
    "Set up machines": "create invite join config completion",
    "Maintain the grid": "policy quota drain undrain repair balance heads handover",
    "Back up and recover": "backup restore rebuild discard-unknown",
    "Test and measure": "start stop kill bench simulate",
}
"""The commands by task, in the order of `filegrid --help` and the reference."""


class Commands(click.Group):
    """A group that loads the subcommands in :data:`_MODULES` on demand."""

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        module_name = _MODULE_OF_COMMAND.get(cmd_name)
        if module_name is None:
            return None
        module = import_module(f"filegrid.cli.commands.{module_name}")
        command: click.Command = getattr(module, cmd_name.replace("-", "_"))
        return command if module_name in _WITHOUT_GRID else with_shared_options(command)

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted(_MODULE_OF_COMMAND)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """List the commands by task. A long summary is wrapped rather than truncated."""
        width = max(map(len, _MODULE_OF_COMMAND))
        for title, names in SECTIONS.items():
            rows = [
                (name.ljust(width), command.get_short_help_str(limit=sys.maxsize))
                for name in names.split()
                if (command := self.get_command(ctx, name))
            ]
            if rows:
                with formatter.section(title):
                    formatter.write_dl(rows)

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except BrokenPipeError:  # click would exit with 1
            discard_stdout()
            ctx.exit(BROKEN_PIPE)


def _remember(ctx: click.Context, param: click.Parameter, value: Any) -> None:
    if value is not None and value is not False:  # else keep the value before the command
        setattr(ctx.ensure_object(Invocation), str(param.name), value)


def _shared_options() -> list[click.Option]:
    return [
        click.Option(
            ["--grid"],
            metavar="FILE",
            expose_value=False,
            callback=_remember,
            help="The client configuration file.  [default: $FILEGRID_GRID, ./grid.toml or "
            "~/.config/filegrid/grid.toml]",
        ),
        click.Option(
            ["--timeout", "timeout_seconds"],
            type=click.FloatRange(min=0, min_open=True),
            metavar="SECONDS",
            expose_value=False,
            callback=_remember,
            help="How long each operation waits for the grid.  [default: 30]",
        ),
        click.Option(
            ["--trace"],
            is_flag=True,
            expose_value=False,
            callback=_remember,
            help="Print a timing breakdown for the client, heads and chunk servers to standard "
            "error.",
        ),
    ]


def with_shared_options(command: click.Command) -> click.Command:
    """Make the global options valid after the command's name too."""
    if isinstance(command, click.Group):
        for child in command.commands.values():
            with_shared_options(child)
        return command
    taken = {name for param in command.params for name in param.opts}
    command.params.extend(o for o in _shared_options() if not taken.intersection(o.opts))
    return command


@click.command(
    cls=Commands,
    params=list(_shared_options()),
    invoke_without_command=True,
    epilog="Run 'filegrid COMMAND --help' for the details of a command.",
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(__version__, prog_name="filegrid")
@click.pass_context
def cli(ctx: click.Context) -> None:
    """A fast, replicated file store that tolerates unreliable machines."""
    ctx.ensure_object(Invocation)
    if ctx.invoked_subcommand is None:
        note(ctx.get_help())
        ctx.exit(2)


def dispatch(arguments: list[str]) -> int:
    """Run the subcommand in `arguments`, and return the exit code."""
    try:
        ended = cli.main(arguments, prog_name="filegrid", standalone_mode=False)
        return ended if isinstance(ended, int) else 0
    except click.exceptions.Abort:  # click raises this on Ctrl-C
        return INTERRUPTED
    except click.ClickException as error:
        where = error.ctx.command_path if isinstance(error, click.UsageError) and error.ctx else ""
        advice = f"; see {where} --help" if where else ""
        text = " ".join(error.format_message().split()).removesuffix(".")
        note(f"{where or 'filegrid'}: {text}{advice}")
        return error.exit_code
