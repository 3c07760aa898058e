"""Test the trash: restoring and permanently deleting removed or replaced files."""

from __future__ import annotations

import errno

from filegrid.chunk.store import RESERVE_BYTES
from filegrid.client.stat import Trashed
from filegrid.errors import AlreadyExists, NoSpace, NoSuchPath, NotPermitted
from filegrid.head import disk_space
from filegrid.head.healing import garbage_collector
from filegrid.head.log.journal import LogSizes
from filegrid.head.servers.placement import SPARE_FRACTION
from filegrid.model import Role
from filegrid.protocol.wire.values_pb2 import Attributes, Node, SetAttributes
from filegrid.simulation.grid import Machine
from tests.grid.case import CHUNK, GridCase, content


class TrashCase(GridCase):
    settings = {"trash_seconds": 1000, "collection_grace_seconds": 5}

    def listed(self) -> list[Trashed]:
        async def names() -> list[Trashed]:
            return [one async for one in self.client.list_trash()]

        return self.run_(names())


class Restoring(TrashCase):
    def test_file_and_folder(self) -> None:
        """A removed file or tree can be restored intact, to its old path or a new one."""
        self.run_(self.client.mkdir("/d/e", parents=True))
        self.put("/d/e/f", content(2 * CHUNK))
        self.put("/g", b"1")
        self.run_(self.client.remove("/d", recursive=True))
        self.run_(self.client.remove("/g"))
        tree, file = self.listed()
        self.assertEqual((tree.path, tree.kind), ("/d", "folder"))
        self.assertEqual((tree.files, tree.bytes), (1, 2 * CHUNK))
        self.assertEqual((file.path, file.kind, file.bytes), ("/g", "file", 1))
        self.run_(self.client.restore(tree.id))
        self.run_(self.client.restore(file.id, "/d/h"))
        self.assertEqual(self.read("/d/e/f"), content(2 * CHUNK))
        self.assertEqual(self.read("/d/h"), b"1")
        self.assertEqual(self.listed(), [])
        self.assertEqual(self.status().files, 2)

    def test_replaced_version(self) -> None:
        """An overwritten version can be restored to another path, but not over its replacement."""
        self.put("/f", b"old")
        self.put("/f", b"new", overwrite=True)
        (old,) = self.listed()
        with self.assertRaises(AlreadyExists):
            self.run_(self.client.restore(old.id))
        self.run_(self.client.restore(old.id, "/f.old"))
        self.assertEqual((self.read("/f"), self.read("/f.old")), (b"new", b"old"))

    def test_no_such_number(self) -> None:
        """Unknown trash ids, including very large ones, are handled without harming the heads."""
        operator = self.new_client("operator", role=Role.OPERATOR)
        for number in (1, 2**63 - 1, 2**63, 2**64 - 1):
            self.assertRaises(NoSuchPath, self.run_, self.client.restore(number))
            self.run_(operator.empty_trash(number))
        self.run_(operator.close())
        self.put("/f", b"x")

    def test_gone(self) -> None:
        """An expired trash entry is no longer listed and cannot be restored."""
        self.put("/f", b"x")
        self.run_(self.client.remove("/f"))
        (one,) = self.listed()
        self.grid.advance(1010)
        self.assertEqual(self.listed(), [])
        with self.assertRaises(NoSuchPath):
            self.run_(self.client.restore(one.id))


class Emptying(TrashCase):
    def test_all(self) -> None:
        """Emptying the trash requires an operator, frees its space and leaves other files alone."""
        self.put("/f", content(2 * CHUNK))
        self.put("/kept", b"x")
        self.run_(self.client.remove("/f"))
        self.grid.advance(20)
        self.assertEqual(len(self.all_stored()), 3)
        with self.assertRaises(NotPermitted):
            self.run_(self.client.empty_trash())
        operator = self.new_client("operator", role=Role.OPERATOR)
        self.run_(operator.empty_trash())
        self.run_(operator.close())
        self.assertEqual(self.listed(), [])
        self.grid.advance(20)
        self.assertEqual(len(self.all_stored()), 1)
        self.assertEqual(self.read("/kept"), b"x")


class FilledCase(TrashCase):
    """A grid with an older and a newer trash entry, and disks that can be filled."""

    def setUp(self) -> None:
        super().setUp()
        self.put("/old", content(8 * CHUNK))
        self.run_(self.client.remove("/old"))
        self.grid.advance(1)
        self.put("/new", content(CHUNK))
        self.run_(self.client.remove("/new"))

    def fill(self, machine: Machine) -> None:
        """Shrink a machine's disk to five chunks plus the reserved space."""
        machine.disk.capacity_bytes = round((RESERVE_BYTES + 5 * CHUNK) / (1 - SPARE_FRACTION))

    def left(self) -> list[str]:
        return [one.path for one in self.listed()]


