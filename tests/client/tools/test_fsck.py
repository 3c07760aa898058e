"""Tests for the problems that fsck detects."""

from __future__ import annotations

from filegrid.chunk.transfers import MAX_INSPECTED
from filegrid.client.grid import GridClient
from filegrid.client.read.manifest import Manifest
from filegrid.client.stat import Stat
from filegrid.client.tools import fsck as check
from filegrid.client.tools.fsck import INSPECT_BATCH_CHUNKS, ChunkProblem, Finding, Fsck
from filegrid.errors import InvalidRequest
from filegrid.model import Address
from filegrid.protocol.wire import chunk_pb2
from tests.grid.case import CHUNK, GridCase, content


class Checks(GridCase):
    def setUp(self) -> None:
        super().setUp()
        self.put("/f", content(2 * CHUNK))
        self.run_(self.client.mkdir("/d"))
        self.put("/d/g", content(100))

    def check(self, path: str = "/", *, verify: bool = False) -> list[Finding]:
        findings: list[Finding] = []
        checker = Fsck(self.client, findings.append)
        self.run_(checker.verify(path) if verify else checker.ask(path))
        self.summary = checker.summary
        return findings

    def test_well(self) -> None:
        """A healthy grid has no findings, and the summary counts the files, chunks and replicas
        checked.
        """
        self.assertEqual(self.check(), [])
        self.assertEqual((self.summary.files, self.summary.chunks), (2, 3))
        self.assertEqual(self.check(verify=True), [])
        self.assertEqual((self.summary.files, self.summary.replicas), (2, 9))
        self.assertEqual(self.check("/d"), [])
        self.assertEqual((self.summary.files, self.summary.chunks), (1, 1))
        self.assertEqual(self.check("/f", verify=True), [])
        self.assertEqual(self.summary.replicas, 6)

    def test_corrupt(self) -> None:
        """Verification finds corruption that no read has hit yet, and the replica is then
        repaired.
        """
        holder = self.holders("/f", 1)[0]
        self.flip("/f", holder, index=1)
        self.assertEqual(self.check(), [])
        (finding,) = self.check(verify=True)
        self.assertEqual(
            (finding.trouble, finding.path, finding.index), (ChunkProblem.CORRUPT, "/f", 1)
        )
        states = {one.server: one.document()["state"] for one in finding.replicas}
        self.assertEqual(states.pop(holder), "corrupt")
        self.assertEqual(set(states.values()), {"good"})
        self.grid.advance(5)
        self.until_healthy(30)
        self.assertEqual(self.check(verify=True), [])

    def test_many(self) -> None:
        """Small files are verified in batches, and only the corrupt one is reported."""
        names = [f"/d/{number:03}" for number in range(INSPECT_BATCH_CHUNKS + 20)]
        for name in names:
            self.put(name, name.encode())
        self.flip(names[7], self.holders(names[7])[0], offset=2)
        (finding,) = self.check("/d", verify=True)
        self.assertEqual((finding.trouble, finding.path), (ChunkProblem.CORRUPT, names[7]))
        self.assertEqual(self.summary.replicas, 3 * (len(names) + 1))

    def test_too_many(self) -> None:
        """A request to inspect more than MAX_INSPECTED chunks is rejected."""
        request = chunk_pb2.InspectChunks(chunk_ids=[bytes(16)] * (MAX_INSPECTED + 1))
        address = Address.parse(self.manifest("/d/g").chunks[0].replicas[0].address)
        asking = self.client.access.pool.ask(
            address, request, chunk_pb2.Inspection, timeout_seconds=5
        )
        with self.assertRaisesRegex(InvalidRequest, "at most 256"):
            self.run_(asking)

    def test_under_replicated(self) -> None:
        """A chunk that has lost replicas is reported as under-replicated, with or without
        verification.
        """
        path = "/d/g"
        holders = self.holders(path)
        others = [one.name for one in self.grid.chunk_servers if one.name not in holders]
        for name in (*holders[:2], others[0]):  # too few are left for repair
            self.grid.machine(name).kill()
        self.grid.advance(8)
        for verify in (False, True):
            found = {finding.path: finding.trouble for finding in self.check("/d", verify=verify)}
            self.assertEqual(found, {path: ChunkProblem.UNDER_REPLICATED})

    def test_missing(self) -> None:
        """A chunk with no replica left is reported as missing, but only in checks that cover its
        path.
        """
        self.put("/alone", content(10), replication=1)
        self.grid.machine(self.holders("/alone")[0]).kill()
        self.grid.advance(8)
        self.until_repaired()
        for verify in (False, True):
            (finding,) = self.check(verify=verify)
            self.assertEqual((finding.trouble, finding.path), (ChunkProblem.MISSING, "/alone"))
        self.assertEqual(self.check("/d"), [])

    def test_out_of_reach(self) -> None:
        """A chunk whose server is temporarily unreachable is reported as unknown, not missing
        (R18).
        """
        self.put("/alone", content(10), replication=1)
        self.grid.network.isolate(self.holders("/alone")[0])
        found = self.check("/alone", verify=True)
        self.assertEqual([finding.trouble for finding in found], [ChunkProblem.UNKNOWN])

    def until_repaired(self) -> None:
        for _ in range(100):
            self.grid.advance(0.5)
            if self.status().chunks.under_replicated == 0:
                return
        self.fail("not repaired")


class Written(GridCase):
    settings = {"trash_seconds": 0}

    def test_appended(self) -> None:
        """A file that is appended to during the check is still verified."""
        self.put("/log", content(2 * CHUNK))
        located, left = check.stored_manifest, [b"more", b"and more"]

        async def locate(client: GridClient, stat: Stat) -> Manifest:
            if left:
                await self.client.append(stat.path, left.pop())
                await self.client.access.runtime.sleep(2)  # the old version is collected
            return await located(client, stat)

        self.patch(check, "stored_manifest", locate)
        checker = Fsck(self.client, lambda finding: None)
        self.run_(checker.verify("/"), 60)
        self.assertEqual(checker.summary.files, 1)
        self.assertGreaterEqual(checker.summary.chunks, 3)
