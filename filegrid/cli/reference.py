"""Generate the Markdown reference of all settings and commands.

``make reference`` writes it to docs/reference.md. A test fails if that file is out of date.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from inspect import cleandoc

import click

from filegrid.cli.app import SECTIONS, cli
from filegrid.config.client import ClientConfig
from filegrid.config.schema import SettingKey, keys
from filegrid.config.settings import Settings

_ROLES = ("head", "chunk", "health", "gateway")

_OPENING = """\
# Settings and command reference

This page lists every setting and command. It is generated from the code by `make reference`.
`filegrid COMMAND --help` and `twistd filegrid-head --help` print the same information.
"""

_SERVICE_SETTINGS = """\
## Service settings

A service reads its settings from a TOML file: `grid.chunk_bytes` is the key `chunk_bytes` in the
table `[grid]`. Each setting is also a command-line flag, such as `--grid-chunk-bytes`, which
overrides the file. For a local grid, `filegrid up --set grid.chunk_bytes=...` sets it on all nodes.

Use the same values on every node, except for `[node]`, `[tls]` and `election.priority`.
"""

_CLIENT_SETTINGS = """\
## Client settings

A client reads its settings from the first of these: the file given with `--grid`, the file named by
`$FILEGRID_GRID`, `./grid.toml` and `~/.config/filegrid/grid.toml`.
"""


def reference() -> str:
    """Return the reference of all settings and commands as Markdown."""
    pieces = [
        _OPENING,
        _SERVICE_SETTINGS,
        _table(["Setting", "Used by", "Default", "Valid values", "Description"], _services()),
        _CLIENT_SETTINGS,
        _table(["Setting", "Default", "Valid values", "Description"], _clients()),
        "## Commands\n",
        _table(["Task", "Commands"], _index()),
        "Every command that connects to a grid also accepts these options:\n",
        _table(["Option", "Description"], _global_options()),
        *(_command(names, command) for names, command in _commands("filegrid", cli)),
    ]
    return "\n".join(pieces)


def _services() -> Iterator[list[str]]:
    readers = {role: {key.dotted for key in keys(Settings, role)} for role in _ROLES}
    for key in keys(Settings):
        roles = [role for role in _ROLES if key.dotted in readers[role]]
        used_by_all = len(roles) == len(_ROLES)
        yield [f"`{key.dotted}`", "all" if used_by_all else ", ".join(roles), *_describe(key)]


def _clients() -> Iterator[list[str]]:
    for key in keys(ClientConfig):
        yield [f"`{key.dotted}`", *_describe(key)]


def _describe(key: SettingKey) -> list[str]:
    default = "required" if key.required else _shown(key.default)
    description = f"{key.rule.help[0].upper()}{key.rule.help[1:]}."
    if key.rule.alias:
        description += f" Alias: `{key.rule.alias}`."
    return [default, key.allowed, description]


def _shown(default: object) -> str:
    if isinstance(default, float):
        return f"`{default:g}`"
    return f"`{default}`" if default not in ((), "") else "empty"


def _global_options() -> Iterator[list[str]]:
    ctx = click.Context(cli)
    for param in cli.params:
        is_global = isinstance(param, click.Option) and _is_shared(param)
        if is_global and (record := param.get_help_record(ctx)):
            yield [f"`{record[0]}`", record[1]]


def _index() -> Iterator[list[str]]:
    """Yield the rows of the command index: each help section's title, with links to its commands. A
    command group links to its first subcommand.
    """
    anchors: dict[str, str] = {}
    for names, _ in _commands("", cli):
        anchors.setdefault(names.split()[0], "-".join(names.split()))
    for title, names in SECTIONS.items():
        yield [title, ", ".join(f"[{name}](#{anchors[name]})" for name in names.split())]


def _commands(names: str, command: click.Command) -> Iterator[tuple[str, click.Command]]:
    """Yield each runnable command with its full name."""
    if not isinstance(command, click.Group):
        yield names, command
        return
    ctx = click.Context(command)
    for name in command.list_commands(ctx):
        child = command.get_command(ctx, name)
        if child is not None and not child.hidden:
            yield from _commands(f"{names} {name}", child)


def _command(names: str, command: click.Command) -> str:
    ctx = click.Context(command, info_name=names, help_option_names=["-h", "--help"])
    usage = " ".join([names, *command.collect_usage_pieces(ctx)])
    text = f"### {names.removeprefix('filegrid ')}\n\n    {usage}\n\n{_prose(command)}\n"
    rows = [
        [f"`{record[0]}`", record[1]]
        for param in command.get_params(ctx)
        if isinstance(param, click.Option) and not param.hidden and not _is_shared(param)
        if (record := param.get_help_record(ctx))
    ]
    return f"{text}\n{_table(['Option', 'Description'], iter(rows))}" if rows else text


def _is_shared(option: click.Option) -> bool:
    return bool({"--help", "--grid", "--timeout", "--trace"}.intersection(option.opts))


def _prose(command: click.Command) -> str:
    """Convert a command's help to Markdown. Preformatted paragraphs become code blocks."""
    paragraphs = cleandoc(command.help or "").replace("\f", "").split("\n\n")
    return "\n\n".join(
        "```\n" + paragraph.removeprefix("\b\n") + "\n```"
        if paragraph.startswith("\b\n")
        else paragraph
        for paragraph in paragraphs
    ).strip()


def _table(titles: list[str], rows: Iterator[list[str]]) -> str:
    lines = [titles, ["---"] * len(titles), *([_cell(cell) for cell in row] for row in rows)]
    return "".join(f"| {' | '.join(line)} |\n" for line in lines)


def _cell(text: str) -> str:
    return re.sub(r"\s+", " ", text).replace("|", "\\|")


if __name__ == "__main__":
    print(reference(), end="")
