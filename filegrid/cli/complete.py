"""Shell completion: the script that the shell runs at every Tab.

Importing protobuf, Twisted and the client would be too slow, so this script reads commands and
options from `commands.json`, which `make reference` writes, and lists paths in the grid through
:mod:`filegrid.cli.quick`. Installed completion functions name this file, so it must not move.
"""
# ruff: noqa: PTH118, PTH120  # pathlib takes 7 ms to load

from __future__ import annotations

import os
import re
import signal
import sys
from collections.abc import Callable, Iterable
from contextlib import closing
from typing import Any

TIMEOUT_SECONDS = 1.0
"""The time after which the script is killed, so that a Tab never hangs the shell."""

FILES = "files"
"""The first line of output if the shell should also offer local files."""

IN_GRID = "grid:"

NameLister = Callable[[str, str, str], Iterable[str]]
"""A function that takes the value of --grid, a folder and a prefix, and returns the names in that
grid folder that start with the prefix.
"""


def complete(
    words: list[str], commands: dict[str, Any], listed: NameLister
) -> tuple[bool, list[str]]:
    """Compute the completions of the last word. Return whether the shell should also offer local
    files, and the list of completions.

    :param words: the command line up to the cursor.
    """
    *before, current = words[1:]
    name, known, values = "", commands[""], 0
    options: dict[str, str] = {}
    wants = ""  # the option whose value comes next
    for word in before:
        if wants:
            options[wants], wants = word, ""
        elif word.startswith("-") and word != "-":
            key, _, value = word.partition("=")
            wants = key if known["options"].get(key) and not value else ""
        elif known["commands"]:
            name = f"{name} {word}".strip()
            if name not in commands:
                return False, []
            known = commands[name]
        else:
            values += 1
    if wants:
        kinds = {known["options"][wants]}
    elif current.startswith("-"):
        return False, [one for one in known["options"] if one.startswith(current)]
    elif known["commands"]:
        return False, [one for one in known["commands"] if one.startswith(current)]
    else:
        kinds = _kinds(known["arguments"], values)
    found: list[str] = []
    for kind in sorted(kinds):
        if kind.startswith("="):
            found += [one for one in kind[1:].split() if one.startswith(current)]
        elif kind == "either" and not current.startswith(IN_GRID):
            found += [f"{IN_GRID}/"] if f"{IN_GRID}/".startswith(current) else []
        elif kind in ("grid", "either"):
            start = IN_GRID if kind == "either" else ""
            paths = _paths(current.removeprefix(start), options.get("--grid", ""), listed)
            found += [start + path for path in paths]
    is_local = "file" in kinds or ("either" in kinds and not current.startswith(IN_GRID))
    return is_local, found


def _kinds(arguments: list[str], values: int) -> set[str]:
    """Return the kinds of value, such as file or grid path, that the next positional argument can
    take after `values` have been typed. In `arguments`, a star marks a repeatable argument.
    """
    for number, kind in enumerate(arguments):
        if kind.endswith("*"):
            last = 1 if values <= number else len(arguments) - number
            return {one.rstrip("*") for one in arguments[number : number + last]}
        if number == values:
            return {kind}
    return set()


def _paths(current: str, grid: str, listed: NameLister) -> list[str]:
    if not current.startswith("/"):
        return [] if current else ["/"]
    folder, _, start = current.rpartition("/")
    names = listed(grid, folder or "/", start)
    return [f"{folder}/{name}" for name in names if name.isprintable()]


def split(line: str) -> tuple[list[str], str]:
    """Split a shell line that may end within quotes.

    :returns: the unquoted words, the last of which may be empty, and the quote that is still open.
    """
    words, quote, in_word = [""], "", False
    letters = iter(line)
    for letter in letters:
        if letter in " \t\n" and not quote:
            words += [""] * in_word
            in_word = False
            continue
        in_word = True
        if letter == "\\" and quote != "'":
            escaped = next(letters, "")
            words[-1] += escaped if not quote or escaped in '\\"$`' else letter + escaped
        elif letter == quote:
            quote = ""
        elif letter in "'\"" and not quote:
            quote = letter
        else:
            words[-1] += letter
    return words, quote


