"""Tests that each log event is one line, whatever characters a file name contains."""

from __future__ import annotations

import io
import json

from twisted.logger import Logger, LogLevel
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from filegrid.service.log_format import MAX_TEXT_CHARS, LogLines
from filegrid.trace import Trace, enter, leave

FORGED = "a\n2026-01-01T00:00:00+0000 [head-1 filegrid#info] all is well\r\x1b[2K\u2028b"


class Lines(SynchronousTestCase):
    def setUp(self) -> None:
        self.out = io.StringIO()

    def log(self, *, as_json: bool) -> Logger:
        observer = LogLines(self.out, "head-1", as_json=as_json)
        return Logger("filegrid.test", observer=observer)

    def test_log_injection(self) -> None:
        """Newlines and terminal escapes in a name are escaped, so it cannot forge a log line."""
        self.log(as_json=False).warn("{path} is gone", path=FORGED)
        line = self.out.getvalue()
        self.assertEqual((line.count("\n"), line.isascii()), (1, True))
        self.assertTrue(line[:-1].isprintable())
        self.assertIn("[head-1 filegrid.test#warn] a\\n2026-", line)

    def test_json(self) -> None:
        """A JSON log line has the node, level, request ID and the original text."""
        trace = Trace(0xAB, lambda: 0.0)
        token = enter(trace)
        self.log(as_json=True).warn("{path} is gone", path=FORGED)
        leave(token)
        line = self.out.getvalue()
        self.assertEqual(line.count("\n"), 1)
        found = json.loads(line)
        self.assertRegex(found.pop("time"), r"^20\d\d-\d\d-\d\dT[\d:.]+\+00:00$")
        self.assertEqual(
            found,
            {
                "node": "head-1",
                "level": "warn",
                "request": "00000000000000ab",
                "source": "filegrid.test",
                "text": f"{FORGED} is gone",
            },
        )

    def test_long_event_is_truncated(self) -> None:
        """A very long event is truncated."""
        self.log(as_json=False).info("{name}", name="x" * 10 * MAX_TEXT_CHARS)
        self.assertLess(len(self.out.getvalue()), MAX_TEXT_CHARS + 200)

    def test_traceback(self) -> None:
        """Traceback lines are indented, so that none can be mistaken for an event."""
        for as_json in (False, True):
            try:
                raise ValueError(FORGED)
            except ValueError:
                self.log(as_json=as_json).emit(LogLevel.critical, "it broke", log_failure=Failure())
        first, *indented, document = self.out.getvalue().splitlines()
        self.assertTrue(first.endswith("#critical] it broke"))
        self.assertGreater(len(indented), 3)
        self.assertTrue(all(line.startswith("\t") for line in indented))
        self.assertIn("ValueError", json.loads(document)["traceback"])
