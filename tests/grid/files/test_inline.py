"""Test inline data, which is committed with the metadata and later flushed to chunk servers."""

from __future__ import annotations

import io
from pathlib import Path
from typing import Any

from twisted.internet.defer import Deferred

from filegrid.client.read.content import Content
from filegrid.client.rpc.session_state import OpenedSession
from filegrid.client.stat import Stat
from filegrid.client.tools.fsck import Finding, Fsck, inspect_file
from filegrid.client.tree import TransferReport, download_folder, upload_folder
from filegrid.errors import (
    AlreadyExists,
    GridError,
    InvalidRequest,
    MalformedFrame,
    NoSpace,
    Unavailable,
)
from filegrid.head import disk_space
from filegrid.head.inline import flusher
from filegrid.head.servers import chunk_writer
from filegrid.head.service import Head
from filegrid.head.state.schema import Registers
from filegrid.model import BLOCK_BYTES, Address, Role, digest_of, digest_over
from filegrid.net.chunks import write_batch
from filegrid.net.rpc.dial import DataPool
from filegrid.net.tasks import gather
from filegrid.protocol.wire import values_pb2
from filegrid.protocol.wire.head_pb2 import OpenedFile
from tests.grid.case import GridCase, content

SETTLED_SECONDS = 4.0


async def _wait(answer: Deferred[OpenedFile]) -> OpenedFile:
    return await answer


class InlineCase(GridCase):
    """A grid that stores files of up to 1,000 bytes inline."""

    heads = 3
    settings = {
        "inline_bytes": 1000,
        "trash_seconds": 0,
        "collection_grace_seconds": 1,
    }

    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(3)
        self.run_(self.client.access.session.renewed_level())

    def registers(self) -> Registers:
        leader = self.grid.leading()
        assert leader is not None
        found: Registers = leader._namespace.registers()
        return found

    def waiting(self) -> tuple[int, int]:
        registers = self.registers()
        return registers.inline_contents, registers.inline_bytes

    def held(self) -> int:
        """Return the total number of replicas on all chunk servers."""
        return sum(len(self.stored_chunks(one)) for one in self.grid.chunk_servers)


