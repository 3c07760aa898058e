"""Test permissions on a simulated grid: what each request reveals to each user."""

from __future__ import annotations

from collections.abc import Coroutine, Mapping, Sequence
from pathlib import Path
from typing import Any

from google.protobuf.message import Message
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from filegrid.client.grid import GridClient
from filegrid.client.tree import TransferReport, upload_folder
from filegrid.client.write.writer import FileWriter
from filegrid.errors import ContentCollected, GridError, InvalidRequest, NotPermitted
from filegrid.head.api import permissions
from filegrid.head.service import Head
from filegrid.model import CLIENTS, Role
from filegrid.protocol.wire import head_pb2, values_pb2
from filegrid.protocol.wire.access_pb2 import ListShares
from filegrid.protocol.wire.history_pb2 import GetHistory
from tests.grid.case import CHUNK, GridCase, content


class RightsCase(GridCase):
    """A grid in which ann can change /home/ann, bob can change /home/bob, and cid has no grant."""

    chunk_servers = 3

    def setUp(self) -> None:
        super().setUp()
        self.operator = self.new_client("root", role=Role.OPERATOR)
        self.ann, self.bob, self.cid = (self.new_client(name) for name in ("ann", "bob", "cid"))
        self.clients = [self.operator, self.ann, self.bob, self.cid]
        for name in ("ann", "bob"):
            self.run_(self.client.mkdir(f"/home/{name}/deep", parents=True))
            self.put(f"/home/{name}/file", name.encode())
            self.put(f"/home/{name}/deep/file", content(CHUNK))
        self.put("/top", b"top")
        for name in ("ann", "bob"):
            self.run_(self.operator.grant(name, "change", f"/home/{name}"))

    def tearDown(self) -> None:
        for client in self.clients:
            self.run_(client.close())
        super().tearDown()

    def denied(self, work: Coroutine[Deferred[Any], Any, Any], path: str = "") -> str:
        error = self.failureResultOf(self.finished(work), NotPermitted).value
        assert isinstance(error, NotPermitted)
        if path:
            self.assertEqual(error.subject, path)
        return str(error)

    def finished(self, work: Coroutine[Deferred[Any], Any, Any]) -> Deferred[Any]:
        done = self.begin(work)
        for _ in range(100):
            if done.called:
                break
            self.grid.advance(0.1)
        return done

    def names(self, client: GridClient, path: str) -> list[str]:
        async def listed() -> list[str]:
            return [one.path async for one in client.listdir(path)]

        return self.run_(listed())


