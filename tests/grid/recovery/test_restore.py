"""Test restoring a grid from a backup after all heads are lost, which starts a new lineage."""

from __future__ import annotations

import random
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric import ec

from filegrid.client.grid import GridClient
from filegrid.client.tools.enrollment import enroll, invite
from filegrid.errors import (
    InvalidRequest,
    NoSuchPath,
    NotPermitted,
    StaleEpoch,
    Unavailable,
    WrongGrid,
)
from filegrid.head.recovery.lineage import NewLineage, begin_lineage, open_image
from filegrid.head.state.grants import NOBODY
from filegrid.head.state.schema import Registers
from filegrid.model import Role
from filegrid.net.pki.authority import Authority, identity_of
from filegrid.net.revocation_list import read_revoked
from filegrid.protocol.wire import chunk_pb2
from filegrid.protocol.wire.frame_pb2 import Done
from filegrid.simulation.grid import Machine
from filegrid.storage.backup_file import HEADER_BYTES, verify
from tests.grid.case import CHUNK, content
from tests.grid.multi_head_case import HeadsCase


class RestoreCase(HeadsCase):
    settings = {"collection_grace_seconds": 1, "trash_seconds": 0}

    def setUp(self) -> None:
        super().setUp()
        self.operator = self.new_client("ann", role=Role.OPERATOR)
        self.before: GridClient | None = None
        self.file = Path(self.mktemp())

    def tearDown(self) -> None:
        self.run_(self.operator.close())
        if self.before is not None:
            self.run_(self.before.close())
        super().tearDown()

    def back_up(self) -> None:
        self.run_(self.operator.backup(self.file))

    def begin_lineage(
        self,
        machine: Machine,
        lineage: int = 2,
        grid_id: str = "simulated",
        had_grants: bool = False,
    ) -> Registers:
        data = self.file.read_bytes()
        verify(lambda length, offset: data[offset : offset + length], "backup")
        image = data[HEADER_BYTES:]
        birth = NewLineage(
            grid_id=grid_id,
            name=machine.name,
            lineage=lineage,
            rng=random.Random(1),
            had_grants=had_grants,
        )
        return begin_lineage(
            machine.disk,
            "/data",
            birth,
            lambda path: open_image(
                machine.disk, path, lambda length, offset: image[offset : offset + length]
            ),
            read_revoked(self.grid.chunk_servers[0].disk, "/data"),
            [one.name for one in self.grid.machines],
        )

    def lose_heads(self) -> None:
        for machine in self.grid.heads:
            if machine.node is not None:
                machine.kill()
            machine.disk.wipe()

    def restore(self, *, had_grants: bool = False) -> None:
        """Wipe all heads, restore the first from the backup, and wait for the others to join."""
        self.lose_heads()
        self.begin_lineage(self.grid.heads[0], had_grants=had_grants)
        for machine in self.grid.heads:
            self.grid.wait(machine.start())
        self.until(lambda: self.grid.leader() is not None and self.node(self.leader()).voters == 3)
        self.before = self.client  # its session has ended
        self.client = self.new_client("client-2")


