"""Tests that conditional and range requests follow RFC 9110."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from filegrid.gateway.conditions import http_date, precondition_status, requested_span
from filegrid.http.messages import Headers, HttpError

CHANGED = 1_700_000_000.7
SAME, LATER, EARLIER = (http_date(CHANGED + more) for more in (0, 10, -10))


class Conditions(SynchronousTestCase):
    def check(self, expected: int | None, *fields: tuple[str, str], reads: bool = True) -> None:
        self.assertEqual(
            precondition_status(Headers(fields), '"a"', CHANGED, reads=reads), expected, fields
        )

    def test_match(self) -> None:
        """If-Match allows a write only to the version that the client names."""
        for value in ('"a"', "*", '"b", "a"', "a"):
            self.check(None, ("if-match", value), reads=False)
        for value in ('"b"', 'W/"a"', ""):
            self.check(412, ("if-match", value), reads=False)
        self.assertEqual(
            precondition_status(Headers([("if-match", "*")]), None, 0, reads=False), 412
        )

    def test_none_match(self) -> None:
        """A matching If-None-Match gives 304 for a read and 412 for a write."""
        for value in ('"a"', 'W/"a"', "*", '"b","a"'):
            self.check(304, ("if-none-match", value))
            self.check(412, ("if-none-match", value), reads=False)
        self.check(None, ("if-none-match", '"b"'))
        self.assertIsNone(
            precondition_status(Headers([("if-none-match", "*")]), None, 0, reads=False)
        )

    def test_dates(self) -> None:
        """Dates are compared to the second, and are ignored if an ETag condition is present."""
        for date, expected in ((SAME, 304), (LATER, 304), (EARLIER, None), ("soon", None)):
            self.check(expected, ("if-modified-since", date))
        for date, expected in ((SAME, None), (LATER, None), (EARLIER, 412), ("soon", None)):
            self.check(expected, ("if-unmodified-since", date))
        for date in (
            "Thu, 32 Jan 2026 00:00:00 GMT",
            "Thu, 1 Jan 99999999999999999999 00:00:00 GMT",
        ):
            self.check(None, ("if-modified-since", date))
        self.check(None, ("if-modified-since", SAME), reads=False)
        self.check(None, ("if-none-match", '"b"'), ("if-modified-since", SAME))
        self.check(None, ("if-match", '"a"'), ("if-unmodified-since", EARLIER))


class Ranges(SynchronousTestCase):
    def span(self, size: int, said: str, *fields: tuple[str, str]) -> tuple[int, int] | None:
        return requested_span(Headers([("range", said), *fields]), size, '"a"', CHANGED)

    def test_ranges(self) -> None:
        """A range is clamped to the file's size, and invalid or multiple ranges are ignored."""
        for said, expected in (
            ("bytes=0-0", (0, 1)),
            ("bytes=2-", (2, 10)),
            ("bytes=2-99999999999999999999", (2, 10)),
            ("bytes=-3", (7, 10)),
            ("bytes=-30", (0, 10)),
            ("bytes=5-2", None),
            ("bytes=-", None),
            ("bytes=0-1,3-4", None),
            ("lines=1-2", None),
        ):
            self.assertEqual(self.span(10, said), expected, said)

    def test_unsatisfiable(self) -> None:
        """An unsatisfiable range gets 416 with the file's size."""
        for size, said in ((10, "bytes=10-"), (10, "bytes=-0"), (0, "bytes=0-"), (0, "bytes=-5")):
            error = self.assertRaises(HttpError, self.span, size, said)
            self.assertEqual(error.status, 416)
            self.assertEqual(error.headers, [("Content-Range", f"bytes */{size}")])

    def test_if_range(self) -> None:
        """If If-Range does not match, the whole file is sent."""
        for said, counts in (('"a"', True), ('"b"', False), ('W/"a"', False), (SAME, True)):
            found = self.span(10, "bytes=1-", ("if-range", said))
            self.assertEqual(found, (1, 10) if counts else None, said)
        self.assertIsNone(self.span(10, "bytes=1-", ("if-range", LATER)))
