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

    def test_whole(self) -> None:
        """All pages come in order, and what is not in the grid yet comes last."""
        self.assertEqual(self.names(0), ["a", "b", "d", "e", "new"])
        self.assertEqual(self.asked, ["", "b", "c"])

    def test_goes_on_anywhere(self) -> None:
        """Whoever goes on in a page does not ask again; who goes back begins anew."""
        self.assertEqual(self.names(3), ["e", "new"])
        self.assertEqual(self.names(5), [])
        self.assertEqual(self.asked, ["", "b", "c"])
        self.assertEqual(self.names(1), ["b", "d", "e", "new"])
        self.assertEqual(self.asked[3:], ["", "b", "c"])

    def test_after_an_error(self) -> None:
        """A page that could not be fetched is the next one all the same."""
        self.assertTrue(self.successResultOf(Deferred.fromCoroutine(self.listing.load(0))))
        self.is_away = True
        self.failureResultOf(Deferred.fromCoroutine(self.listing.load(2)), Unavailable)
        self.is_away = False
        self.assertEqual(self.names(2), ["d", "e", "new"])
