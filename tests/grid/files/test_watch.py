"""Test the audit log, both as a live watch and as a history query."""

from __future__ import annotations

from filegrid.client.grid import GridClient
from filegrid.client.watch import Change, Watch
from filegrid.errors import HistoryGone, InvalidRequest
from filegrid.head.api import watches
from filegrid.head.state import audit_log
from filegrid.protocol.wire.history_pb2 import GetHistory, History
from tests.grid.case import GridCase
from tests.grid.multi_head_case import HeadsCase
from tests.grid.security.test_permissions import RightsCase


def told(changes: list[Change]) -> list[tuple[str, str]]:
    return [(one.kind, one.path) for one in changes]


class Watching(GridCase):
    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(2)  # until the heads agree on the latest feature level

    def so_far(self, path: str, since: int) -> list[Change]:
        async def read() -> list[Change]:
            return [one async for one in self.client.watch(path, since, follow=False)]

        return self.run_(read())

    def watch(self, path: str) -> Watch:
        return self.run_(self.client.watch(path).begin())

    def test_all_kinds(self) -> None:
        """A watch reports every kind of change in order, with its user, time and file version."""
        watch = self.watch("/a")
        self.run_(self.client.mkdir("/a/b", parents=True))
        self.put("/a/f", b"1")
        self.put("/a/f", b"2", overwrite=True)
        self.run_(self.client.append("/a/f", b"3"))
        self.run_(self.client.rename("/a/f", "/a/g"))
        version = self.run_(self.client.stat("/a/g")).version
        self.run_(self.client.remove("/a/g"))

        async def restored() -> None:
            [thrown] = [one async for one in self.client.list_trash() if one.path == "/a/g"]
            await self.client.restore(thrown.id)

        self.run_(restored())
        self.put("/elsewhere", b"")
        assert watch.since is not None
        found = self.so_far("/a", watch.since)
        self.assertEqual(
            told(found),
            [
                *(("made", "/a/b"), ("made", "/a/f"), ("replaced", "/a/f"), ("appended", "/a/f")),
                *(("moved", "/a/g"), ("removed", "/a/g"), ("restored", "/a/g")),
            ],
        )
        self.assertEqual([one.source for one in found if one.source], ["/a/f"])
        self.assertEqual({one.who for one in found}, {"client-1"})
        self.assertEqual([one.is_folder for one in found], [True] + 6 * [False])
        self.assertEqual({one.version for one in found[3:]}, {version})
        self.assertEqual(sorted(one.at for one in found), [one.at for one in found])
        # A watch can resume after any change.
        self.assertEqual(self.so_far("/a", found[2].number), found[3:])

    def test_waits(self) -> None:
        """A waiting watch promptly reports changes under its path, and no others."""
        watch = self.watch("/a")
        coming = self.begin(watch.next())
        self.put("/b", b"")
        self.grid.advance(70)
        self.assertNoResult(coming)
        begun = self.grid.clock.seconds()
        self.put("/a", b"")
        self.assertEqual(told([self.grid.wait(coming)]), [("made", "/a")])  # type: ignore[list-item]
        self.assertLess(self.grid.clock.seconds() - begun, 0.5)

    def test_too_many(self) -> None:
        """A watcher beyond the head's limit still gets its changes, a few seconds later."""
        self.patch(watches, "MAX_WATCHERS", 1)
        both = [self.watch("/a"), self.watch("/a")]
        coming = [self.begin(one.next()) for one in both]
        self.grid.advance(20)
        self.put("/a", b"")
        self.grid.advance(watches.RETRY_SECONDS + 1)
        for one in coming:
            self.assertEqual(getattr(self.successResultOf(one), "path", ""), "/a")

    def test_future(self) -> None:
        """A watch that waits on a future sequence number does not block other watches."""
        request = GetHistory(path="/b", after=10**12, as_kept=True, wait_ms=50_000)
        waiting = self.begin(self.client.access.session.wait(request, History, 50))
        self.grid.advance(1)
        coming = self.begin(self.watch("/a").next())
        self.put("/a", b"")
        self.assertIsNotNone(self.grid.wait(coming))
        waiting.addErrback(lambda _: None).cancel()

    def test_folder_moves(self) -> None:
        """A watch reports moves and removals of folders above or below its path."""
        watch = self.watch("/a/b")
        self.put("/a", b"")  # a file, not a folder
        self.run_(self.client.remove("/a"))
        self.run_(self.client.mkdir("/x/b/c", parents=True))
        self.run_(self.client.rename("/x", "/a"))
        self.run_(self.client.rename("/a/b/c", "/c"))
        self.run_(self.client.rename("/c", "/a/b/d"))
        self.run_(self.client.remove("/a", recursive=True))
        assert watch.since is not None
        found = self.so_far("/a/b", watch.since)
        self.assertEqual(
            [(one.kind, one.source, one.path) for one in found],
            [
                ("moved", "/x", "/a"),
                ("moved", "/a/b/c", "/c"),
                ("moved", "/c", "/a/b/d"),
                ("removed", "", "/a"),
            ],
        )

    def test_not_kept(self) -> None:
        """If changes were trimmed from the log, HistoryGone gives the position to resume from."""
        self.patch(audit_log, "MAX_CHANGES", 10)
        self.patch(audit_log, "TRIM_BATCH", 5)
        first = self.watch("/")
        for number in range(20):
            self.run_(self.client.mkdir(f"/{number}"))
        error = self.assertRaises(HistoryGone, self.run_, first.next())
        self.assertIn("list the files again, then watch from", str(error))
        self.run_(self.client.mkdir("/last"))
        self.assertEqual(told(self.so_far("/", error.latest)), [("made", "/last")])
        self.assertRaises(HistoryGone, self.so_far, "/", 10**15)
        self.assertRaises(InvalidRequest, self.client.watch, "/", -1)


