"""Tests for choosing which replicas to move and which surplus replica to remove."""

from __future__ import annotations

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.head.healing.pruner import replica_to_remove
from filegrid.head.healing.rebalance_plan import RebalancePlan, ServerUsage

ROOM = 1000
RACKS = {f"c{number}": f"r{number % 3}" for number in range(6)}


def balancing(*held: int, band: float = 0.05) -> RebalancePlan:
    return RebalancePlan(
        [
            ServerUsage(name=name, rack=RACKS[name], held_bytes=size, usable_bytes=ROOM)
            for name, size in zip(RACKS, held, strict=False)
        ],
        band=band,
    )


class Choices(SynchronousTestCase):
    def test_even(self) -> None:
        """No replica moves while all servers are within the band around the mean usage."""
        self.assertTrue(balancing(500, 540, 460).even)
        one = balancing(500, 540, 460)
        self.assertEqual(one.bytes_left, 0)
        self.assertIsNone(one.receiver("c1", 10, ["c1"], RACKS))

    def test_one_empty(self) -> None:
        """An empty server receives replicas from the fullest servers until it is within the
        band.
        """
        one = balancing(330, 310, 320, 0)
        self.assertFalse(one.even)
        self.assertEqual(one.overfull_servers(), ["c0", "c2", "c1"])
        self.assertEqual(one.bytes_left, 190)
        self.assertEqual(one.receiver("c0", 10, ["c0", "c1", "c2"], RACKS), "c3")

    def test_one_full(self) -> None:
        """An overfull server sends replicas to the emptiest server, even if that is within the
        band.
        """
        one = balancing(300, 210, 205, 210)
        self.assertEqual(one.receiver("c0", 10, ["c0"], RACKS), "c2")

    def test_racks(self) -> None:
        """A move that would leave a chunk on fewer racks is not planned."""
        one = balancing(500, 500, 500, 500, 0, 500)
        # c4 is in the same rack as c1
        self.assertIsNone(one.receiver("c0", 10, ["c0", "c1"], RACKS))
        self.assertEqual(one.receiver("c1", 10, ["c0", "c1"], RACKS), "c4")

    def test_one_huge(self) -> None:
        """Servers above the mean still balance among themselves if a huge empty server lowers the
        mean but cannot accept the chunk because of its rack.
        """
        one = RebalancePlan(
            [
                ServerUsage(name="c0", rack="r0", held_bytes=950, usable_bytes=ROOM),
                ServerUsage(name="c3", rack="r0", held_bytes=500, usable_bytes=ROOM),
                ServerUsage(name="c1", rack="r1", held_bytes=0, usable_bytes=1000 * ROOM),
            ],
            band=0.05,
        )
        self.assertEqual(one.receiver("c0", 10, ["c0", "c1"], RACKS), "c3")

    def test_no_overshoot(self) -> None:
        """A chunk is not moved if the move would only swap the usage of the two servers."""
        one = balancing(100, 0, band=0.01)
        self.assertIsNone(one.receiver("c0", 100, ["c0"], RACKS))
        self.assertEqual(one.receiver("c0", 99, ["c0"], RACKS), "c1")

    def test_surplus_replica(self) -> None:
        """The replica on the fullest server is removed, unless the chunk would lose a rack."""
        use = {"c0": 0.9, "c1": 0.5, "c3": 0.4, "c4": 0.8}
        self.assertEqual(replica_to_remove(["c0", "c1", "c4"], RACKS, use), "c4")
        self.assertEqual(replica_to_remove(["c1", "c4"], RACKS, use), "c4")
        self.assertEqual(replica_to_remove(["c0", "c3", "c1"], RACKS, use), "c0")

    @settings(max_examples=60, deadline=None, database=None)
    @given(
        st.lists(st.integers(0, ROOM - 50), min_size=2, max_size=6),
        st.integers(1, 50),
        st.sampled_from([0.001, 0.05, 0.3]),
    )
    def test_invariants(self, held: list[int], length: int, band: float) -> None:
        """Rebalancing single-replica chunks terminates, every move goes to an emptier server and
        evens out usage, and pruning does not undo a move.
        """
        one = balancing(*held, band=band)
        left = dict(zip(RACKS, held, strict=False))
        for _ in range(6 * ROOM):
            giver = next((name for name in one.overfull_servers() if left[name] >= length), None)
            receiver = one.receiver(giver, length, [giver], RACKS) if giver else None
            if giver is None or receiver is None:
                break
            self.assertFalse(one.even)
            before = left[giver], left[receiver]
            left[giver] -= length
            left[receiver] += length
            self.assertLess(before[1], before[0])
            self.assertLessEqual(left[receiver], before[0])
            one.move(giver, receiver, length)
            use = {name: size / ROOM for name, size in left.items()}
            use[giver] += length / ROOM  # both servers now hold the chunk
            if RACKS[giver] == RACKS[receiver] and use[giver] > use[receiver]:
                self.assertEqual(replica_to_remove([giver, receiver], RACKS, use), giver)
        else:
            self.fail("it never ends")
