"""Global options, output formatting and exit codes for all commands."""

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
"""The exit code after Ctrl-C. By shell convention, it is 128 plus the signal number."""

TERMINATED = 143
"""The exit code after SIGTERM."""

BROKEN_PIPE = 141
"""The exit code after the reader of standard output closed the pipe (SIGPIPE)."""

_BUILT_IN = (
    (FileNotFoundError, 3),
    (FileExistsError, 4),
    (PermissionError, 7),
)

_SURROGATES = re.compile("[\udc80-\udcff]")
"""Lone surrogates, which stand for non-UTF-8 bytes (as in a link target) and cannot be printed."""


class Invocation(SimpleNamespace):
    """The global options of a command, stored in click's ``ctx.obj``."""

    grid: str | None = None
    timeout_seconds: float | None = None
    trace: bool = False

    @classmethod
    def current(cls) -> Invocation:
        """Return the global options of the running command."""
        return click.get_current_context().find_object(cls) or cls()

    def config_file(self) -> Path:
        """Return the path of the client configuration file.

        :raises filegrid.errors.NoSuchPath: if none is found.
        """
        from filegrid.config.client import find_client_config

        return find_client_config(self.grid, os.environ)


def connect(config: Path, timeout_seconds: float) -> Any:
    """Call :func:`filegrid.connect`, importing the client only when a command needs it."""
    return import_module("filegrid").connect(str(config), timeout_seconds=timeout_seconds)


def print_json(document: object) -> None:
    """Print one JSON document to standard output."""
    import json

    text = json.dumps(document, ensure_ascii=not supports_unicode(sys.stdout), indent=2)
    click.echo(_SURROGATES.sub(lambda found: f"\\u{ord(found[0]):04x}", text))


def escape_unencodable() -> None:
    """Make the standard streams escape characters that they cannot encode instead of failing."""
    for stream in (sys.stdout, sys.stderr):
        if isinstance(stream, io.TextIOWrapper) and not supports_unicode(stream):
            stream.reconfigure(errors="backslashreplace")


def supports_unicode(stream: TextIO | None) -> bool:
    """Return whether `stream` can encode every Unicode character."""
    encoding = getattr(stream, "encoding", None) or "utf-8"
    return codecs.lookup(encoding).name.startswith("utf")


def standard_input() -> BinaryIO:
    """Return standard input as a binary stream.

    :raises InvalidRequest: if it is closed.
    """
    if sys.stdin is None:
        raise InvalidRequest("standard input is closed")
    return sys.stdin.buffer


def note(text: str) -> None:
    """Print a message for the user to standard error."""
    click.echo(text, err=True)


def discard_stdout() -> None:
    """Redirect standard output to /dev/null, so that Python's flush at exit cannot fail."""
    os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())


def human_bytes(count: int) -> str:
    """Format a size in powers of 1000, such as ``1.5 MB``."""
    from rich.filesize import decimal

    return decimal(count)


def counted(number: int, what: str) -> str:
    """Format a count with its noun: ``1 head``, ``3 heads``."""
    return f"{number} {what}{'' if number == 1 else 's'}"


def shown(name: str) -> str:
    """Escape the unprintable characters in a name, so that it is safe to print to a terminal."""
    return printable(name)


def exit_code(error: BaseException) -> int:
    """Return the exit code for an error, or 1 if it has no specific code."""
    if isinstance(error, GridError):
        return error.exit_code
    if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
        return 8
    if isinstance(error, FileNotFoundError) and not error.filename:
        return 1  # raised when there is no usable temporary folder; no path is missing
    return next((code for kind, code in _BUILT_IN if isinstance(error, kind)), 1)


def error_line(error: BaseException) -> str:
    return f"filegrid: {shown(one_line(error))}"