class Rights(RightsCase):
    """Watches and history queries, which show only what the user's permissions allow."""

    def told_to(self, client: GridClient, path: str = "/") -> list[tuple[str, str, str]]:
        async def read() -> list[tuple[str, str, str]]:
            changes = client.watch(path, self.since, follow=False)
            return [(one.kind, one.source, one.path) async for one in changes]

        return self.run_(read())

    def test_seen(self) -> None:
        """A move out of a user's view appears as a removal, and a move into it has no source."""
        self.since = self.run_(self.ann.watch().begin()).since
        self.run_(self.operator.rename("/home/ann/deep", "/home/bob/ann"))
        self.run_(self.bob.remove("/home/bob/file"))
        self.run_(self.ann.rename("/home/ann/file", "/home/ann/mine"))
        moved = ("moved", "", "/home/bob/ann")
        self.assertEqual(
            self.told_to(self.ann),
            [("removed", "", "/home/ann/deep"), ("moved", "/home/ann/file", "/home/ann/mine")],
        )
        self.assertEqual(self.told_to(self.bob), [moved, ("removed", "", "/home/bob/file")])
        self.assertEqual(self.told_to(self.cid), [])
        self.assertEqual(len(self.told_to(self.operator)), 3)
        # Changes to an ancestor of the watched folder are reported, even if the user can only
        # traverse it.
        self.since = self.run_(self.ann.watch().begin()).since
        self.run_(self.operator.rename("/home", "/house"))
        self.assertEqual(self.told_to(self.ann, "/home/ann"), [("moved", "/home", "/house")])
        self.run_(self.operator.rename("/house", "/home"))
        self.run_(self.operator.remove("/home", recursive=True))
        self.assertEqual(self.told_to(self.ann, "/home/ann")[2:], [("removed", "", "/home")])
        self.assertEqual(self.told_to(self.cid), [])
        # A grant on a new folder does not reveal the history of an earlier folder at the same path.
        self.run_(self.operator.mkdir("/home/bob", parents=True))
        self.run_(self.operator.grant("cid", "read", "/home/bob"))
        self.assertEqual(self.told_to(self.cid), [("made", "", "/home/bob")])

    def test_who(self) -> None:
        """Users see only their own administrative changes, and operators see all of them."""

        async def kinds(client: GridClient, who: str = "") -> set[str]:
            return {one.kind async for one in client.history(who=who)}

        self.run_(self.ann.mkdir("/home/ann/new"))
        self.assertLessEqual({"set_grant", "raise_level"}, self.run_(kinds(self.operator)))
        self.assertEqual(self.run_(kinds(self.operator, "root")), {"set_grant"})
        self.assertEqual(self.run_(kinds(self.ann, "root")), set())
        self.assertEqual(self.run_(kinds(self.ann)), {"made"})


class Failover(HeadsCase):
    def test_no_gap(self) -> None:
        """A watch resumes without gaps after a failover and after a restart of all heads."""
        self.grid.advance(2)
        watch = self.run_(self.client.watch("/a").begin())
        expected = []
        for number in range(4):
            coming = self.begin(watch.next())
            leader = self.leader()
            if number == 3:
                for machine in self.grid.heads:
                    machine.crash()
                for machine in self.grid.heads:
                    self.grid.wait(machine.start())
            elif number:
                leader.kill()
                self.until_another_leads(leader)
                self.grid.wait(leader.start())
            self.run_(self.client.mkdir(f"/a/{number}", parents=True))
            expected.append(("made", f"/a/{number}"))
            change = self.grid.wait(coming)
            assert change is not None
            self.assertEqual((change.kind, change.path), expected[-1])

        async def again() -> list[tuple[str, str]]:
            return told([one async for one in self.client.watch("/a", 1, follow=False)])

        self.assertEqual(self.run_(again()), expected)
