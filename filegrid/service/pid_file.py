"""Prevent twistd's pid file from blocking the start of a service.

twistd refuses to start if the pid in its pid file is in use, and all services started in one folder
share that file. After a crash or reboot, or in a container, the pid often belongs to an unrelated
process or to this one. The pid file is not needed for mutual exclusion: the lock in the data folder
provides that.
"""

from __future__ import annotations

import os
from collections.abc import MutableMapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import psutil

_TWISTD_PID = "twistd.pid"
"""twistd's default pid file."""

_SLACK_SECONDS = 2.0
"""The tolerance for the process start time that the kernel reports."""


def prepare(twistd: MutableMapping[Any, Any], name: str) -> None:
    """Remove a stale pid file, and avoid sharing one with another service.

    If another service is running from this folder, the pid file and a daemon's log file are named
    after this service instead. In a read-only folder, no pid file is written.

    :param twistd: twistd's parsed options, which are modified in place.
    :param name: the name of this service.
    """
    if twistd["pidfile"] == _TWISTD_PID:
        if not os.access(".", os.W_OK):
            twistd["pidfile"] = ""
        elif _is_in_use(Path(_TWISTD_PID)):
            twistd["pidfile"] = f"{name}.pid"
            if not twistd["nodaemon"]:
                twistd["logfile"] = twistd["logfile"] or f"{name}.log"
    if twistd["pidfile"] and not _is_in_use(path := Path(twistd["pidfile"])):
        with suppress(OSError):  # twistd will report that it cannot write the file
            path.unlink()


def _is_in_use(path: Path) -> bool:
    """Return whether the twistd that wrote the pid file is running, allowing for pid reuse."""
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
