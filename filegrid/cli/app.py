"""The command line: which subcommand is meant, and the options that all of them share."""

from __future__ import annotations

from importlib import import_module
from typing import Any

import click

from filegrid import __version__
from filegrid.cli.common.output import BROKEN_PIPE, INTERRUPTED, Invocation, note, say_no_more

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
"""The commands, by the module of filegrid.cli that has them: one command loads one module. Each
imports what it needs inside its functions, so that `filegrid --help` stays quick."""

_PLACES = {command: module for module, commands in _MODULES.items() for command in commands.split()}

_WITHOUT_GRID = (
    *("local_grid", "demo", "ca", "join", "restore", "rebuild", "simulate", "config", "completion"),
)
"""Those whose commands work on a folder of this machine, not as a client of a grid."""


class Commands(click.Group):
    """The subcommands of :data:`_MODULES`, loaded as they are asked for."""

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        place = _PLACES.get(cmd_name)
        if place is None:
            return None
        module = import_module(f"filegrid.cli.commands.{place}")
        command: click.Command = getattr(module, cmd_name.replace("-", "_"))
        return command if place in _WITHOUT_GRID else with_shared_options(command)

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted(_PLACES)

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except BrokenPipeError:  # click would end the process with 1
            say_no_more()
            ctx.exit(BROKEN_PIPE)


def _remember(ctx: click.Context, param: click.Parameter, value: Any) -> None:
    if value is not None and value is not False:  # else what stands before the command holds
        setattr(ctx.ensure_object(Invocation), str(param.name), value)


def _shared_options() -> list[click.Option]:
    return [
        click.Option(
            ["--grid"],
            metavar="FILE",
            expose_value=False,
            callback=_remember,
            help="The client's configuration.  [default: $FILEGRID_GRID, ./grid.toml or"
            " ~/.config/filegrid/grid.toml]",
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
            help="Tell on standard error where the time went: here, at heads and chunk servers.",
        ),
    ]


def with_shared_options(command: click.Command) -> click.Command:
    """Let the shared ones also stand behind the command's name, as people write them."""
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
    context_settings={"help_option_names": ["-h", "--help"]},
)
@click.version_option(__version__, prog_name="filegrid")
@click.pass_context
def cli(ctx: click.Context) -> None:
    """A redundant, fast, private file store for a team with unreliable machines."""
    ctx.ensure_object(Invocation)
    if ctx.invoked_subcommand is None:
        note(ctx.get_help())
        ctx.exit(2)


def dispatch(arguments: list[str]) -> int:
    """Run the subcommand that these name; its exit code, or that of wrong usage."""
    try:
        ended = cli.main(arguments, prog_name="filegrid", standalone_mode=False)
        return ended if isinstance(ended, int) else 0
    except click.exceptions.Abort:  # what click makes of Ctrl-C
        return INTERRUPTED
    except click.ClickException as error:
        where = error.ctx.command_path if isinstance(error, click.UsageError) and error.ctx else ""
        advice = f"; see {where} --help" if where else ""
        text = " ".join(error.format_message().split()).removesuffix(".")
        note(f"{where or 'filegrid'}: {text}{advice}")
        return error.exit_code
