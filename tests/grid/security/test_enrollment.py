"""Test joining by invitation, which is single-use, expires, and fixes the role and name."""

from __future__ import annotations

from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding

from filegrid.chunk.service import ChunkServer
from filegrid.client.grid import GridClient
from filegrid.client.tools.enrollment import enroll, invite
from filegrid.errors import GridError, InvalidRequest, NotPermitted, WrongGrid
from filegrid.health.service import HealthNode
from filegrid.model import Address, Role
from filegrid.net.pki.authority import Authority
from filegrid.net.pki.certificates import Key, hosts_of, identity_of, is_chain, to_point
from filegrid.net.pki.invitation import Invitation
from filegrid.net.rpc.dial import dial
from filegrid.protocol.frames import Plane
from filegrid.protocol.hello import hello_of
from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire.joining_pb2 import Enrolled, Renew, Renewed
from filegrid.runtime import Runtime
from filegrid.service.node import Node
from tests.grid.multi_head_case import HeadsCase

HOUR = 3600.0

ADDRESS = Address("10.0.0.9", 7101)


def new_key() -> Key:
    return ec.generate_private_key(ec.SECP256R1())


class Joining(HeadsCase):
    health = 1
    chunk_servers = 1
    settings = {"replication": 2}

    def setUp(self) -> None:
        super().setUp()
        self.operator = self.new_client("ops", role=Role.OPERATOR)
        runtime = self.operator.access.runtime
        self.authority = Authority.create(
            Path(self.mktemp()), "simulated", wall_seconds=runtime.wall_seconds
        )

    def tearDown(self) -> None:
        self.run_(self.operator.close())
        super().tearDown()

    def invite(
        self, role: Role, name: str, seconds: float = HOUR, client: GridClient | None = None
    ) -> Invitation:
        client = client or self.operator
        return self.run_(
            invite(client, role, name, lasts_seconds=seconds, authority=self.authority)
        )

    def enroll(self, invitation: Invitation, key: Key, address: Address = ADDRESS) -> Enrolled:
        guest = self.new_client(identity_of(invitation.certificate).name, role=Role.INVITED)
        try:
            return self.run_(enroll(guest, key.public_key(), address))
        finally:
            self.run_(guest.close())

    def refused(self, invitation: Invitation, why: str) -> None:
        with self.assertRaises(NotPermitted) as raised:
            self.enroll(invitation, new_key())
        self.assertIn(why, str(raised.exception))

    def test_joins(self) -> None:
        """A joining node gets a certificate for its own key and the addresses of the heads."""
        invitation, key = self.invite(Role.CHUNK, "chunk-9"), new_key()
        found = self.enroll(invitation, key)
        chain = [x509.load_der_x509_certificate(one) for one in found.certificates]
        self.assertTrue(is_chain(chain, self.authority.certificate))
        self.assertEqual(chain[0].public_key(), key.public_key())
        self.assertEqual(str(identity_of(chain[0])), "chunk chunk-9")
        self.assertEqual({*map(Address.parse, found.heads)}, {*self.grid.head_addresses})

    def test_gateway(self) -> None:
        """A gateway's certificate includes its public host name."""
        invitation = self.invite(Role.GATEWAY, "gateway-1")
        found = self.enroll(invitation, new_key(), Address("files.example.org", 443))
        certificate = x509.load_der_x509_certificate(found.certificates[0])
        self.assertEqual(str(identity_of(certificate)), "gateway gateway-1")
        self.assertEqual(hosts_of(certificate), ["files.example.org"])
        self.assertEqual(found.settings["grid.replication"], "2")
        self.assertNotIn("node.name", found.settings)

    def test_head(self) -> None:
        """An enrolled head is added to the list of heads, even if the grid has grants."""
        self.run_(self.operator.grant("ada", "read", "/"))
        self.enroll(self.invite(Role.HEAD, "head-4"), new_key())
        heads = {one.name: one.address for one in self.node(self.leader())._namespace.heads()}
        self.assertEqual(heads["head-4"], "10.0.0.9:7101")

    def test_wrong_authority(self) -> None:
        """An invitation signed by another grid's authority is rejected."""
        self.authority = Authority.create(Path(self.mktemp()), "other")
        with self.assertRaises(WrongGrid):
            self.invite(Role.CHUNK, "chunk-9")

    def test_once(self) -> None:
        """An invitation works for one key only, and that key can retry even after a failover."""
        invitation, key = self.invite(Role.CLIENT, "ada"), new_key()
        first = self.enroll(invitation, key)
        leader = self.leader()
        leader.crash()
        self.until_another_leads(leader)
        again = self.enroll(invitation, key)
        self.assertEqual((again.role, again.name), (first.role, first.name))
        self.refused(invitation, "client ada: this invitation has already been used")

    def test_late(self) -> None:
        """An expired invitation is rejected."""
        invitation = self.invite(Role.CLIENT, "ada", seconds=60)
        self.grid.advance(90)
        self.refused(invitation, "client ada: this invitation expired 1 min ago")

    def test_revoked(self) -> None:
        """Revoking a name voids the invitations for it and by it; a new invitation still works."""
        invitation, key = self.invite(Role.OPERATOR, "bob"), new_key()
        self.enroll(invitation, key)
        bob = self.new_client("bob", role=Role.OPERATOR)
        friend = self.invite(Role.CLIENT, "friend", client=bob)
        self.run_(bob.close())
        self.run_(self.operator.accounts.revoke("bob"))
        with self.assertRaises(NotPermitted):
            self.enroll(invitation, key)
        self.refused(friend, "does not know this invitation")
        eve = self.invite(Role.CLIENT, "eve")
        self.assertTrue(self.run_(self.operator.accounts.revoke("eve")).was_seen)
        self.refused(eve, "does not know this invitation")
        found = self.enroll(self.invite(Role.OPERATOR, "bob"), key)
        identity = identity_of(x509.load_der_x509_certificate(found.certificates[0]))
        self.leader_runtime().revocations.check(identity)

    def test_unknown(self) -> None:
        """An invitation that is not in the log, as after a restore, is rejected as unknown."""
        elsewhere = self.invite(Role.CLIENT, "ada")
        found = Invitation(
            role=Role.CLIENT,
            certificate=self.authority.delegate().invite(
                new_key().public_key(), elsewhere.certificate.not_valid_after_utc
            ),
            key=elsewhere.key,
            delegate=elsewhere.delegate,
            authority=elsewhere.authority,
            heads=elsewhere.heads,
        )
        self.refused(found, "does not know this invitation")

    def test_not_delegated(self) -> None:
        """The first invitation requires the certificate authority, and the error says so."""
        with self.assertRaises(NotPermitted) as raised:
            self.run_(invite(self.operator, Role.CHUNK, "c", lasts_seconds=HOUR, authority=None))
        self.assertIn("create one invitation on the machine that has", str(raised.exception))
        self.invite(Role.CHUNK, "chunk-8")
        self.run_(invite(self.operator, Role.CHUNK, "c", lasts_seconds=HOUR, authority=None))

    def test_not_in_backups(self) -> None:
        """The heads' signing key is omitted from backups, which users and chunk servers store."""
        self.invite(Role.CHUNK, "chunk-9")
        delegate = self.node(self.leader())._namespace.delegate()
        assert delegate is not None
        path = Path(self.mktemp())
        self.run_(self.operator.backup(path))
        self.assertNotIn(delegate.key[40:60], path.read_bytes())

    def leader_runtime(self) -> Runtime:
        return self.node(self.leader())._runtime

    def renew(self, node: Node, role: Role, name: str, days: int = 90) -> x509.Certificate:
        """Have a node renew a certificate that the authority issued, and return the new one."""
        key, issued = new_key(), self.authority.issue(role, name, days=days, hosts=["door.example"])
        old = x509.load_pem_x509_certificate(issued.pem).public_bytes(Encoding.DER)
        request = Renew(certificates=[old], public_key=to_point(key.public_key()))
        chain = [
            x509.load_der_x509_certificate(one)
            for one in self.run_(node.renew(request)).certificates
        ]
        self.assertTrue(is_chain(chain, self.authority.certificate))
        self.assertEqual(chain[0].public_key(), key.public_key())
        return chain[0]

    def test_renews(self) -> None:
        """Heads, health nodes and chunk servers can renew certificates once heads may sign."""
        chunk_server = self.grid.machine("chunk-1").node
        assert isinstance(chunk_server, ChunkServer)
        with self.assertRaises(NotPermitted) as raised:
            self.renew(chunk_server, Role.CHUNK, "chunk-1")
        self.assertIn("not authorized to sign certificates", str(raised.exception))
        self.invite(Role.CHUNK, "chunk-9")
        self.grid.advance(1)  # let the standbys apply the change
        health_node = self.grid.machine("health-1").node
        assert isinstance(health_node, HealthNode)
        for node, role, name in (
            (health_node, Role.HEALTH, "health-1"),
            (chunk_server, Role.CHUNK, "chunk-1"),
            (self.node(self.standbys()[0]), Role.HEAD, self.standbys()[0].name),
        ):
            found = self.renew(node, role, name)
            self.assertEqual(str(identity_of(found)), f"{role.value} {name}")
            self.assertEqual(hosts_of(found), ["door.example"])
            life = found.not_valid_after_utc - found.not_valid_before_utc
            self.assertEqual(life.days, 91)

    def test_renews_no_other(self) -> None:
        """A node cannot renew another's certificate, nor a user a manually issued one."""
        self.invite(Role.CHUNK, "chunk-9")
        chunk_server = self.grid.machine("chunk-1").node
        assert isinstance(chunk_server, ChunkServer)
        for role, name in ((Role.HEAD, "chunk-1"), (Role.CHUNK, "chunk-2")):
            with self.assertRaises(NotPermitted) as raised:
                self.renew(chunk_server, role, name)
            self.assertIn("does not belong to the caller", str(raised.exception))
        issued = self.authority.issue(Role.CLIENT, "client-1", days=7)
        old = x509.load_pem_x509_certificate(issued.pem).public_bytes(Encoding.DER)
        request = Renew(certificates=[old], public_key=to_point(new_key().public_key()))
        with self.assertRaises(NotPermitted) as raised:
            self.run_(self.client.access.session.call(request, Renewed))
        self.assertIn("was issued manually", str(raised.exception))

    def test_bad_requests(self) -> None:
        """Invalid names, roles and lifetimes are rejected, and clients cannot invite."""
        for role, name, seconds in (
            (Role.INVITED, "x", HOUR),
            (Role.CHUNK, "../x", HOUR),
            (Role.CHUNK, "", HOUR),
            (Role.CHUNK, "x", 0),
            (Role.CHUNK, "x", 1e9),
        ):
            self.assertRaises(InvalidRequest, self.invite, role, name, seconds)
        with self.assertRaises(NotPermitted):
            self.invite(Role.OPERATOR, "mallory", client=self.client)

    def test_opens_nothing_else(self) -> None:
        """An invitation cannot be used to read metadata or to connect to chunk servers."""
        runtime, identity = self.grid.client_runtime("0" * 32, Role.INVITED)
        for target, role in (("head-1", Role.HEAD), ("chunk-1", Role.CHUNK)):
            with self.assertRaises(GridError) as raised:
                link = self.run_(
                    dial(
                        runtime,
                        self.grid.machine(target).settings.node.listen,
                        plane=Plane.CONTROL if role is Role.HEAD else Plane.DATA,
                        role=role,
                        hello=hello_of(identity),
                    )
                )
                self.run_(link.call(head_pb2.Stat(path="/"), head_pb2.Stats, timeout_seconds=2))
            self.assertIn(
                "can only be used to join" if role is Role.CHUNK else "may not call",
                str(raised.exception),
            )