class Settles(InlineCase):
    def test_settles(self) -> None:
        """An inline file is readable at once, and is soon flushed to the chunk servers."""
        self.put("/a", b"short")
        self.assertEqual((self.waiting(), self.held()), ((1, 5), 0))
        self.assertEqual(self.read("/a"), b"short")
        self.assertEqual(self.run_(self.client.read_bytes("/a", 1, 3)), b"hor")
        self.grid.advance(SETTLED_SECONDS)
        self.assertEqual((self.waiting(), self.held()), ((0, 0), 3))
        self.assertEqual(self.read("/a"), b"short")
        self.assertEqual(len(self.holders("/a")), 3)

    def test_all_ways_in(self) -> None:
        """Written, streamed, appended and copied files are readable before and after the flush."""
        self.put("/bytes", b"bytes")
        self.run_(self.client.put(io.BytesIO(b"stream"), "/stream"))
        self.put("/appended", b"one")
        self.run_(self.client.append("/appended", b"two"))
        self.run_(self.client.copy("/bytes", "/copy"))
        self.put("/long", content(1001))
        self.put("/empty", b"")
        wanted = {
            "/bytes": b"bytes",
            "/stream": b"stream",
            "/appended": b"onetwo",
            "/copy": b"bytes",
            "/long": content(1001),
            "/empty": b"",
        }
        self.assertEqual({path: self.read(path) for path in wanted}, wanted)
        self.grid.advance(SETTLED_SECONDS)
        self.assertEqual(self.waiting(), (0, 0))
        self.assertEqual({path: self.read(path) for path in wanted}, wanted)

    def test_listed(self) -> None:
        """A content listing includes the data of inline files."""
        for number in range(5):
            self.put(f"/f{number}", b"%d" % number)
        contents, _ = self.run_(self.client.list_contents("/"))
        read = [self.run_(one.pread(0, 10)) for one in contents]
        self.assertEqual(read, [b"0", b"1", b"2", b"3", b"4"])
        self.assertEqual(self.held(), 0)

    def test_hot(self) -> None:
        """Recently written or repeatedly read inline data is returned in the reply to an open."""
        self.put("/a", b"short")
        self.run_(self.client.copy("/a", "/cold"))
        self.grid.advance(SETTLED_SECONDS)
        self.assertTrue(self.comes_along("/a"))
        self.assertEqual([self.comes_along("/cold") for _ in range(2)], [False, False])
        self.grid.advance(1)
        self.assertTrue(self.comes_along("/cold"))
        self.assertEqual(self.read("/cold"), b"short")

    def test_parts(self) -> None:
        """Single and batched opens allow extents only while a chunk server is up to merge them."""
        lookups = self.client.access.lookups

        def told() -> list[bool]:
            together = self.run_(gather(_wait(lookups.open(path)) for path in ("/a", "/b")))
            alone = self.run_(_wait(lookups.open("/a")))
            return [one.takes_parts for one in (*together, alone)]

        self.put("/a", b"short")
        self.put("/b", b"short")
        self.assertEqual(told(), [True] * 3)
        for machine in self.grid.chunk_servers:
            machine.kill()
        self.grid.advance(1)
        self.assertEqual(told(), [False] * 3)
        self.grid.wait(self.grid.chunk_servers[0].start())
        self.grid.advance(1)
        self.assertEqual(told(), [True] * 3)

    def comes_along(self, path: str) -> bool:
        opened = self.run_(_wait(self.client.access.lookups.open(path)))
        return bool(opened.page.chunks[0].data)

    def test_removed(self) -> None:
        """Inline files that are removed or replaced before the flush leave no chunks behind."""
        self.put("/a", b"first")
        self.put("/a", b"second", overwrite=True)
        self.put("/b", b"gone")
        self.run_(self.client.remove("/b"))
        self.grid.advance(10)
        self.assertEqual(self.waiting(), (0, 0))
        self.assertEqual(self.held(), 3)
        self.assertEqual(self.read("/a"), b"second")

    def test_first_release(self) -> None:
        """A client that predates inline data waits for the flush and then gets replicas."""
        self.put("/a", b"short")
        page = self.manifest("/a")
        self.assertEqual(len(page.chunks[0].replicas), 3)
        self.assertEqual(page.chunks[0].data, b"")

    def test_head_lost(self) -> None:
        """If the leader dies before flushing inline data, the next leader flushes it."""
        for number in range(20):
            self.put(f"/f{number}", b"%d" % number)
        leader = self.grid.leader()
        assert leader is not None
        leader.crash()
        self.assertEqual(self.read("/f7"), b"7")
        self.grid.advance(15)
        self.assertEqual(self.waiting(), (0, 0))
        self.assertEqual([self.read(f"/f{number}") for number in range(20)],
                         [b"%d" % number for number in range(20)])  # fmt: skip

    def test_damaged(self) -> None:
        """A leader whose inline data is corrupt stops, and the next leader flushes the data."""
        self.put("/a", b"short")
        damaged = self.grid.leader()
        assert damaged is not None and isinstance(damaged.node, Head)
        names = damaged.node._namespace
        names.commit()
        names.persist_inline()
        with names._database as database:
            database.execute("UPDATE inline SET data = ?", (b"shorn",))
        self.grid.advance(15)
        self.assertIsNone(damaged.node)
        self.assertEqual((self.waiting(), self.read("/a")), ((0, 0), b"short"))

    def test_idle(self) -> None:
        """An idle leader rarely scans for inline data but still flushes it, also on restart."""
        looks, look = list[float](), flusher.InlineFlusher._reload_backlog

        def note(one: flusher.InlineFlusher) -> None:
            looks.append(self.grid.clock.seconds())
            look(one)

        self.patch(flusher.InlineFlusher, "_reload_backlog", note)
        self.grid.advance(60)
        self.assertLess(len(looks), 60)
        self.put("/a", b"first")
        self.grid.advance(SETTLED_SECONDS)
        self.assertEqual((self.waiting(), self.held()), ((0, 0), 3))
        self.put("/b", b"second")
        for machine in self.grid.heads:
            machine.crash()
        for machine in self.grid.heads:
            machine.start()
        self.grid.advance(20)
        self.assertEqual((self.waiting(), self.held()), ((0, 0), 6))

    def test_chunk_server_lost(self) -> None:
        """Inline data stays readable while most chunk servers are down, and is flushed later."""
        self.put("/a", b"first")
        for machine in self.grid.chunk_servers[:3]:
            machine.kill()
        self.grid.advance(10)
        self.assertEqual(self.read("/a"), b"first")
        for machine in self.grid.chunk_servers[:3]:
            machine.start()
        self.grid.advance(20)
        self.assertEqual(self.waiting(), (0, 0))
        self.assertEqual(len(self.holders("/a")), 3)

    def test_no_server_takes_it(self) -> None:
        """Inspection and fsck do not wait for replicas of inline data that cannot be flushed."""
        self.put("/a", b"short")
        for machine in self.grid.chunk_servers[:4]:
            machine.kill()
        self.grid.advance(10)
        stat = self.run_(self.client.stat("/a"))
        self.assertEqual(self.run_(inspect_file(self.client, stat), 10), [])
        findings: list[Finding] = []
        checker = Fsck(self.client, findings.append)
        self.run_(checker.verify("/"), 30)
        self.assertEqual((checker.summary.files, findings), (1, []))