class Yielding(FilledCase):
    """Early expiry of trash entries when the disks are full (R22)."""

    chunk_servers = 3

    def test_oldest(self) -> None:
        """The oldest entries expire first, only as many as needed, and an event records it."""
        for machine in self.grid.chunk_servers:
            self.fill(machine)
        self.grid.advance(4)
        self.assertEqual(self.left(), ["/new"])
        told = [one for one in self.run_(self.client.events())["events"] if "trash" in one["kind"]]
        self.assertEqual([one["text"] for one in told], ["/old, and perhaps more"])
        self.grid.advance(30)
        self.assertEqual(self.left(), ["/new"])
        self.assertEqual(len(self.all_stored()), 1)
        self.put("/more", content(CHUNK))

    def test_read_only(self) -> None:
        """A read-only disk does not count as full, so no trash entry expires early."""
        self.grid.chunk_servers[0].disk.fail_next("create", errno.EROFS, times=100_000)
        self.put("/more", content(CHUNK))
        self.grid.advance(20)
        self.assertEqual(self.left(), ["/old", "/new"])

    def test_many_on_their_way(self) -> None:
        """Space about to be freed is estimated from a sample, so no entry expires needlessly."""
        self.patch(garbage_collector, "SAMPLE_CHUNKS", 2)
        for machine in self.grid.chunk_servers:
            self.fill(machine)
        self.grid.advance(4)
        self.assertEqual(self.left(), ["/new"])


class FullHeads(TrashCase):
    heads = 3
    log_sizes = LogSizes(ahead_bytes=0)  # no preallocation, which would provide extra space

    def test_stays_governable(self) -> None:
        """If a majority of the heads is nearly full, writes fail but removals still work (R22).

        A single full head does not block writes.
        """
        self.put("/a", content(CHUNK))
        first, second, _ = self.grid.heads
        roomy_bytes = first.disk.capacity_bytes
        first.disk.capacity_bytes = disk_space.RESERVE_BYTES // 2
        self.grid.advance(4)
        self.put("/b", content(CHUNK))
        second.disk.capacity_bytes = disk_space.RESERVE_BYTES // 2
        self.grid.advance(4)
        self.run_(self.client.remove("/a"))  # heads report their free space during log replication
        self.grid.advance(1)
        with self.assertRaises(NoSpace) as refused:
            self.put("/c", content(CHUNK))
        self.assertIn("the heads' disks", str(refused.exception))
        larger = SetAttributes(path="/b", attributes=Attributes(metadata={"a": "b" * 2000}))
        with self.assertRaises(NoSpace):
            self.run_(self.client.access.session.change(larger, Node))
        self.assertIn("the heads' disks", self.status().because[0])
        second.disk.capacity_bytes = roomy_bytes
        self.grid.advance(4)
        self.run_(self.client.remove("/b"))
        self.grid.advance(1)
        self.put("/c", content(CHUNK))

    def test_filled_by_others(self) -> None:
        """A reserve lets heads process removals after other programs fill their disks (R22).

        Heads that stopped for lack of space use the reserve when they are restarted.
        """
        for path in ("/a", "/b"):
            self.put(path, content(CHUNK))
        self.grid.advance(4)
        for machine in self.grid.heads:
            machine.disk.capacity_bytes = machine.disk._used_bytes()
        removing = self.begin(self.client.remove("/a"))
        self.grid.advance(1)
        ended = [machine for machine in self.grid.heads if machine.node is None]
        self.assertGreater(len(ended), 1)
        for machine in ended:
            self.grid.wait(machine.start())
        self.grid.wait(removing)
        self.run_(self.client.remove("/b"))
        self.assertEqual([one.path for one in self.listed()], ["/a", "/b"])


class Roomy(FilledCase):
    """A grid with one more chunk server than the replication factor."""

    chunk_servers = 4

    def test_servers_away(self) -> None:
        """Trash does not expire early while servers with free space are down or unreported."""
        full, *others = self.grid.chunk_servers
        self.fill(full)
        self.grid.advance(3)
        for machine in others:
            machine.kill()
        self.grid.advance(40)
        (head,) = self.grid.heads
        head.kill()
        self.grid.wait(head.start())
        self.grid.advance(40)
        self.assertEqual(self.left(), ["/old", "/new"])


class Full(TrashCase):
    def fill(self) -> None:
        """Make every chunk server full."""
        for machine in self.grid.chunk_servers:
            machine.disk.capacity_bytes = 1024

    def test_stays_governable(self) -> None:
        """On a full grid, writes fail with NoSpace and every kind of removal still works (R22)."""
        for name in "abc":
            self.put(f"/{name}", content(2 * CHUNK))
        self.fill()
        self.grid.advance(2)
        with self.assertRaises(NoSpace) as refused:
            self.put("/d", content(CHUNK))
        self.assertEqual(refused.exception.exit_code, 8)
        status = self.status()
        self.assertEqual(status.condition, "yellow")
        self.assertIn("have free space", status.because[-1])
        self.run_(self.client.remove("/a", now=True))
        self.run_(self.client.remove("/b"))
        operator = self.new_client("operator", role=Role.OPERATOR)
        self.run_(operator.empty_trash())
        self.run_(operator.close())
        self.assertEqual(self.listed(), [])
        self.grid.advance(30)
        self.assertEqual(len(self.all_stored()), 2)
        self.assertEqual(self.read("/c"), content(2 * CHUNK))
        for machine in self.grid.chunk_servers:
            machine.disk.capacity_bytes = 1 << 34
        self.grid.advance(2)
        self.put("/d", content(CHUNK))
