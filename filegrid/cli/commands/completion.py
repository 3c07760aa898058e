"""`filegrid completion`: print shell completion scripts."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Iterator
from typing import Any

import click

from filegrid.cli import complete
from filegrid.cli.common.connection import SyncLocation, grid_paths
from filegrid.deploy.executables import one_file

# Bash leaves $ and backticks unquoted in names that are not local files, so the script quotes all
# candidates itself. Without candidates, "default" lets readline complete and quote local files.
_BASH = """\
_filegrid() {
    local -a found
    mapfile -t found < <(%s "${COMP_LINE:0:COMP_POINT}" bash "$2" 2>/dev/null)
    COMPREPLY=("${found[@]:1}")
    if (( ${#COMPREPLY[@]} )); then
        compopt -o filenames -o noquote 2>/dev/null
        [[ ${#COMPREPLY[@]} == 1 && ${COMPREPLY[0]} == */ ]] && compopt -o nospace 2>/dev/null
    elif [[ ${found[0]} == files ]]; then
        compopt -o default 2>/dev/null
    fi
    return 0
}
complete -F _filegrid filegrid
"""

_ZSH = """\
#compdef filegrid
_filegrid() {
    local -a found folders others
    found=("${(@f)$(%s "${(j: :)words[1,CURRENT-1]} $QIPREFIX$PREFIX" 2>/dev/null)}")
    folders=(${(M)found[2,-1]:#*/})
    others=(${found[2,-1]:#*/})
    (( $#folders )) && compadd -S '' -- $folders
    (( $#others )) && compadd -- $others
    [[ $found[1] == files ]] && _files
    return 0
}
if [[ $funcstack[1] == _filegrid ]]; then _filegrid "$@"; else compdef _filegrid filegrid; fi
"""

_FISH = """\
function __filegrid
    set -l found (%s (commandline -cp) 2>/dev/null)
    string join \\n -- $found[2..-1]
    test "$found[1]" = files; and __fish_complete_path (commandline -ct)
end
complete -c filegrid -f -a '(__filegrid)'
"""

_SHELLS = {"bash": _BASH, "zsh": _ZSH, "fish": _FISH}


@click.command()
@click.argument("shell", type=click.Choice([*_SHELLS]))
def completion(shell: str) -> None:
    """Print a tab completion script for bash, zsh or fish.

    The script completes commands, options and grid paths. Install it with one of:

    \b
    filegrid completion bash > ~/.local/share/bash-completion/completions/filegrid
    filegrid completion zsh > ~/.zfunc/_filegrid    # with fpath+=~/.zfunc before compinit
    filegrid completion fish > ~/.config/fish/completions/filegrid.fish
    """
    flags = "-IS" if sys.version_info >= (3, 11) else "-I"  # 3.10 needs tomli from site-packages
    file = one_file()
    script = [file, "complete"] if file else [sys.executable, flags, complete.__file__]
    command = shlex.join(script)
    if shell == "fish":
        command = command.replace("\\", "\\\\")  # fish treats it as an escape inside single quotes
    click.echo(_SHELLS[shell].replace("%s", command), nl=False)


def describe_commands(cli: click.Group) -> dict[str, Any]:
    """Describe all commands in the form that :mod:`filegrid.cli.complete` reads."""
    return dict(_describe("", cli))


def _describe(names: str, command: click.Command) -> Iterator[tuple[str, Any]]:
    ctx = click.Context(command, help_option_names=["-h", "--help"])
    below = command.list_commands(ctx) if isinstance(command, click.Group) else []
    params = command.get_params(ctx)
    yield (
        names,
        {
            "commands": below,
            "options": {
                name: _kind(param)
                for param in params
                if isinstance(param, click.Option) and not param.hidden
                for name in (*param.opts, *param.secondary_opts)
            },
            "arguments": [
                _kind(param) + "*" * (param.nargs < 0)
                for param in params
                if isinstance(param, click.Argument)
            ],
        },
    )
    for name in below:
        child = command.get_command(ctx, name) if isinstance(command, click.Group) else None
        if child is not None:
            yield from _describe(f"{names} {name}".strip(), child)


def _kind(param: click.Parameter) -> str:
    """Return the kind of value that a parameter takes: none, a choice, a path or free text."""
    if isinstance(param, click.Option) and (param.is_flag or param.count):
        return ""
    if isinstance(param.type, click.Choice):
        return "=" + " ".join(map(str, param.type.choices))
    if param.callback is grid_paths:
        return "grid"
    if isinstance(param.type, SyncLocation):
        return "either"
    return "file" if isinstance(param.type, click.Path) or param.metavar == "FILE" else "text"
