"""Test scrubbing, which finds and repairs bit rot by reading back every replica."""

from __future__ import annotations

from filegrid.config.settings import ScrubSettings
from tests.grid.case import CHUNK, GridCase, content


class Rot(GridCase):
    sections = {"scrub": ScrubSettings(days=0.0001)}  # 8.64 s
    settings = {"collection_grace_seconds": 5, "trash_seconds": 0}

    def test_healed_unread(self) -> None:
        """A corrupt byte that no client reads is found within the scrub period and repaired."""
        data = content(3 * CHUNK)
        self.put("/f", data)
        victim = self.holders("/f", 1)[0]
        self.flip("/f", victim, index=1)
        self.grid.advance(9)
        self.until_healthy(20)
        quarantine = self.grid.machine(victim).disk.names("/data/quarantine")
        self.assertEqual(len(quarantine), 1)
        rot = {one.name: one.scrubbed.rot_found for one in self.status().chunk_servers}
        self.assertEqual({name for name, count in rot.items() if count}, {victim})
        self.assertEqual(self.read("/f"), data)

    def test_everything_is_verified(self) -> None:
        """Every replica has been verified by the end of the scrub period."""
        for number in range(10):
            self.put(f"/f{number}", content(1000, number))
        self.grid.advance(10)
        holding = [one for one in self.status().chunk_servers if one.chunks]
        self.assertGreaterEqual(len(holding), 3)
        for server in holding:
            self.assertEqual(server.scrubbed.never_verified, 0)
            self.assertGreater(server.scrubbed.oldest_verified_ms, 0)

    def test_worn_out_sector(self) -> None:
        """A replica with an unreadable sector is quarantined and replaced."""
        self.put("/f", content(CHUNK))
        victim = self.holders("/f")[0]
        chunk_id = self.manifest("/f").chunks[0].chunk.id.hex()
        disk = self.grid.machine(victim).disk
        disk.fail_reads(f"/data/chunks/{chunk_id[-2:]}/{chunk_id}")
        self.grid.advance(9)
        self.until_healthy(20)
        self.assertEqual(disk.names("/data/quarantine"), [chunk_id])


class Never(GridCase):
    sections = {"scrub": ScrubSettings(days=0.0)}

    def test_never(self) -> None:
        """A scrub period of 0 days disables scrubbing."""
        self.put("/f", content(CHUNK))
        self.grid.advance(60)
        servers = self.status().chunk_servers
        self.assertEqual(sum(one.scrubbed.never_verified for one in servers), 3)