def for_bash(found: Iterable[str], line: str, replaced: str) -> list[str]:
    """Turn candidates into the exact text that bash inserts, so that it expands nothing in them.

    :param replaced: the end of `line` that readline replaces. It starts after an open quote, or
        after a word break such as ":".
    """
    if not line.endswith(replaced):
        return []
    words, quote = split(line.removesuffix(replaced))
    return [_quoted(one[len(words[-1]) :], quote) for one in found]


def _quoted(text: str, quote: str) -> str:
    if not quote:
        return re.sub(r"[^\w/.:+\-\x80-\U0010ffff]", r"\\\g<0>", text)
    # Step out of the quotes for each special character: "!" cannot be escaped within them.
    special = "'" if quote == "'" else r'["\\$`!]'
    text = re.sub(special, rf"{quote}\\\g<0>{quote}", text)
    # Readline takes a quote at either end for the one that opens or closes the word.
    return quote * text.startswith(quote) + text + quote * text.endswith(quote)


def local_paths(current: str) -> list[str]:
    """Return the paths on this machine that start with `current`. Folders end with a slash."""
    folder, slash, start = current.rpartition("/")
    try:
        with os.scandir(folder + slash or ".") as entries:
            return [
                folder + slash + one.name + "/" * one.is_dir()
                for one in entries
                if one.name.startswith(start) and one.name.isprintable()
            ]
    except OSError:
        return []


def list_grid(grid: str, folder: str, start: str) -> list[str]:
    """Return the names in `folder` that start with `start`, or none if the grid cannot be reached.

    Folders end with a slash.
    """
    try:
        from filegrid.cli.quick import wire
        from filegrid.cli.quick.config import config_file
        from filegrid.cli.quick.rpc import LeaderConnection

        with closing(LeaderConnection(config_file(grid), strict=False)) as heads:
            listing = heads.ask(wire.LIST, wire.list_request(folder, before(start)), wire.LISTING)
        return [name for name in wire.names(listing) if name.startswith(start)]
    except Exception:  # an error message would garble the line that the user is typing
        return []


def before(start: str) -> str:
    """Return a listing cursor that sorts just before all names that begin with `start`."""
    last = ord(start[-1]) - 1 if start else 0
    return start[:-1] + (chr(last) + "\U0010ffff" if 0 < last < 0xD800 else "")


def main() -> None:
    """`python complete.py LINE [bash REPLACED]`: print the candidates for the end of LINE.

    Zsh and fish quote candidates themselves. For bash, see :func:`for_bash`.
    """
    import json

    signal.setitimer(signal.ITIMER_REAL, TIMEOUT_SECONDS)  # SIGALRM ends the process
    line, *more = sys.argv[1:]
    words, _ = split(line)
    if len(words) < 2:
        return
    with open(os.path.join(os.path.dirname(__file__), "commands.json")) as file:
        commands = json.load(file)
    is_local, found = complete(words, commands, list_grid)
    if len(more) == 2:
        if found and is_local:
            found += local_paths(words[-1])
        found = for_bash(found, line, more[1])
    elif more:
        # A bash function that was saved from release 0.2.0 passes its word breaks, and inserts $
        # and backticks unquoted.
        skip = max((words[-1].rfind(letter) + 1 for letter in more[0]), default=0)
        found = [one[skip:] for one in found if not re.search("[$`]", one)]
    sys.stdout.write("\n".join([FILES if is_local else "", *found, ""]))


if __name__ == "__main__":
    # The shell starts Python without site-packages, to save time, so add this package's folder.
    sys.path.append(os.path.join(os.path.dirname(__file__), os.pardir, os.pardir))
    main()
