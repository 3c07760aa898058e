"""What services write into their logs: an event a line, as text or as JSON.

What an event tells may come from anybody: the name of a file, what a peer says. So whatever is not
printable is escaped, and no text of a user can end a line, or begin one. Tracebacks, which have
several lines, are indented in text.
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

MAX_LETTERS = 4000
"""Of the text of an event; the rest is left out."""
MAX_TRACEBACK_LETTERS = 20_000
"""Of a traceback; its end tells more than its beginning."""

FILE_BYTES = 1_000_000
MAX_FILES = 100
"""After so many bytes a log file is set aside; the oldest of so many goes then."""


@implementer(ILogObserver)
class LogLines:
    """Writes them.

    :param node: the name of this one, which each line has: logs of many nodes are read together.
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
        lines = [f"{formatTime(event.get('log_time'))} [{named}] {printable(_said(event))}"]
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
            "text": _said(event),
            "seconds": event.get("seconds"),  # of a request that was slow
            "traceback": _traceback(event),
        }
        return f"{json.dumps({key: value for key, value in document.items() if value})}\n"


def _said(event: LogEvent) -> str:
    text = formatEvent(event)
    left_out = len(text) - MAX_LETTERS
    return text if left_out <= 0 else f"{text[:MAX_LETTERS]}... and {left_out} more letters"


def _traceback(event: LogEvent) -> str:
    failure = event.get("log_failure")
    if not isinstance(failure, Failure):
        return ""
    return failure.getTraceback()[-MAX_TRACEBACK_LETTERS:]


def _source(event: LogEvent) -> str:
    namespace = str(event.get("log_namespace") or "-")
    return "twisted" if namespace == "log_legacy" else namespace  # as its oldest parts say it


def _level(event: LogEvent) -> str:
    level = event.get("log_level")
    return "info" if level is None else str(level.name)


def _request(event: LogEvent) -> str:
    """The id of the request that was being worked on."""
    trace = current()
    return str(event.get("request") or (trace.name if trace is not None else ""))


def observer(twistd: Mapping[str, Any], node: str, *, as_json: bool) -> ILogObserver | None:
    """What writes where this twistd was told to log; None where that is no place for lines, or
    somebody named an observer of his own.

    :param twistd: its options.
    """
    if twistd.get("syslog") or twistd.get("logger"):
        return None
    name = twistd["logfile"]
    if twistd["nodaemon"] and name in (None, "", "-"):
        sys.stdout.reconfigure(errors="backslashreplace")  # type: ignore[union-attr]
        return LogLines(sys.stdout, node, as_json=as_json)
    if name == "-":
        return None  # which twistd refuses, as nobody would see it
    file = LogFile.fromFullPath(
        name or "twistd.log", rotateLength=FILE_BYTES, maxRotatedFiles=MAX_FILES
    )
    if not signal.getsignal(signal.SIGUSR1):  # which twistd's own files obey as well
        signal.signal(signal.SIGUSR1, lambda *_: _rotate(file))
    return LogLines(file, node, as_json=as_json)


def _rotate(file: LogFile) -> None:
    from twisted.internet import reactor

    reactor.callFromThread(file.rotate)  # type: ignore[attr-defined]
