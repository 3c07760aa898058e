"""Test access keys and the gateways that act on their behalf."""

from __future__ import annotations

import sqlite3
from contextlib import closing
from datetime import datetime, timedelta, timezone
from pathlib import Path
from typing import Any

from filegrid.auth.access_keys import Key, signing_key
from filegrid.client.grid import GridClient
from filegrid.errors import AlreadyExists, InvalidRequest, NoSuchPath, NotPermitted
from filegrid.head.state.view import NamespaceView
from filegrid.model import Role
from filegrid.protocol.wire import head_pb2
from filegrid.storage.backup_file import HEADER_BYTES
from tests.grid.case import CHUNK, GridCase, content


class Keys(GridCase):
    def setUp(self) -> None:
        super().setUp()
        self.operator = self.new_client("ops", role=Role.OPERATOR)
        self.gateway = self.new_client("gateway-1", role=Role.GATEWAY)
        self.clients = [self.operator, self.gateway]

    def tearDown(self) -> None:
        for client in reversed(self.clients):
            self.run_(client.close())
        super().tearDown()

    def key(self, name: str, **options: Any) -> Key:
        return self.run_(self.operator.accounts.add_key(name, **options))

    def acting(self, key: Key) -> GridClient:
        client = self.gateway.acting_for(key.access_key)
        self.clients.append(client)
        return client

    def today(self, days: int = 0) -> str:
        at = 1_700_000_000 + self.grid.clock.seconds()
        return f"{datetime.fromtimestamp(at, timezone.utc) + timedelta(days=days):%Y%m%d}"

    def test_acting(self) -> None:
        """A gateway has the permissions of the key that it acts for, and none of its own."""
        with self.assertRaises(NotPermitted) as raised:
            self.run_(self.gateway.stat("/"))
        self.assertIn("only on behalf of a user", str(raised.exception))
        ada, bob = self.acting(self.key("ada")), self.acting(self.key("bob"))
        self.run_(self.operator.mkdir("/a"))
        self.run_(self.operator.mkdir("/b"))
        self.run_(self.operator.grant("ada", "change", "/a"))
        self.run_(self.operator.grant("bob", "change", "/b"))
        data = content(2 * CHUNK + 5)
        writing = [
            self.begin(client.write_bytes(path, data, overwrite=True))
            for _ in range(3)
            for client, path in ((ada, "/a/f"), (bob, "/b/f"), (ada, "/a/small"))
        ]  # concurrently, to check that requests of different keys are not batched together
        for one in writing:
            self.grid.wait(one)
        self.assertEqual(self.run_(ada.read_bytes("/a/f")), data)
        with self.assertRaises(NotPermitted):
            self.run_(bob.read_bytes("/a/f"))
        with self.assertRaises(NotPermitted):
            self.run_(bob.write_bytes("/a/mine", b"x"))
        self.assertIs(ada.access.pool, bob.access.pool)

    def test_watching(self) -> None:
        """A gateway can watch for changes on behalf of an access key."""
        self.grid.advance(2)  # until the heads agree on the latest feature level
        watch = self.run_(self.acting(self.key("ada")).watch("/f").begin())
        coming = self.begin(watch.next())
        self.grid.advance(1)
        self.put("/f", b"1")
        change = self.grid.wait(coming)
        assert change is not None
        self.assertEqual((change.kind, change.path), ("made", "/f"))

    def test_only_gateways(self) -> None:
        """Only a gateway can act for an access key or get a signing key, and it cannot add keys."""
        key = self.key("ada")
        posing = self.client.acting_for(key.access_key)
        with self.assertRaises(NotPermitted) as raised:
            self.run_(posing.stat("/"))
        self.assertIn("only a gateway", str(raised.exception))
        self.run_(posing.close())
        with self.assertRaises(NotPermitted):
            self.run_(self.client.accounts.signing_key(key.access_key, self.today(), "r"))
        with self.assertRaises(NotPermitted):
            self.run_(self.acting(key).accounts.add_key("mallory"))

    def test_removed(self) -> None:
        """A removed or renewed access key stops working at once, even for an upload in progress."""
        first = self.key("ada")
        ada = self.acting(first)
        self.run_(ada.write_bytes("/f", b"1"))
        writer = self.run_(ada.open_write("/late"))
        self.run_(writer.write(content(CHUNK)))
        second = self.key("ada", renew=True)
        for asked in (ada.stat("/f"), writer.publish()):
            with self.assertRaises(NotPermitted) as raised:
                self.run_(asked)
            self.assertIn("does not exist or was removed", str(raised.exception))
        self.assertEqual(self.run_(self.acting(second).read_bytes("/f")), b"1")
        self.run_(self.operator.accounts.remove_key("ada"))
        with self.assertRaises(NotPermitted):
            self.run_(self.gateway.accounts.signing_key(second.access_key, self.today(), "r"))
        self.assertEqual(self.run_(self.operator.accounts.keys()), [])

    def test_signing(self) -> None:
        """A gateway gets daily signing keys only from eight days ago until tomorrow."""
        key = self.key("ada")
        sign = self.gateway.accounts.signing_key
        for days in (-8, 0, 1):
            day = self.today(days)
            name, derived = self.run_(sign(key.access_key, day, "eu", "s3"))
            self.assertEqual(name, "ada")
            self.assertEqual(derived, signing_key(key.secret_key, day, "eu", "s3"))
        for days in (-9, 2):
            with self.assertRaises(NotPermitted):
                self.run_(sign(key.access_key, self.today(days), "eu"))
        with self.assertRaises(InvalidRequest):
            self.run_(sign(key.access_key, "today", "eu"))

    def test_listed(self) -> None:
        """The key listing shows the hour of each key's last use, and no secrets."""
        used, idle = self.key("used"), self.key("idle")
        for _ in range(5):
            self.run_(self.gateway.accounts.signing_key(used.access_key, self.today(), "r"))
            self.grid.advance(1)
        at = 1_700_000_000 + self.grid.clock.seconds()
        found = self.run_(self.operator.accounts.keys())
        self.assertEqual([one.name for one in found], ["idle", "used"])
        self.assertEqual([one.used for one in found], [None, at // 3600 * 3600])
        self.assertNotIn(idle.secret_key, str(found))
        status = self.run_(self.client.access.session.call(head_pb2.GetStatus(), head_pb2.Status))
        self.assertNotIn(used.access_key, str(status))

    def test_names(self) -> None:
        """Duplicate, unknown and invalid key names are rejected and change nothing."""
        self.key("ada")
        self.assertRaises(AlreadyExists, self.key, "ada")
        self.assertRaises(NoSuchPath, self.key, "eve", renew=True)
        for name in ("", "a b", "..", "*"):
            self.assertRaises(InvalidRequest, self.key, name)
        with self.assertRaises(NoSuchPath):
            self.run_(self.operator.accounts.remove_key("eve"))
        self.assertEqual(len(self.run_(self.operator.accounts.keys())), 1)

    def test_backup(self) -> None:
        """A backup contains access keys but not their secrets."""
        key = self.key("ada")
        gone = self.key("bob")
        self.run_(self.operator.accounts.remove_key("bob"))
        path = Path(self.mktemp())
        self.run_(self.operator.backup(path))
        backup = path.read_bytes()
        self.assertNotIn(key.secret_key.encode(), backup)
        self.assertNotIn(gone.secret_key.encode(), backup)
        path.write_bytes(backup[HEADER_BYTES:])
        with closing(sqlite3.connect(path)) as database:
            (found,) = NamespaceView(database).listed_keys()
        self.assertEqual((found.access_key, found.has_secret), (key.access_key, False))
