"""Tests for :mod:`filegrid.head.servers.scans`."""

from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.servers.scans import FAIR_SHARE, SCAN_PAGE, Priority, Scans


def drain(scans):
    pages = []
    while scans:
        pages.append(scans.next_page())
    return pages


class Order(SynchronousTestCase):
    def test_by_priority(self):
        scans = Scans()
        for priority in reversed(Priority):
            scans.add(priority, lambda priority=priority: ([priority], True))
        self.assertEqual(drain(scans), [[priority] for priority in Priority])

    def test_full_scan_is_not_starved(self):
        scans = Scans()
        scans.add(Priority.DEAD_SERVER, lambda: ([b"dead"], False))
        scans.add(Priority.FULL, lambda: ([b"full"], False))
        pages = [scans.next_page() for _ in range(2 * FAIR_SHARE)]
        self.assertEqual(pages.count([b"full"]), 2)

    def test_repeated_scan_is_queued_once(self):
        """A repeated request queues exactly one more scan, since the running scan has already
        passed some chunks.
        """
        scans, ids = Scans(), list(range(SCAN_PAGE + 1))
        scans.add(Priority.PARTIAL, lambda: (ids, True), "a")
        self.assertEqual(scans.next_page(), ids[:-1])
        for _ in range(5):
            scans.add(Priority.PARTIAL, lambda: (ids, True), "a")
        self.assertEqual(drain(scans), [ids[-1:], ids[:-1], ids[-1:]])