class Around(InlineCase):
    def test_many_replicas(self) -> None:
        """A file that needs more replicas than there are heads goes directly to chunk servers."""
        self.put("/a", b"four", replication=4)
        self.assertEqual((self.waiting(), self.held()), ((0, 0), 4))

    def test_policy(self) -> None:
        """A file is not stored inline if its folder requires more replicas than there are heads."""
        operator = self.new_client("operator-1", role=Role.OPERATOR)
        self.addCleanup(lambda: self.run_(operator.close()))
        self.run_(operator.mkdir("/four"))
        self.run_(operator.set_policy("/four", replication=4))
        self.put("/four/a", b"four")
        self.assertEqual((self.waiting(), self.held()), ((0, 0), 4))

    def test_full(self) -> None:
        """When the flush backlog is full, new files go directly to the chunk servers."""
        self.patch(flusher, "MAX_BACKLOG_BYTES", 10)
        self.put("/a", b"123456")
        self.put("/b", b"123456")
        self.assertEqual((self.waiting(), self.held()), ((1, 6), 3))
        self.assertEqual(self.read("/b"), b"123456")

    def noted(self) -> list[int]:
        """Return a list that records the length of all inline data sent to the heads from now
        on.
        """
        asked, admit = list[int](), flusher.InlineFlusher.admit

        def note(one: flusher.InlineFlusher, length: int) -> int:
            if length:
                asked.append(length)
            return admit(one, length)

        self.patch(flusher.InlineFlusher, "admit", note)
        return asked

    def test_policy_known(self) -> None:
        """A client stops sending inline data for a folder whose policy rules it out.

        Other folders are not affected.
        """
        operator = self.new_client("operator-1", role=Role.OPERATOR)
        self.addCleanup(lambda: self.run_(operator.close()))
        self.run_(operator.mkdir("/four/below", parents=True))
        self.run_(operator.set_policy("/four", replication=4))
        asked = self.noted()
        for path in ("/four/a", "/four/b", "/four/below/c", "/d"):
            self.put(path, b"four")
        self.put("/e", b"12345", replication=4)
        self.put("/four/f", b"12345", replication=4)
        self.put("/four/g", b"123", replication=3)
        self.assertEqual(asked, [4, 4, 5, 3])
        folder = Path(self.mktemp())
        folder.mkdir()
        for number in range(3):
            (folder / str(number)).write_bytes(b"six" * 2)
        report = TransferReport(expected=lambda _: None, moved=lambda _: None, failed=self.fail)
        self.grid.advance(61)
        for place in ("/four/1", "/four/2", "/four/3", "/near"):
            work = upload_folder(
                self.client, folder, place, replication=None, overwrite=False, report=report
            )
            self.run_(work)
        self.assertEqual(asked[4:], [6] * 9)

    def test_enough(self) -> None:
        """A client pauses sending inline data after the heads have refused it."""
        asked = self.noted()
        self.patch(flusher, "MAX_BACKLOG_BYTES", 0)
        for path in ("/a", "/b", "/c"):
            self.put(path, b"short")
        self.assertEqual(asked, [5])
        self.patch(flusher, "MAX_BACKLOG_BYTES", 10)
        self.grid.advance(1)
        self.put("/d", b"short")
        self.assertEqual(self.waiting(), (1, 5))

    def test_very_many(self) -> None:
        """The flush backlog is also limited by file count, since even tiny files use memory."""
        self.patch(flusher, "MAX_BACKLOG_FILES", 2)
        for path in ("/a", "/b", "/c"):
            self.put(path, b"1")
        self.assertEqual((self.waiting(), self.held()), ((2, 2), 3))

    def test_copied(self) -> None:
        """When the backlog is full, a copy waits for its source's flush and shares its chunk."""
        self.patch(flusher, "MAX_BACKLOG_BYTES", 10)
        self.put("/a", b"123456")
        for number in range(5):
            self.run_(self.client.copy("/a", f"/{number}"))
            self.grid.advance(0.2)
        self.assertEqual((self.waiting(), self.held()), ((0, 0), 6))
        self.assertEqual([self.read(f"/{number}") for number in range(5)], [b"123456"] * 5)

    def test_refused(self) -> None:
        """Inline data that does not match the declared size is rejected and not stored."""
        session = self.run_(self.client.access.session.opened())
        wrong = values_pb2.Publish(
            path="/a", content_id=session.begin_upload(), size=3, chunk_bytes=65536, data=b"four"
        )
        change = self.client.access.session.change(wrong, values_pb2.Node, session)
        self.assertRaisesRegex(Exception, "does not match the file size", self.run_, change)
        self.assertEqual(self.waiting(), (0, 0))

    def test_much_said(self) -> None:
        """An inline file with the maximum amount of metadata can still be flushed."""
        said = {"k": "v" * 8191}
        self.run_(self.client.write_bytes("/a", b"short", metadata=said))
        self.grid.advance(SETTLED_SECONDS)
        self.assertEqual((self.waiting(), self.held()), ((0, 0), 3))
        self.assertEqual(self.run_(self.client.stat("/a")).metadata, said)

    def test_servers_full(self) -> None:
        """Inline data is refused when the chunk servers are full, so it cannot accumulate."""
        for machine in self.grid.chunk_servers:
            machine.disk.capacity_bytes = 1
        self.grid.advance(3)
        self.assertRaises(NoSpace, self.put, "/a", b"short")
        self.assertEqual(self.waiting(), (0, 0))

    def test_heads_nearly_full(self) -> None:
        """Heads that are low on space still accept metadata, and data goes to the chunk servers."""
        for machine in self.grid.heads:
            machine.disk.capacity_bytes = 2 * disk_space.RESERVE_BYTES
        self.grid.advance(3)
        self.put("/a", b"short")
        self.assertEqual((self.waiting(), self.held()), ((0, 0), 3))

    def test_standby_full(self) -> None:
        """When a standby is low on space, new data goes directly to the chunk servers."""
        standby = next(one for one in self.grid.heads if one is not self.grid.leader())
        standby.disk.capacity_bytes = disk_space.RESERVE_BYTES
        self.grid.advance(3)
        self.put("/a", b"short")  # the standby reports its low space in its reply
        self.grid.advance(SETTLED_SECONDS)
        self.put("/b", b"short")
        self.assertEqual((self.waiting(), self.held()), ((0, 0), 6))

    def test_answer_lost(self) -> None:
        """A retried publish gets the original reply, even if the heads now refuse inline data."""
        session = self.client.access.session
        opened, retry_budget = self.run_(session.opened()), session.retry_budget()
        once, publish = opened.once(), self.publication(opened, b"data")
        made = self.run_(session._send(publish, values_pb2.Node, retry_budget, once))
        self.patch(flusher, "MAX_BACKLOG_BYTES", 0)
        again = self.run_(session._send(publish, values_pb2.Node, retry_budget, once))
        self.assertEqual(again, made)

    def test_said_again(self) -> None:
        """Inline data in a duplicate request is ignored and cannot replace another file's."""
        self.put("/a", b"good")
        session = self.client.access.session
        opened, retry_budget = self.run_(session.opened()), session.retry_budget()
        once, mine = opened.once(), self.publication(opened, b"mine")
        self.run_(session._send(mine, values_pb2.Node, retry_budget, once))
        self.run_(self.client.copy("/a", "/cold"))
        cold = self.run_(self.client.stat("/cold"))
        other = self.publication(opened, b"evil")
        other.content_id = cold.content_id
        self.run_(session._send(other, values_pb2.Node, retry_budget, once))
        self.grid.advance(SETTLED_SECONDS)
        self.assertEqual(self.read("/cold"), b"good")

    def test_same_id(self) -> None:
        """If the content id of a removed file is reused, reads return the new data."""
        session = self.client.access.session
        opened, retry_budget = self.run_(session.opened()), session.retry_budget()
        publish = self.publication(opened, b"old")
        self.run_(session._send(publish, values_pb2.Node, retry_budget, opened.once()))
        self.run_(self.client.remove("/b", now=True))
        self.grid.advance(SETTLED_SECONDS)
        again = self.publication(opened, b"new")
        again.content_id = publish.content_id
        self.run_(session._send(again, values_pb2.Node, retry_budget, opened.once()))
        self.assertEqual(self.read("/b"), b"new")

    def test_other_bytes(self) -> None:
        """Inline data that does not match its declared digest or size never reaches the log."""
        session, leader = self.client.access.session, self.grid.leading()
        assert leader is not None
        opened, logged = self.run_(session.opened()), leader._log.last_index
        for data in (b"ONE", b"one more"):
            publish = self.publication(opened, b"one")
            publish.data = data
            self.assertRaises(InvalidRequest, self.run_, session.change(publish, values_pb2.Node))
        self.assertEqual(leader._log.last_index, logged)

    def publication(self, session: OpenedSession, data: bytes) -> values_pb2.Publish:
        return values_pb2.Publish(
            path="/b",
            content_id=session.begin_upload(),
            size=len(data),
            chunk_bytes=BLOCK_BYTES,
            digest=digest_over([digest_of(data)]),
            data=data,
        )