class Reading(RightsCase):
    def test_own_and_others(self) -> None:
        """A user can read and change files in a granted folder, and is denied everywhere else."""
        self.assertEqual(self.run_(self.ann.read_bytes("/home/ann/file")), b"ann")
        self.run_(self.ann.write_bytes("/home/ann/file", b"new", overwrite=True))
        self.run_(self.ann.append("/home/ann/file", b"er"))
        self.assertEqual(self.run_(self.ann.read_bytes("/home/ann/file")), b"newer")
        for path in ("/home/bob/file", "/home/bob/none", "/top", "/none"):
            for work in (
                self.ann.read_bytes(path),
                self.ann.stat(path),
                self.ann.write_bytes(path, b"x", overwrite=True),
                self.ann.append(path, b"x"),
                self.ann.remove(path),
                self.ann.rename(path, "/home/ann/x"),
                self.ann.rename("/home/ann/file", path),
                self.ann.mkdir(path),
            ):
                self.denied(work, path)

    def test_the_way_down(self) -> None:
        """Listings and totals include only granted folders and their ancestors."""
        self.assertEqual(self.names(self.ann, "/"), ["/home"])
        self.assertEqual(self.names(self.ann, "/home"), ["/home/ann"])
        self.assertEqual(self.names(self.ann, "/home/ann"), ["/home/ann/deep", "/home/ann/file"])
        self.denied(self.listed(self.ann, "/home/bob"))
        self.denied(self.listed(self.cid, "/"))
        request = head_pb2.List(path="/", with_totals=True)
        answer = self.run_(self.ann.access.session.call(request, head_pb2.Listing))
        self.assertEqual([(one.files, one.bytes) for one in answer.totals], [(2, CHUNK + 3)])

    async def listed(self, client: GridClient, path: str) -> None:
        async for _ in client.listdir(path):
            pass

    def test_ids_cannot_be_guessed(self) -> None:
        """A forbidden content id gets the same error as one that does not exist."""
        node = self.run_(self.bob.stat("/home/bob/deep/file"))
        page = head_pb2.Manifest(content_id=node.content_id)
        found = self.run_(self.bob.access.session.call(page, head_pb2.ManifestPage))
        self.assertEqual(len(found.chunks), 1)
        for content_id in (page.content_id, bytes(16)):
            page.content_id = content_id
            guess = self.finished(self.ann.access.session.call(page, head_pb2.ManifestPage))
            error = self.failureResultOf(guess, ContentCollected).value
            self.assertIn("no longer exists", str(error))

    def test_backups_into_a_folder(self) -> None:
        """A user with only the "add" permission can upload a folder again with additional files."""
        self.run_(self.operator.grant("cid", "add", "/home/bob/deep"))
        source, failed = Path(self.mktemp()), list[GridError]()
        report = TransferReport(
            expected=lambda _: None,
            moved=lambda _: None,
            failed=failed.append,
            noted=lambda _: None,
        )
        for name in ("one", "two"):
            (source / name).mkdir(parents=True)
            (source / name / "f").write_text(name)
            sending = upload_folder(
                self.cid,
                source,
                "/home/bob/deep/backup",
                replication=None,
                overwrite=False,
                report=report,
            )
            self.run_(sending)
        self.assertEqual(failed, [])
        self.assertEqual(self.run_(self.cid.read_bytes("/home/bob/deep/backup/two/f")), b"two")

    def test_links_open_nothing(self) -> None:
        """A symbolic link gives no access to its target, and does not reveal whether it exists."""
        self.link("/home/ann/to-bob", "../bob/file")
        self.link("/home/ann/to-nothing", "../bob/none")
        self.link("/home/ann/out-and-back", "../ann/deep/file")
        told = [
            self.denied(self.ann.read_bytes(f"/home/ann/{name}")).replace(name, "")
            for name in ("to-bob", "to-nothing")
        ]
        self.assertEqual(*told)
        self.assertEqual(self.run_(self.ann.read_bytes("/home/ann/out-and-back")), content(CHUNK))

    def link(self, path: str, target: str) -> None:
        ingest = FileWriter(
            context=self.ann.access,
            path=path,
            replication=None,
            overwrite=False,
            attributes=values_pb2.Attributes(link=target.encode()),
        )
        self.run_(ingest.from_bytes(b""))


class Guessing(RightsCase):
    """Requests that are answered from the caller's authorized view, sent for forbidden paths."""

    def test_nothing_seen(self) -> None:
        """No reply reveals the names, sizes or locations of another user's files."""
        node = self.run_(self.bob.write_bytes("/home/bob/deep/diary", content(54321)))
        self.run_(self.operator.set_policy("/home/bob", replication=2))
        self.run_(self.bob.write_bytes("/home/bob/old", b"x"))
        self.run_(self.bob.remove("/home/bob/old"))
        self.run_(self.operator.share("/home/bob"))
        session = self.run_(self.ann.access.session.opened()).id
        paths = ("/home/bob", node.path, "/")
        questions: Mapping[str, Sequence[Message]] = {
            "stat": [head_pb2.Stat(path=path) for path in paths[:2]],
            "stat_many": [head_pb2.StatMany(paths=paths[:2])],
            "list": [head_pb2.List(path=path, with_chunks=True) for path in paths],
            "open_file": [head_pb2.OpenFile(path=path) for path in paths[:2]],
            "open_many": [
                head_pb2.OpenMany(files=[head_pb2.OpenFile(path=path) for path in paths[:2]])
            ],
            "manifest": [head_pb2.Manifest(content_id=node.content_id)],
            "allocate": [
                head_pb2.Allocate(session=session, count=1, bytes=1, path=path) for path in paths
            ],
            "list_trash": [head_pb2.ListTrash()],
            "list_policies": [head_pb2.ListPolicies()],
            "list_keys": [head_pb2.ListKeys(prefix=path) for path in paths],
            "get_history": [GetHistory(after=0, path=path) for path in paths],
            "list_grants": [head_pb2.ListGrants(path=path) for path in paths],
            "list_shares": [ListShares()],
        }
        seen = {name for name, rule in permissions.RULES.items() if rule is permissions.Rule.SEEN}
        self.assertEqual(set(questions), seen, "ask what is new about somebody else's files")
        for name, asked in questions.items():
            for question in asked:
                told = str(self.answer(question))
                for path in paths[:2] if name in ("stat_many", "open_many") else ():
                    told = told.replace(path, "")  # the errors echo the requested path
                for secret in ("bob", str(node.size), "chunk-"):
                    self.assertNotIn(secret, told, name)

    def answer(self, question: Message) -> Message | None:
        """Send a request as ann, and return the reply, or None if it is refused."""
        done = self.finished(self.ann.access.session.call(question, Message))
        outcome: list[Any] = []
        done.addBoth(outcome.append)
        if isinstance(outcome[0], Failure):
            self.assertIsNotNone(outcome[0].check(NotPermitted, ContentCollected), outcome[0])
            return None
        assert isinstance(outcome[0], Message)
        return outcome[0]