class Restoring(RestoreCase):
    def test_names_and_contents(self) -> None:
        """A restored grid has the backup's files and three heads, and accepts changes."""
        self.run_(self.client.mkdir("/d"))
        self.put("/d/f", content(3 * CHUNK))
        self.put("/g", content(1000, 2))
        self.back_up()
        self.run_(self.client.remove("/g"))
        self.restore()
        self.until_healthy()
        self.assertEqual(self.read("/d/f"), content(3 * CHUNK))
        self.put("/new", content(CHUNK, 3))
        self.leader().kill()
        self.until(lambda: self.grid.leader() is not None)
        self.assertEqual(self.read("/new"), content(CHUNK, 3))
        self.assertEqual(sorted(self.names(self.leader())), ["/d", "/g", "/new"])

    def test_revoked_after_the_backup(self) -> None:
        """Revocations made after the backup survive a restore, because chunk servers store them.

        Nodes of the restored grid are admitted again. The share links of a revoked user are
        removed, even if the backup contains them.
        """
        thief = self.new_client("thief")
        self.run_(thief.share("/"))
        self.run_(thief.close())
        kept = self.run_(self.client.share("/"))
        self.back_up()
        lost = self.grid.chunk_servers[-1]
        self.run_(self.operator.accounts.revoke("thief"))
        self.run_(self.operator.accounts.revoke(lost.name, lose_server=True))
        self.grid.advance(3)
        self.restore()
        thief = self.new_client("thief")
        with self.assertRaises(NotPermitted):
            self.run_(thief.stat("/"))
        self.run_(thief.close())
        self.until(lambda: lost.name in {one.name for one in self.node(self.leader())._roster})
        self.assertEqual([one.id for one in self.run_(self.client.shares())], [kept.id])

    def test_invitations(self) -> None:
        """Invitations in a backup are invalid after a restore, since they may have been used."""
        wall_seconds = self.operator.access.runtime.wall_seconds
        authority = Authority.create(Path(self.mktemp()), "simulated", wall_seconds=wall_seconds)
        made = self.run_(
            invite(self.operator, Role.CLIENT, "bob", lasts_seconds=3600, authority=authority)
        )
        self.back_up()
        self.restore()
        guest = self.new_client(identity_of(made.certificate).name, role=Role.INVITED)
        with self.assertRaises(NotPermitted) as raised:
            self.run_(enroll(guest, ec.generate_private_key(ec.SECP256R1()).public_key()))
        self.assertIn("does not know this invitation", str(raised.exception))
        self.run_(guest.close())

    def test_born_after_the_backup(self) -> None:
        """Chunks written after the backup are kept until an operator discards them (R12)."""
        self.shorten_sessions(30)
        self.put("/old", content(1000))
        self.back_up()
        known = self.all_stored()
        self.put("/young", content(2 * CHUNK, 2))
        young = self.all_stored() - known
        self.restore()
        self.put("/removed", content(1000, 3))
        self.run_(self.client.remove("/removed"))
        self.grid.advance(40)  # until every session lease has expired
        self.assertEqual(self.all_stored(), known | young)
        self.assertIn(
            "2 unreferenced chunks from before the restore", " ".join(self.status().warnings)
        )
        self.assertEqual(self.run_(self.operator.discard_unknown(dry_run=True)), 2)
        self.grid.advance(10)
        self.assertEqual(self.all_stored(), known | young)
        self.run_(self.operator.discard_unknown())
        self.until(lambda: self.all_stored() == known, 30)
        self.assertEqual(self.read("/old"), content(1000))
        self.assertNotIn("restore", " ".join(self.status().warnings))

    def test_removed_since(self) -> None:
        """No head permanently keeps track of restored chunks that are later removed."""
        self.put("/old", content(3 * CHUNK))
        self.back_up()
        self.restore()
        self.run_(self.client.remove("/old"))
        self.until(lambda: not self.all_stored(), 60)
        self.grid.advance(5)
        for machine in self.grid.heads:
            redundancy = self.node(machine)._redundancy
            self.assertEqual([*redundancy.strays, *redundancy.forgettable], [], machine.name)

    def test_grants(self) -> None:
        """The grants in the backup apply after a restore."""
        self.put("/f", b"x")
        self.run_(self.client.mkdir("/d"))
        self.run_(self.operator.grant("client-2", "read", "/d"))
        self.back_up()
        self.run_(self.operator.revoke_grant("client-2", "/d"))
        self.restore(had_grants=True)
        self.run_(self.client.stat("/d"))
        with self.assertRaises(NotPermitted):
            self.read("/f")

    def test_first_read(self) -> None:
        """The first read waits until the chunk servers have the new lineage's ticket secret."""
        self.run_(self.operator.grant("client-1", "change", "/"))
        self.put("/f", content(1000))
        self.grid.advance(2)
        self.back_up()
        self.lose_heads()
        self.begin_lineage(self.grid.head, had_grants=True)
        self.grid.wait(self.grid.head.start())
        self.assertEqual(self.read("/f"), content(1000))

    def test_grants_are_lost(self) -> None:
        """If a restore loses all grants, the grid stays closed until an operator adds new ones."""
        self.put("/f", b"x")
        self.back_up()
        self.restore(had_grants=True)
        with self.assertRaises(NotPermitted):
            self.read("/f")
        operator = self.new_client("bob", role=Role.OPERATOR)
        self.assertEqual([one.who for one in self.run_(operator.grants())], [NOBODY])
        self.run_(operator.grant("client-2", "read", "/"))
        self.assertEqual(self.read("/f"), b"x")
        self.run_(operator.close())

    def test_old_heads_are_fenced_off(self) -> None:
        """Chunk servers reject a head of the previous lineage, whatever its epoch (R12, R13)."""
        self.put("/f", content(1000))
        self.back_up()
        leader = self.leader()
        for _ in range(3):  # raise the epoch above any that the new heads will reach
            leader.kill()
            self.until_another_leads(leader)
            self.grid.wait(leader.start())
            leader = self.leader()
        self.grid.advance(2)
        epoch = self.node(leader)._election.leader_epoch
        self.restore()
        new = self.node(self.leader())
        self.assertLess(new._election.leader_epoch, epoch)
        self.grid.advance(2)  # the new leader's heartbeats raise the fence
        server = self.holders("/f")[0]
        link = new._roster[server].link
        assert link is not None
        order = new._roster.order(new._roster[server])
        order.lineage, order.epoch = 1, epoch + 10
        with self.assertRaises(StaleEpoch):
            self.run_(link.call(chunk_pb2.Heartbeat(order=order), Done, timeout_seconds=5))

    def test_sessions_are_over(self) -> None:
        """An upload that was in progress during the backup cannot be published after a restore."""
        upload = self.run_(self.client.open_write("/f"))
        self.run_(upload.write(content(2 * CHUNK)))
        self.back_up()
        self.restore()
        with self.assertRaises(Unavailable) as caught:
            self.run_(upload.publish())
        self.assertIn("nothing was published", str(caught.exception))
        with self.assertRaises(NoSuchPath):
            self.run_(self.client.stat("/f"))
        self.put("/f", b"x")

    def test_refused(self) -> None:
        """A restore requires a higher lineage and a backup of the same grid."""
        self.back_up()
        self.lose_heads()
        first, second, third = self.grid.heads
        with self.assertRaises(InvalidRequest):
            self.begin_lineage(first, lineage=1)
        with self.assertRaises(WrongGrid):
            self.begin_lineage(second, grid_id="another")
        self.assertEqual(self.begin_lineage(third, lineage=7).lineage, 7)


class WithShortFiles(RestoreCase):
    """Backups made while inline data is still unflushed."""

    settings = {**RestoreCase.settings, "inline_bytes": 1000}

    def waiting(self) -> int:
        return self.node(self.leader())._namespace.registers().inline_contents

    def test_waiting(self) -> None:
        """Unflushed inline files and their copies are restored from a backup and then flushed."""
        self.grid.advance(3)
        self.run_(self.client.access.session.renewed_level())
        self.put("/a", b"short")
        self.run_(self.client.copy("/a", "/copy"))
        self.put("/b", b"second")
        self.assertEqual(self.waiting(), 3)
        self.back_up()
        self.run_(self.client.remove("/b"))
        self.grid.advance(20)
        self.restore()
        wanted = {"/a": b"short", "/copy": b"short", "/b": b"second"}
        self.assertEqual({path: self.read(path) for path in wanted}, wanted)
        self.until_healthy()
        self.grid.advance(20)
        self.assertEqual(self.waiting(), 0)
        self.assertEqual({path: self.read(path) for path in wanted}, wanted)
