"""Test that the what-if and explain reports describe the grid's redundancy accurately."""

from __future__ import annotations

from typing import Any

from filegrid.client.tools.explain import explain
from filegrid.errors import IntegrityError, InvalidRequest, IsAFolder, Unavailable
from filegrid.head.healing import forecast
from tests.grid.case import CHUNK, GridCase, content


class WhatIf(GridCase):
    def what_if(self, *down: str) -> dict[str, Any]:
        return self.run_(self.client.what_if(*down))

    def test_comes_true(self) -> None:
        """The forecast for losing two servers matches the actual placement of the replicas."""
        for number in range(12):
            self.put(f"/f{number}", content(CHUNK, number), replication=2 if number % 2 else 3)
        self.put("/one", content(10), replication=1)
        names = ("chunk-1", "chunk-2")
        holders = {f"/f{number}": set(self.holders(f"/f{number}")) for number in range(12)}
        holders["/one"] = set(self.holders("/one"))
        found = self.what_if(*names)
        left = {path: len(held - set(names)) for path, held in holders.items()}
        unreadable = sorted(path for path, count in left.items() if not count)
        single = sorted(path for path, count in left.items() if count == 1 < len(holders[path]))
        self.assertEqual((found["unreadable"], found["one_replica"]), (unreadable, single))
        self.assertEqual(found["chunks"], 13)
        short = [path for path, count in left.items() if count < len(holders[path])]
        self.assertEqual(found["under_replicated_chunks"], len(short))
        copies = sum(
            (len(holders[path]) - left[path]) * (CHUNK if path != "/one" else 10)
            for path in short
            if left[path]
        )
        self.assertEqual(found["repair"]["bytes"], copies)
        self.assertTrue(found["writable"] and found["repair"]["fits"])
        self.assertEqual(found["repair"]["full_redundancy"], not unreadable)
        # Losing two servers incurs the repair delay. Last replicas are copied four times as fast.
        rate = 200 * 1024 * 1024 * found["servers_left"]
        seconds = 5 + 15 + (copies - 0.75 * len(single) * CHUNK) / rate
        self.assertGreater(len(single), 0)
        self.assertAlmostEqual(found["repair"]["seconds"], seconds)

    def test_racks(self) -> None:
        """A rack name expands to its servers, and an unknown rack is rejected."""
        self.put("/f", b"x")
        self.assertEqual(self.what_if("rack:dc1/r1")["down"], ["chunk-1", "chunk-4"])
        self.assertEqual(len(self.what_if("rack:dc1", "chunk-1")["down"]), 5)
        with self.assertRaises(InvalidRequest):
            self.what_if("rack:dc1/r9")

    def test_no_more_writes(self) -> None:
        """The forecast reports that writes would fail with fewer servers than min_replicas."""
        self.put("/f", b"x")
        self.put("/one", b"x", replication=1)
        found = self.what_if("chunk-1", "chunk-2", "chunk-3", "chunk-4")
        self.assertFalse(found["writable"])
        self.assertEqual(found["unwritable"], ["/f"])
        self.assertFalse(found["repair"]["full_redundancy"])

    def test_many_copies(self) -> None:
        """A forecast that affects many files is paginated, and the client fetches every page."""
        self.patch(forecast, "FILES_PER_ANSWER", 2)
        self.put("/f0", content(2 * CHUNK))
        self.grid.advance(2)  # copies share chunks only at a later feature level
        for number in range(1, 5):
            self.run_(self.client.copy("/f0", f"/f{number}"))
        found = self.what_if("rack:dc1")
        self.assertEqual((found["chunks"], found["unreadable_chunks"]), (2, 2))
        self.assertEqual(found["unreadable"], [f"/f{number}" for number in range(5)])

    def test_trash_and_shared(self) -> None:
        """Losing a shared chunk affects every version that uses it; trashed ones have no path."""
        self.put("/f", content(CHUNK))
        self.run_(self.client.append("/f", b"more"))
        found = self.what_if(*self.holders("/f"))
        self.assertEqual(found["unreadable"], ["", "/f"])

    def test_empty(self) -> None:
        """The forecast for an empty grid shows no loss and no repair."""
        found = self.what_if("rack:dc1")
        self.assertEqual((found["chunks"], found["unreadable"]), (0, []))
        self.assertEqual(found["repair"]["seconds"], 0)


class Explain(GridCase):
    racks = 2

    def explain(self, path: str) -> dict[str, Any]:
        return self.run_(explain(self.client, path))

    def test_healthy(self) -> None:
        """Explain lists the replicas of each chunk and how many servers and racks it can lose."""
        self.put("/f", content(CHUNK + 10))
        found = self.explain("/f")
        self.assertEqual([chunk["length"] for chunk in found["chunks"]], [CHUNK, 10])
        for index, chunk in enumerate(found["chunks"]):
            servers = [replica["server"] for replica in chunk["replicas"]]
            self.assertEqual(sorted(servers), sorted(self.holders("/f", index)))
            self.assertEqual(chunk["survives"], {"servers": 2, "racks": 1})
            self.assertIn(
                "3 replicas, but the number of racks with live servers is 2", " ".join(chunk["why"])
            )
            self.assertEqual({one["state"] for one in chunk["replicas"]}, {"good"})

    def test_lost_server(self) -> None:
        """Explain reports an unavailable replica and the repair that will follow."""
        self.put("/f", content(CHUNK))
        holder = self.holders("/f")[0]
        self.grid.machine(holder).kill()
        self.grid.advance(1)
        (chunk,) = self.explain("/f")["chunks"]
        self.assertEqual(chunk["survives"]["servers"], 1)
        why = " ".join(chunk["why"])
        self.assertIn(f"the replica on {holder} is unavailable", why)
        self.assertIn("repair will create 1 of the 3 replicas", why)

    def test_survival_is_true(self) -> None:
        """A chunk said to survive losing two servers is readable without two, but not three."""
        self.put("/f", content(CHUNK))
        holders = self.holders("/f")
        self.assertEqual(self.explain("/f")["chunks"][0]["survives"]["servers"], 2)
        for name in holders[:2]:
            self.grid.machine(name).kill()
        self.assertEqual(self.read("/f"), content(CHUNK))
        self.grid.machine(holders[2]).kill()
        hurried = self.new_client("client-2", timeout_seconds=3)
        with self.assertRaises((Unavailable, IntegrityError)):
            self.run_(hurried.read_bytes("/f"))
        self.run_(hurried.close())

    def test_folder(self) -> None:
        """Explaining a folder raises IsAFolder."""
        with self.assertRaises(IsAFolder):
            self.explain("/")
