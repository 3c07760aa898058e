"""Test that replicas written to one rack are spread out when another rack becomes available."""

from __future__ import annotations

from filegrid.client.tools.fsck import ChunkProblem, Finding, Fsck
from filegrid.config.settings import BalanceSettings
from filegrid.head.servers import redundancy
from filegrid.head.service import Head
from filegrid.model import Role
from filegrid.protocol.wire.values_pb2 import SPREAD_HOST
from tests.grid.case import CHUNK, GridCase, content

FILES = 6


class SpreadCase(GridCase):
    """Racks r1 (chunk-1, chunk-3) and r2 (chunk-2, chunk-4); r2 is down while files are written."""

    chunk_servers = 4
    racks = 2
    settings = {"replication": 2}
    away = ("chunk-2", "chunk-4")

    def write_without(self, folder: str = "") -> None:
        for name in self.away:
            self.grid.machine(name).kill()
        self.grid.advance(8)
        for number in range(FILES):
            self.put(f"{folder}/f{number}", content(CHUNK, number))
        self.grid.advance(3)

    def come_back(self) -> None:
        for name in self.away:
            self.grid.wait(self.grid.machine(name).start())
        self.grid.advance(4)

    def racks_of(self, path: str) -> set[str]:
        racks = {one.name: one.rack for one in self.status().chunk_servers}
        return {racks[name] for name in self.holders(path)}

    def replicas(self) -> int:
        return sum(len(self.stored_chunks(one)) for one in self.grid.chunk_servers)

    def found(self) -> list[ChunkProblem]:
        findings: list[Finding] = []
        self.run_(Fsck(self.client, findings.append).ask("/"))
        return [one.trouble for one in findings]

    def verified(self, path: str) -> list[ChunkProblem]:
        findings: list[Finding] = []
        self.run_(Fsck(self.client, findings.append).verify(path))
        return [one.trouble for one in findings]


class Spreading(SpreadCase):
    def test_rack_returns(self) -> None:
        """Status and fsck report single-rack chunks until they are spread without surplus."""
        self.write_without()
        self.assertEqual(self.status().chunks.in_one_rack, 0)  # no other rack is available
        self.come_back()
        status = self.status()
        self.assertEqual((status.condition, status.chunks.in_one_rack), ("yellow", FILES))
        self.assertEqual(status.chunks.healthy, FILES)
        self.assertIn(f"{FILES} chunks have had all replicas in one rack", status.because[0])
        self.assertEqual(self.found(), [ChunkProblem.IN_ONE_RACK] * FILES)
        self.assertEqual(self.verified("/"), [ChunkProblem.IN_ONE_RACK] * FILES)
        self.assertEqual(self.verified("/f1"), [ChunkProblem.IN_ONE_RACK])
        self.grid.advance(30)
        for number in range(FILES):
            self.assertEqual(len(self.racks_of(f"/f{number}")), 2)
            self.assertEqual(len(self.holders(f"/f{number}")), 2)
        self.assertEqual(self.replicas(), 2 * FILES)
        self.assertEqual((self.status().condition, [*self.status().work]), ("green", []))
        self.assertEqual(self.found(), [])

    def test_next_leader(self) -> None:
        """A restarted head spreads replicas that were written to one rack before its restart."""
        self.write_without()
        self.grid.head.kill()
        self.come_back()
        self.grid.wait(self.grid.head.start())
        self.grid.advance(40)
        for number in range(FILES):
            self.assertEqual(len(self.racks_of(f"/f{number}")), 2)

    def test_policy(self) -> None:
        """Replicas in a folder with the spread "host" stay in one rack until that is unset."""
        operator = self.new_client("operator", role=Role.OPERATOR)
        self.run_(self.client.mkdir("/videos"))
        self.run_(operator.set_policy("/videos", spread=SPREAD_HOST))
        self.write_without("/videos")
        self.come_back()
        self.grid.advance(30)
        self.assertEqual(self.status().condition, "green")
        self.assertEqual(self.racks_of("/videos/f0"), {"dc1/r1"})
        self.run_(operator.set_policy("/videos", unset=["spread"]))
        self.grid.advance(30)
        self.assertEqual(len(self.racks_of("/videos/f0")), 2)
        self.run_(operator.close())

    def test_many_policies(self) -> None:
        """Many policy changes in a row do not each cause a scan of all chunks.

        Garbage collection and drains have to wait for those scans.
        """
        self.patch(redundancy, "SCAN_PAGE", 1)
        self.put("/f", content(3 * CHUNK))
        self.grid.advance(5)
        assert isinstance(self.grid.head.node, Head)
        known, steps = self.grid.head.node._redundancy, 0
        for _ in range(100):
            known.recheck_spread()
            known.step()
        while known.step():
            steps += 1
        self.assertLess(steps, 20)


class FullRack(SpreadCase):
    sections = {"balance": BalanceSettings(band_percent=100)}

    def test_no_room(self) -> None:
        """If the other rack is full, nothing moves, and the status gives the reason."""
        self.write_without()
        for name in self.away:
            self.grid.machine(name).disk.capacity_bytes = CHUNK
        self.come_back()
        before = [self.stored_chunks(one) for one in self.grid.chunk_servers]
        self.grid.advance(30)
        self.assertEqual([self.stored_chunks(one) for one in self.grid.chunk_servers], before)
        (work,) = self.status().work
        self.assertIn("no second rack", work.waits_for)
        for name in self.away:
            self.grid.machine(name).disk.capacity_bytes = 1 << 34
        self.grid.advance(30)
        self.assertEqual(len(self.racks_of("/f0")), 2)
