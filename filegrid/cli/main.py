"""The `filegrid` command: runs a subcommand, and turns errors into one line and an exit code."""

from __future__ import annotations

import atexit
import os
import signal
import sys
from contextlib import suppress

from filegrid.cli.app import dispatch
from filegrid.cli.common.output import (
    BROKEN_PIPE,
    INTERRUPTED,
    TERMINATED,
    discard_stdout,
    error_line,
    escape_unencodable,
    exit_code,
    note,
)
from filegrid.errors import GridError


def run(arguments: list[str]) -> int:
    """Run one command and return its exit code."""
    if sys.stdout is None:
        note("filegrid: standard output is closed")
        return 1
    try:
        code = dispatch(arguments)
        sys.stdout.flush()
        return code
    except KeyboardInterrupt:
        note("")  # end the line on which the terminal echoed ^C
        return INTERRUPTED
    except GridError as error:
        note(error_line(error))
        return exit_code(error)
    except BrokenPipeError:
        discard_stdout()
        return BROKEN_PIPE
    except OSError as error:
        note(error_line(error))
        return exit_code(error)


def main() -> None:
    """Run the command line of this process; the entry point of the `filegrid` script."""
    code = 1  # the exit code after an uncaught exception
    # Registered first, so it runs last. It skips Python's module teardown, which takes a fifth of a
    # short command's time.
    atexit.register(lambda: _end(code))
    # Unwind as after Ctrl-C, so that the heads need not wait for open uploads to time out.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(TERMINATED))
    escape_unencodable()
    try:
        code = run(sys.argv[1:])
    except SystemExit as ended:  # raised by the SIGTERM handler
        code = ended.code if isinstance(ended.code, int) else 1
    sys.exit(code)


def _end(code: int) -> None:
    with suppress(AttributeError, OSError, ValueError):  # stdout may be closed or missing
        sys.stdout.flush()
    os._exit(code)
