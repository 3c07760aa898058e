"""What all commands share: the grid that is meant, what they print, how they end."""

from __future__ import annotations

import codecs
import errno
import io
import os
import re
import sys
from importlib import import_module
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any, BinaryIO, TextIO

import click

from filegrid.errors import GridError, InvalidRequest, one_line, printable

if TYPE_CHECKING:
    from pathlib import Path

INTERRUPTED = 130
"""As shells say of a process that Ctrl-C ended: 128 and the signal's number."""

TERMINATED = 143
"""Likewise, by SIGTERM."""

BROKEN_PIPE = 141
"""Likewise, by SIGPIPE; whoever closed the pipe wanted no more."""

_BUILT_IN = (
    (FileNotFoundError, 3),
    (FileExistsError, 4),
    (PermissionError, 7),
)

_FOREIGN = re.compile("[\udc80-\udcff]")
"""What Python makes of bytes that are no UTF-8, as a link may lead to: nobody can print that."""


class Invocation(SimpleNamespace):
    """What stands before, or among, the options of every command; click's ``ctx.obj``."""

    grid: str | None = None
    timeout_seconds: float | None = None
    trace: bool = False

    @classmethod
    def current(cls) -> Invocation:
        """Of the command that click runs."""
        return click.get_current_context().find_object(cls) or cls()

    def config_file(self) -> Path:
        """:raises filegrid.errors.NoSuchPath: where no configuration is found."""
        from filegrid.config.client import find_client_config

        return find_client_config(self.grid, os.environ)


def connect(config: Path, timeout_seconds: float) -> Any:
    """:func:`filegrid.connect`, whose imports only the commands that use a grid shall wait for."""
    return import_module("filegrid").connect(str(config), timeout_seconds=timeout_seconds)


def print_json(document: object) -> None:
    """One JSON document on standard output."""
    import json

    text = json.dumps(document, ensure_ascii=not takes_all(sys.stdout), indent=2)
    click.echo(_FOREIGN.sub(lambda found: f"\\u{ord(found[0]):04x}", text))


def escape_foreign() -> None:
    """Let letters that this terminal's encoding does not have be escaped, rather than an error."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and not takes_all(stream):
            stream.reconfigure(errors="backslashreplace")


def takes_all(stream: TextIO | None) -> bool:
    """Whether every letter can be written there."""
    encoding = getattr(stream, "encoding", None) or "utf-8"
    return codecs.lookup(encoding).name.startswith("utf")


def standard_input() -> BinaryIO:
    """:raises InvalidRequest: where it is closed."""
    if sys.stdin is None:
        raise InvalidRequest("standard input is closed")
    return sys.stdin.buffer


def note(text: str) -> None:
    """Something for a person, beside what was asked for: on standard error."""
    click.echo(text, err=True)


def say_no_more() -> None:
    """Python flushes standard output once more at the end; let it have somewhere to go."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def human_bytes(count: int) -> str:
    """``1.5 MB``: in powers of 1000, as disks are sold."""
    from rich.filesize import decimal

    return decimal(count)


def counted(number: int, what: str) -> str:
    """``1 head``, ``3 heads``."""
    return f"{number} {what}{'' if number == 1 else 's'}"


def shown(name: str) -> str:
    """A name as a terminal may have it: what is not printable is escaped."""
    return printable(name)


def exit_code(error: BaseException) -> int:
    """The command's exit code for an error; 1 for one that has no code of its own."""
    if isinstance(error, GridError):
        return error.exit_code
    if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
        return 8
    if isinstance(error, FileNotFoundError) and not error.filename:
        return 1  # it is no path that is missing, but any place for temporary files
    return next((code for kind, code in _BUILT_IN if isinstance(error, kind)), 1)


def error_line(error: BaseException) -> str:
    return f"filegrid: {shown(one_line(error))}"
