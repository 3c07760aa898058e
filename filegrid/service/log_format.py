"""The log format of the services: one event per line, as text or JSON.

Events can contain untrusted text, such as file names and messages from peers. Unprintable
characters are therefore escaped, so that such text cannot end a line or forge one. In the text
format, the lines of a traceback are indented.
"""

from __future__ import annotations

import json
import signal
import sys
from collections.abc import Mapping
from datetime import datetime, timezone
from typing import Any, TextIO

from twisted.logger import ILogObserver, LogEvent, formatEvent, formatTime
from twisted.python.failure import Failure
from twisted.python.logfile import LogFile
from zope.interface import implementer

from filegrid.errors import printable
from filegrid.trace import current

MAX_TEXT_CHARS = 4000
"""The maximum length of an event's text. The rest is truncated."""
MAX_TRACEBACK_CHARS = 20_000
"""The maximum length of a traceback. Its end is kept, because that is the most useful part."""

FILE_BYTES = 1_000_000
MAX_FILES = 100
"""A log file is rotated at FILE_BYTES, and this many old files are kept."""


@implementer(ILogObserver)
class LogLines:
    """A log observer that writes one line per event.

    :param node: the node's name. Every line includes it, so that logs can be merged.
    """

    def __init__(self, out: TextIO | LogFile, node: str, *, as_json: bool) -> None:
        self._out = out
        self._node = node
        self._line = self._json if as_json else self._text

    def __call__(self, event: LogEvent) -> None:
        self._out.write(self._line(event))
        self._out.flush()

    def _text(self, event: LogEvent) -> str:
        source, level, request = _source(event), _level(event), _request(event)
        named = f"{self._node} {source}#{level}" + (f" {request}" if request else "")
        lines = [f"{formatTime(event.get('log_time'))} [{named}] {printable(_message(event))}"]
        lines += [f"\t{printable(line)}" for line in _traceback(event).splitlines()]
        return "".join(f"{line}\n" for line in lines)

    def _json(self, event: LogEvent) -> str:
        at = datetime.fromtimestamp(event.get("log_time", 0.0), timezone.utc)
        document = {
            "time": at.isoformat(timespec="milliseconds"),
            "node": self._node,
            "level": _level(event),
            "request": _request(event),
            "source": _source(event),
            "text": _message(event),
            "seconds": event.get("seconds"),  # the duration of a slow request
            "traceback": _traceback(event),
        }
        return f"{json.dumps({key: value for key, value in document.items() if value})}\n"


def _message(event: LogEvent) -> str:
    text = formatEvent(event)
    left_out = len(text) - MAX_TEXT_CHARS
    return text if left_out <= 0 else f"{text[:MAX_TEXT_CHARS]}... and {left_out} more characters"


def _traceback(event: LogEvent) -> str:
    failure = event.get("log_failure")
    if not isinstance(failure, Failure):
        return ""
    return failure.getTraceback()[-MAX_TRACEBACK_CHARS:]


def _source(event: LogEvent) -> str:
    namespace = str(event.get("log_namespace") or "-")
    return "twisted" if namespace == "log_legacy" else namespace  # Twisted's legacy log API


def _level(event: LogEvent) -> str:
    level = event.get("log_level")
    return "info" if level is None else str(level.name)


def _request(event: LogEvent) -> str:
    """Return the id of the request during which the event was logged."""
    trace = current()
    return str(event.get("request") or (trace.name if trace is not None else ""))


def observer(twistd: Mapping[str, Any], node: str, *, as_json: bool) -> ILogObserver | None:
    """Return an observer that writes to twistd's log destination.

    Return None if twistd logs to syslog or to a custom observer.

    :param twistd: twistd's parsed options.
    """
    if twistd.get("syslog") or twistd.get("logger"):
        return None
    name = twistd["logfile"]
    if twistd["nodaemon"] and name in (None, "", "-"):
        sys.stdout.reconfigure(errors="backslashreplace")  # type: ignore[union-attr]
        return LogLines(sys.stdout, node, as_json=as_json)
    if name == "-":
        return None  # twistd rejects logging to stdout as a daemon
    file = LogFile.fromFullPath(
        name or "twistd.log", rotateLength=FILE_BYTES, maxRotatedFiles=MAX_FILES
    )
    if not signal.getsignal(signal.SIGUSR1):  # rotate on SIGUSR1, as twistd does
        signal.signal(signal.SIGUSR1, lambda *_: _rotate(file))
    return LogLines(file, node, as_json=as_json)


def _rotate(file: LogFile) -> None:
    from twisted.internet import reactor

    reactor.callFromThread(file.rotate)  # type: ignore[attr-defined]