class Folders(InlineCase):
    """Folder uploads and downloads, which transfer many inline files per request."""

    def setUp(self) -> None:
        super().setUp()
        self.local = Path(self.mktemp())
        self.local.mkdir()
        self.files = {f"f{number:02}": b"%d" % number * 9 for number in range(70)}
        self.files |= {"empty": b"", "long": content(1001)}
        for name, data in self.files.items():
            (self.local / name).write_bytes(data)
        (self.local / "f07").chmod(0o640)
        self.failed: list[GridError] = []
        self.moved = 0

    def move(self, size: int) -> None:
        self.moved += size

    def report(self) -> TransferReport:
        return TransferReport(
            expected=lambda size: None, moved=self.move, failed=self.failed.append
        )

    def upload(self) -> None:
        self.run_(
            upload_folder(
                self.client,
                self.local,
                "/d",
                replication=None,
                overwrite=False,
                report=self.report(),
            )
        )

    def download(self) -> dict[str, bytes]:
        target = Path(self.mktemp())
        work = download_folder(self.client, "/d", target, overwrite=False, report=self.report())
        self.run_(work)
        self.assertEqual((target / "f07").stat().st_mode & 0o777, 0o640)
        return {path.name: path.read_bytes() for path in target.iterdir()}

    def test_there_and_back(self) -> None:
        """Each file of a batch has its own outcome, so one conflict does not fail the rest."""
        self.run_(self.client.mkdir("/d"))
        self.put("/d/f03", b"other")
        self.upload()
        self.assertEqual([error.subject for error in self.failed], ["/d/f03"])
        self.assertIsInstance(self.failed[0], AlreadyExists)
        self.assertEqual(self.moved, sum(map(len, self.files.values())) - len(self.files["f03"]))
        self.assertEqual(self.waiting()[0], 70)
        self.assertEqual(self.download(), self.files | {"f03": b"other"})
        self.grid.advance(SETTLED_SECONDS)
        self.assertEqual(self.waiting()[0], 0)
        self.assertEqual(self.download(), self.files | {"f03": b"other"})

    def test_enough(self) -> None:
        """Files that do not fit in the flush backlog go to chunk servers, and none is lost."""
        self.patch(flusher, "MAX_BACKLOG_BYTES", 200)
        self.upload()
        self.assertEqual(self.failed, [])
        self.assertGreater(self.waiting()[0], 0)
        self.assertLess(self.waiting()[0], 30)
        self.assertEqual(self.download(), self.files)

    def opened_as(self, data: bytes) -> Content:
        """Open the file /a as if the head had returned the given inline data."""
        self.put("/a", b"short")
        opened = self.run_(_wait(self.client.access.lookups.open("/a")))
        opened.page.chunks[0].data = data
        return Content(self.client.access, Stat.from_wire(opened.node), opened.page)

    def test_all_along(self) -> None:
        """A file that is opened with inline data still exposes its chunks through its manifest."""
        found = self.opened_as(b"short")
        self.assertEqual(found.given, b"short")
        self.assertEqual(self.run_(found.manifest.placed(0)).data, b"short")

    def test_wrong_bytes(self) -> None:
        """Inline data that does not match the digest is discarded, and the read succeeds."""
        found = self.opened_as(b"wrong")
        self.assertIsNone(found.given)
        self.assertEqual(self.run_(found.pread(0, 9)), b"short")

    def test_wrong_length(self) -> None:
        """Inline data of the wrong length is discarded, and the read raises MalformedFrame."""
        found = self.opened_as(b"sho")
        self.assertIsNone(found.given)
        self.assertRaises(MalformedFrame, self.run_, found.pread(0, 9))


