"""Tests for :mod:`filegrid.mount.listing`."""

from __future__ import annotations

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from filegrid.client.stat import Stat
from filegrid.errors import Unavailable
from filegrid.mount import listing
from filegrid.mount.listing import Listing, Page


def stat(name: str) -> Stat:
    return Stat(f"/{name}", "file", 0, 0.0, 3, "", 1, 1, 0, b"")


class Listings(SynchronousTestCase):
    def setUp(self) -> None:
        self.pages = {"": "ab", "b": "", "c": "de"}
        self.following = {"": "b", "b": "c", "c": None}
        self.asked: list[str] = []
        self.is_away = False
        self.patch(listing, "BATCH_ENTRIES", 1)
        self.listing = Listing(self.fetch, lambda: [stat("new")])

    async def fetch(self, after: str) -> Page:
        self.asked.append(after)
        if self.is_away:
            raise Unavailable("no head answers")
        return [stat(one) for one in self.pages[after]], self.following[after]

    def names(self, number: int) -> list[str]:
        found = []
        while self.successResultOf(Deferred.fromCoroutine(self.listing.load(number))):
            for one in self.listing.cached(number):
                found.append(one.name)
                number += 1
        return found

    def test_all_pages(self) -> None:
        """All pages are listed in order, followed by the unpublished files."""
        self.assertEqual(self.names(0), ["a", "b", "d", "e", "new"])
        self.assertEqual(self.asked, ["", "b", "c"])

    def test_resume_and_rewind(self) -> None:
        """Resuming within the current page fetches nothing, and seeking backwards restarts the
        listing.
        """
        self.assertEqual(self.names(3), ["e", "new"])
        self.assertEqual(self.names(5), [])
        self.assertEqual(self.asked, ["", "b", "c"])
        self.assertEqual(self.names(1), ["b", "d", "e", "new"])
        self.assertEqual(self.asked[3:], ["", "b", "c"])

    def test_after_an_error(self) -> None:
        """A page that failed to load is retried, not skipped."""
        self.assertTrue(self.successResultOf(Deferred.fromCoroutine(self.listing.load(0))))
        self.is_away = True
        self.failureResultOf(Deferred.fromCoroutine(self.listing.load(2)), Unavailable)
        self.is_away = False
        self.assertEqual(self.names(2), ["d", "e", "new"])
