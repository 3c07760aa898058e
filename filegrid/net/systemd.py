"""Send readiness and watchdog notifications to systemd (see sd_notify(3)).

Outside systemd, nothing is sent.
"""

from __future__ import annotations

import os
import socket
from collections.abc import Mapping

from twisted.internet.interfaces import IReactorTime
from twisted.logger import Logger

from filegrid.net.tasks import Loop

SEND_SECONDS = 1.0
"""The timeout for a notification if systemd is busy. The reactor is blocked meanwhile."""

_log = Logger()


class Supervisor:
    """The connection to the service manager, which kills the process if its watchdog pings stop.

    The pings come from the reactor, because a process with a stalled reactor cannot serve requests.

    :param environment: the environment that systemd set for this process.
    """

    def __init__(self, clock: IReactorTime, environment: Mapping[str, str] = os.environ) -> None:
        self._address = environment.get("NOTIFY_SOCKET", "")
        self._last_send_ok = True
        seconds = _watchdog_seconds(environment) if self._address else None
        self._watchdog: Loop | None = None
        if seconds is not None:
            self._watchdog = Loop(
                clock,
                lambda: self._notify("WATCHDOG=1"),
                seconds=seconds / 2,
                what="pinging the systemd watchdog",
            )

    def ready(self) -> None:
        """Report that the node is ready to serve, and start the watchdog pings."""
        self._notify("READY=1")
        if self._watchdog is not None:
            self._watchdog.start()

    def stopping(self) -> None:
        """Report that the node is shutting down. Watchdog pings continue."""
        self._notify("STOPPING=1")

    def stopped(self) -> None:
        if self._watchdog is not None:
            self._watchdog.stop()

    def _notify(self, text: str) -> None:
        if not self._address:
            return
        # A leading "@" stands for the zero byte of an abstract socket address.
        address = "\0" + self._address[1:] if self._address[0] == "@" else self._address
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
                sender.settimeout(SEND_SECONDS)
                sender.sendto(text.encode(), address)
            self._last_send_ok = True
        except OSError as error:
            if self._last_send_ok:  # log only the first of consecutive failures
                _log.warn("could not send {text} to systemd: {error}", text=text, error=error)
            self._last_send_ok = False


def _watchdog_seconds(environment: Mapping[str, str]) -> float | None:
    """Return the watchdog timeout in seconds, or None if this process has no watchdog."""
    microseconds = environment.get("WATCHDOG_USEC", "")
    pid = environment.get("WATCHDOG_PID", "")
    if not microseconds.isdecimal() or int(microseconds) == 0 or pid not in ("", str(os.getpid())):
        return None
    return int(microseconds) / 1_000_000