class Appended(InlineCase):
    settings = {**InlineCase.settings, "trash_seconds": 3600}

    def test_trash(self) -> None:
        """Versions replaced by appends are not trashed, as the new version has their data."""
        self.put("/a", b"one")
        for _ in range(3):
            self.run_(self.client.append("/a", b"two"))
        self.assertEqual(self.read("/a"), b"onetwotwotwo")
        self.assertEqual(self.run_(self.thrown()), [])

    async def thrown(self) -> list[str]:
        return [one.path async for one in self.client.list_trash()]


class Few(InlineCase):
    chunk_servers = 3

    def refuse(self, count: int) -> list[str]:
        """Make ``count`` servers refuse writes from heads; return a log of writes to the others."""
        store, sent = write_batch.store_batch, list[str]()
        refusing = {one.name for one in self.grid.chunk_servers[:count]}

        def refuse(pool: DataPool, address: Address, *rest: Any) -> Any:
            if address.host in refusing:
                raise Unavailable("there is no way from here")
            sent.append(address.host)
            return store(pool, address, *rest)

        self.patch(chunk_writer, "store_batch", refuse)
        return sent

    def test_one_takes_nothing(self) -> None:
        """If one server refuses a flush, the others take it and repair adds the last replica."""
        self.refuse(1)
        self.put("/a", b"short")
        self.grid.advance(20)
        self.assertEqual((self.waiting(), self.held()), ((0, 0), 3))

    def test_most_take_nothing(self) -> None:
        """Failing flushes do not flood the one working server, even while a client waits."""
        sent = self.refuse(2)
        self.put("/a", b"short")
        hurried = self.new_client("client-2", timeout_seconds=20)
        stat = self.run_(hurried.stat("/a"))
        self.run_(inspect_file(hurried, stat))
        self.grid.advance(20)
        self.assertEqual(self.waiting(), (1, 5))
        self.assertLess(len(sent), 5)
        self.run_(hurried.close())


class Alone(InlineCase):
    heads = 1

    def test_one_head(self) -> None:
        """A single head stores nothing inline, because the data would be on only one disk."""
        self.put("/a", b"short")
        self.assertEqual((self.waiting(), self.held()), ((0, 0), 3))
