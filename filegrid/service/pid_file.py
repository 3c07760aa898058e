"""twistd's pid file, which must keep no service from starting.

twistd does not start where the number in its pid file is in use, and gives all services that are
started in one folder the same file. After a crash, after a reboot and in a container that number is
often somebody else's, or our own. What keeps two processes from one data folder is the lock in it.
"""

from __future__ import annotations

import os
from collections.abc import MutableMapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil

_TWISTD_PID = "twistd.pid"
"""What it is called where the command line does not say."""

_SLACK_SECONDS = 2.0
"""By how much the kernel's idea of when a process began may be off."""


def settle(twistd: MutableMapping[Any, Any], name: str) -> None:
    """Let nothing that is left of an earlier process be in the way.

    Where another service that was started in this folder runs, this one's pid file, and the log of
    one in the background, are called after itself. In a folder that cannot be written to there is
    no pid file.

    :param twistd: its own options, parsed.
    :param name: the service's own.
    """
    if twistd["pidfile"] == _TWISTD_PID:
        if not os.access(".", os.W_OK):
            twistd["pidfile"] = ""
        elif _is_in_use(Path(_TWISTD_PID)):
            twistd["pidfile"] = f"{name}.pid"
            if not twistd["nodaemon"]:
                twistd["logfile"] = twistd["logfile"] or f"{name}.log"
    if twistd["pidfile"] and not _is_in_use(path := Path(twistd["pidfile"])):
        with suppress(OSError):  # twistd says that it cannot write it
            path.unlink()


def _is_in_use(path: Path) -> bool:
    """Whether the twistd that wrote it runs, and not another process that has its number now."""
    try:
        pid, written_at = int(path.read_text()), path.stat().st_mtime
        process = psutil.Process(pid)
        return (
            pid != os.getpid()
            and process.create_time() <= written_at + _SLACK_SECONDS
            and any("twistd" in part for part in process.cmdline())
        )
    except (OSError, ValueError, psutil.Error):
        return False
