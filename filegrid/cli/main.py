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
    error_line,
    escape_foreign,
    exit_code,
    note,
    say_no_more,
)
from filegrid.errors import GridError


def run(arguments: list[str]) -> int:
    """Run one command and say how it ended, as an exit code."""
    if sys.stdout is None:
        note("filegrid: standard output is closed")
        return 1
    try:
        code = dispatch(arguments)
        sys.stdout.flush()
        return code
    except KeyboardInterrupt:
        note("")  # the terminal's ^C stands in this line
        return INTERRUPTED
    except GridError as error:
        note(error_line(error))
        return exit_code(error)
    except BrokenPipeError:
        say_no_more()
        return BROKEN_PIPE
    except OSError as error:
        note(error_line(error))
        return exit_code(error)


def main() -> None:
    """Where the `filegrid` script enters."""
    code = 1  # of a bug: Python prints its traceback
    # Registered first, it runs last. Python would go on and take all modules apart, which is a
    # fifth of what a short command costs.
    atexit.register(lambda: _end(code))
    # As after Ctrl-C all is ended in good order, so that no upload has to time out at the heads.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(TERMINATED))
    escape_foreign()
    try:
        code = run(sys.argv[1:])
    except SystemExit as ended:  # as by SIGTERM
        code = ended.code if isinstance(ended.code, int) else 1
    sys.exit(code)


def _end(code: int) -> None:
    with suppress(AttributeError, OSError, ValueError):  # it may be closed, or not be there
        sys.stdout.flush()
    os._exit(code)