class Asking(RightsCase):
    """Requests that concern no particular file, or all files."""

    def test_every_request_has_a_rule(self) -> None:
        """Every request that is open to non-operators has a permission rule in RULES."""
        head = self.grid.heads[0].node
        assert isinstance(head, Head)
        people = CLIENTS - {Role.OPERATOR}
        asked = {name for name, one in head.methods.items() if one.roles & people}
        self.assertEqual(asked, set(permissions.RULES))

    def test_closed_without_a_rule(self) -> None:
        """A request without a permission rule is restricted to operators."""
        self.patch(permissions, "RULES", {})
        self.denied(self.ann.stat("/home/ann"))
        self.run_(self.operator.stat("/home/ann"))

    def test_of_all_files(self) -> None:
        """Requests that reveal information about all files require read access to the root."""
        deficits = head_pb2.ListDeficits()
        for client, may in ((self.ann, False), (self.operator, True)):
            for work in (
                client.events(),
                client.what_if("chunk-1"),
                client.access.session.call(deficits, head_pb2.Deficits),
            ):
                self.run_(work) if may else self.denied(work, "/")
        self.run_(self.operator.grant("ann", "read", "/"))
        self.run_(self.ann.events())

    def test_status_says_so(self) -> None:
        """Any client can see the number of grants and whether the grid is open."""
        told = self.run_(self.cid.status())["rights"]
        self.assertEqual(told, {"open": False, "grants": 2})
        for name in ("ann", "bob"):
            self.run_(self.operator.revoke_grant(name, f"/home/{name}"))
        told = self.run_(self.cid.status())["rights"]
        self.assertEqual(told, {"open": True, "grants": 0})
        self.assertEqual(self.run_(self.cid.read_bytes("/top")), b"top")

    def test_grants_listed(self) -> None:
        """Users see their own grants, and other users' grants on folders that they manage."""
        self.run_(self.operator.grant("ann", "manage", "/home/ann"))
        self.run_(self.ann.grant("nobody-yet", "add", "/home/ann/deep"))
        self.run_(self.operator.grant("*", "read", "/home/bob/deep"))
        everything = [
            ("ann", "manage", "/home/ann", True),
            ("nobody-yet", "add", "/home/ann/deep", False),
            ("bob", "change", "/home/bob", True),
            ("*", "read", "/home/bob/deep", False),
        ]
        self.run_(self.bob.stat("/home/bob"))
        self.assertEqual(self.grants(self.operator), everything)
        self.assertEqual(self.grants(self.ann), [*everything[:2], everything[3]])
        self.assertEqual(self.grants(self.bob), everything[2:])
        self.assertEqual(self.grants(self.operator, "/home/bob/deep"), everything[2:])
        self.denied(self.ann.grants("/top"), "/top")

    def grants(self, client: GridClient, path: str = "/") -> list[tuple[str, str, str, bool]]:
        found = self.run_(client.grants(path))
        return [(one.who, one.level, one.path, one.connected) for one in found]

    def test_odd_levels(self) -> None:
        """A grant with an unknown permission level is rejected."""
        for level in ("", "write", "READ", "none"):
            odd = self.finished(self.operator.grant("ann", level, "/home"))
            self.failureResultOf(odd, InvalidRequest)
