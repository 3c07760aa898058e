"""`filegrid completion`: what shells need to complete commands, options and paths in the grid."""

from __future__ import annotations

import shlex
import sys
from collections.abc import Iterator
from typing import Any

import click

from filegrid.cli import complete
from filegrid.cli.common.connection import Place, grid_paths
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
    """Print what SHELL needs to complete commands, options and paths in the grid.

    \b
    filegrid completion bash > ~/.local/share/bash-completion/completions/filegrid
    filegrid completion zsh > ~/.zfunc/_filegrid    # with fpath+=~/.zfunc before compinit
    filegrid completion fish > ~/.config/fish/completions/filegrid.fish
    """
    flags = "-IS" if sys.version_info >= (3, 11) else "-I"  # which has no tomllib of its own
    file = one_file()
    script = [file, "complete"] if file else [sys.executable, flags, complete.__file__]
    command = shlex.join(script)
    if shell == "fish":
        command = command.replace("\\", "\\\\")  # an escape even within single quotes
    click.echo(_SHELLS[shell].replace("%s", command), nl=False)


def described(cli: click.Group) -> dict[str, Any]:
    """All commands, as :mod:`filegrid.cli.complete` reads them."""
    return dict(_described("", cli))


def _described(names: str, command: click.Command) -> Iterator[tuple[str, Any]]:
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
            yield from _described(f"{names} {name}".strip(), child)


def _kind(param: click.Parameter) -> str:
    """What it takes: nothing, one of some words, a path in the grid or here, or any text."""
    if isinstance(param, click.Option) and (param.is_flag or param.count):
        return ""
    if isinstance(param.type, click.Choice):
        return "=" + " ".join(map(str, param.type.choices))
    if param.callback is grid_paths:
        return "grid"
    if isinstance(param.type, Place):
        return "either"
    return "file" if isinstance(param.type, click.Path) or param.metavar == "FILE" else "text"
