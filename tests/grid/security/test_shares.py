"""Test share links: who can create them, what they give access to, and when they end."""

from __future__ import annotations

import io
import tarfile
from collections.abc import Sequence
from urllib.parse import quote

from filegrid.auth.tickets import LIFE_PERIODS
from filegrid.client.grid import GridClient
from filegrid.client.watch import Change
from filegrid.client.write.upload import Upload
from filegrid.errors import GridError, NoSuchPath, NotPermitted
from filegrid.gateway.shares import ShareLinks
from filegrid.head.service import Head
from filegrid.http.messages import BytesBody, Headers, HttpError, Request
from filegrid.http.statuses import answer_to
from filegrid.model import UPLOADS, Role
from filegrid.protocol.wire.head_pb2 import Manifest, ManifestPage
from filegrid.protocol.wire.values_pb2 import Attributes
from tests.grid.case import CHUNK, GridCase, content
from tests.grid.gateway.test_files import whole

PAGE = [("accept", "text/html,*/*")]


class SharesCase(GridCase):
    chunk_servers = 3

    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(2)  # let the heads agree on a feature level
        self.gateway = self.new("gateway-1", Role.GATEWAY)
        self.operator = self.new("root", Role.OPERATOR)
        self.ann = self.new("ann")
        self.shares = ShareLinks(self.gateway)
        self.run_(self.client.mkdir("/home/ann/trip/day one", parents=True))
        self.put("/home/ann/trip/day one/a&b.txt", b"hello")
        self.put("/home/ann/trip/<b>.html", b"<script>alert(1)</script>", content_type="text/html")
        self.put("/home/ann/secret", b"secret")

    def new(self, name: str, role: Role = Role.CLIENT) -> GridClient:
        client = self.new_client(name, role=role)
        self.addCleanup(lambda: self.run_(client.close()))
        return client

    def close_grid(self, level: str = "manage") -> None:
        self.run_(self.operator.grant("ann", level, "/home/ann"))
        self.grid.advance(1)  # until tickets are issued

    def link(self, path: str, *, upload: bool = False, seconds: float = 3600.0) -> str:
        made = self.run_(self.ann.share(path, expires_seconds=seconds, upload=upload))
        return made.link

    def ask(
        self,
        target: str,
        method: str = "GET",
        body: bytes = b"",
        headers: Sequence[tuple[str, str]] = (),
    ) -> tuple[int, dict[str, str], bytes]:
        async def asked() -> tuple[int, dict[str, str], bytes]:
            request = Request(
                method=method,
                target=target.encode(),
                headers=Headers(headers),
                body=BytesBody(body),
            )
            try:
                answer = await self.shares.answer(request)
            except (HttpError, GridError) as error:
                answer = answer_to(error)
            return answer.status, dict(answer.headers), await whole(answer)

        return self.run_(asked())


class Reading(SharesCase):
    def test_options(self):
        """Tracking parameters are ignored, and a failed condition reveals no path of the grid."""
        link = self.link("/home/ann/trip")
        self.assertEqual(self.ask(f"{link}?utm_source=mail")[0], 200)
        self.assertEqual(self.ask(f"{link}%3Cb%3E.html?archive=zip")[0], 400)
        for target in ("", "?archive=tar", "%3Cb%3E.html"):
            status, _, body = self.ask(link + target, headers=[("if-match", '"x"')])
            self.assertEqual(status, 412)
            self.assertNotIn(b"/home", body)

    def test_file(self) -> None:
        """A file link serves the latest version by name, supports ranges and follows renames."""
        link = self.link("/home/ann/secret")
        self.assertTrue(link.endswith("/secret"))
        status, headers, body = self.ask(link)
        self.assertEqual((status, body), (200, b"secret"))
        self.assertIn('filename="secret"', headers["Content-Disposition"])
        self.assertEqual(headers["Referrer-Policy"], "no-referrer")
        self.assertEqual(self.ask(link, headers=[("range", "bytes=2-3")])[2], b"cr")
        unchanged = self.ask(link, headers=[("if-none-match", headers["ETag"])])
        self.assertEqual(unchanged[0], 304)
        self.put("/home/ann/secret", b"newer", overwrite=True)
        self.run_(self.client.rename("/home/ann/secret", "/home/ann/trip/known"))
        self.run_(self.client.rename("/home/ann", "/home/anna"))
        self.assertEqual(self.ask(link)[2], b"newer")
        self.assertEqual(self.ask(link, "PUT", b"x")[0], 405)
        self.run_(self.client.remove("/home/anna/trip/known"))
        self.assertEqual(self.ask(link)[0], 404)

    def test_folder(self) -> None:
        """A folder link gives access to the folder's contents only, and its page escapes names."""
        for closed in (False, True):
            if closed:
                self.close_grid()
            link = self.link("/home/ann/trip")
            status, headers, body = self.ask(link)
            page = body.decode()
            self.assertEqual(status, 200)
            self.assertIn("default-src 'none'", headers["Content-Security-Policy"])
            self.assertIn("<bdi>&lt;b&gt;.html</bdi>", page)
            self.assertNotIn("<b>", page)
            self.assertNotIn("home", page)
            below = f"{link}day%20one/"
            self.assertIn(f'href="{below}"', page)
            self.assertIn(f'href="{below}{quote("a&b.txt")}"', self.ask(below)[2].decode())
            self.assertEqual(self.ask(below + quote("a&b.txt"))[2], b"hello")
            _, headers, _ = self.ask(link + quote("<b>.html"))
            self.assertTrue(headers["Content-Disposition"].startswith("attachment"))
            packed = io.BytesIO(self.ask(f"{link}?archive=tar")[2])
            with tarfile.open(fileobj=packed) as archive:
                self.assertIn("trip/day one/a&b.txt", archive.getnames())
            for other in ("../secret", "%2e%2e/secret", "secret", "%ff", "a" * 300, "day%20one/x"):
                status, _, body = self.ask(link + other)
                self.assertIn(status, (400, 404), other)
                self.assertNotIn(b"home", body)

    def test_links_in_it(self) -> None:
        """A symbolic link in a shared folder gives no access outside that folder."""
        for name, target in (("out", "../secret"), ("in", "day one")):
            self.run_(self.make_link(f"/home/ann/trip/{name}", target))
        link = self.link("/home/ann/trip")
        self.assertEqual(self.ask(f"{link}out")[0], 404)
        self.assertEqual(self.ask(f"{link}in/{quote('a&b.txt')}")[2], b"hello")
        with self.assertRaises(GridError):
            self.link("/home/ann/trip/out")

    def test_file_alone(self) -> None:
        """A file link gives no access to a folder that is later created at the same path."""
        link = self.link("/home/ann/secret")
        self.run_(self.client.remove("/home/ann/secret"))
        self.run_(self.client.mkdir("/home/ann/secret/plans", parents=True))
        status, _, body = self.ask(link, headers=PAGE)
        self.assertEqual(status, 404)
        self.assertNotIn(b"plans", body)

    def test_unfinished(self) -> None:
        """Unfinished uploads are hidden from a shared folder's page and archives."""
        self.put("/home/ann/trip/ready", b"x")
        self.run_(self.client.mkdir(f"/home/ann/trip/{UPLOADS}/5-a", parents=True))
        self.put(f"/home/ann/trip/{UPLOADS}/5-a/00001", b"half of it")
        link = self.link("/home/ann/trip")
        for target in ("", "?archive=tar", "?archive=zip"):
            body = self.ask(link + target)[2]
            self.assertIn(b"ready", body)
            self.assertNotIn(UPLOADS.encode(), body, target)

    async def make_link(self, path: str, target: str) -> None:
        access, attributes = self.client.access, Attributes(link=target.encode())
        upload = Upload(access, await access.session.opened(), path, attributes=attributes)
        await upload.publish(replace=False)


class Ending(SharesCase):
    def test_time(self) -> None:
        """An expired link returns 404 with a readable explanation, and is no longer listed."""
        link = self.link("/home/ann/trip", seconds=30)
        self.assertEqual(self.ask(link)[0], 200)
        self.grid.advance(31)
        status, _, body = self.ask(link, headers=PAGE)
        self.assertEqual(status, 404)
        self.assertIn(b"no longer valid", body)
        self.assertEqual(self.run_(self.ann.shares()), [])
        self.assertEqual(self.ask("/share/none/")[0], 404)

    def test_removed(self) -> None:
        """A removed link stops working at once; users without "manage" cannot remove it."""
        self.close_grid()
        bob = self.new("bob")
        self.run_(self.operator.grant("bob", "change", "/home/ann"))
        with self.assertRaises(NotPermitted):
            self.run_(bob.share("/home/ann/trip"))
        made = self.run_(self.ann.share("/home/ann/trip"))
        self.assertEqual(self.run_(bob.shares()), [])
        with self.assertRaises(NoSuchPath):
            self.run_(bob.remove_share(made.id))
        (listed,) = self.run_(self.operator.shares())
        self.assertEqual((listed.path, listed.made_by, listed.link), ("/home/ann/trip", "ann", ""))
        self.assertEqual(self.ask(made.link)[0], 200)
        self.run_(self.ann.remove_share(made.id))
        self.assertEqual(self.ask(made.link)[0], 404)

    def test_with_its_maker(self) -> None:
        """A link is limited to its creator's permissions, and ends if the creator is revoked."""
        self.close_grid()
        self.run_(self.operator.grant("@nobody", "read", "/"))
        link, inbox = self.link("/home/ann/trip"), self.link("/home/ann/trip", upload=True)
        self.assertEqual(self.ask(f"{inbox}x", "PUT", b"x")[0], 201)
        self.close_grid("read")
        self.assertEqual(self.ask(link)[0], 200)
        self.assertEqual(self.ask(f"{inbox}y", "PUT", b"y")[0], 404)
        self.assertEqual(self.ask(inbox)[0], 404)
        holder = self.gateway.acting_for(f"link:{inbox.split('/')[2]}")
        with self.assertRaises(NoSuchPath):  # an upload link never allows reading
            self.run_(holder.read_bytes("/home/ann/trip/x"))
        self.run_(self.operator.revoke_grant("ann", "/home/ann"))
        self.assertEqual(self.ask(link)[0], 404)
        self.close_grid()
        self.assertEqual(self.ask(link)[0], 200)
        self.run_(self.operator.accounts.revoke("ann"))
        self.assertEqual(self.ask(link)[0], 404)
        self.assertEqual(self.run_(self.operator.shares()), [])


class UnderWay(SharesCase):
    """Reads through a link that are in progress when the file is replaced or the link ends."""

    def setUp(self) -> None:
        super().setUp()
        self.close_grid()
        self.run_(self.operator.grant("@nobody", "read", "/"))
        self.put_as_operator(content(2 * CHUNK))
        made = self.run_(self.ann.share("/home/ann/film"))
        self.share_id, token = made.id, made.link.split("/")[2]
        self.holder = self.gateway.acting_for(f"link:{token}")

    def put_as_operator(self, data: bytes) -> None:
        self.run_(self.operator.write_bytes("/home/ann/film", data, overwrite=True))

    def period(self) -> int:
        (head,) = self.grid.heads
        assert isinstance(head.node, Head)
        return head.node._namespace.ticket_keys()[0].period

    def test_replaced(self) -> None:
        """A reader keeps access to the version that it opened after the file is replaced."""
        stat = self.run_(self.holder.open_read("/home/ann/film")).stat
        self.put_as_operator(b"another")
        self.run_(self.operator.rename("/home/ann/secret", "/home/ann/known"))
        request = Manifest(content_id=stat.content_id)
        page = self.run_(self.holder.access.session.call(request, ManifestPage))
        self.assertEqual(sum(one.chunk.length for one in page.chunks), 2 * CHUNK)

    def test_ended(self) -> None:
        """Removing a link, removing or renewing a key, or revoking a name expires all tickets."""
        self.run_(self.operator.accounts.add_key("bob"))
        for shut_out in (
            lambda: self.ann.remove_share(self.share_id),
            lambda: self.operator.accounts.add_key("bob", renew=True),
            lambda: self.operator.accounts.remove_key("bob"),
            lambda: self.operator.accounts.revoke("eve"),
        ):
            before = self.period()
            self.run_(shut_out())
            self.grid.advance(2)
            self.assertGreaterEqual(self.period(), before + LIFE_PERIODS)


class Adding(SharesCase):
    def test_files(self) -> None:
        """An upload link adds files under unique names, and cannot read or replace any."""
        for closed in (False, True):
            if closed:
                self.close_grid()
            folder = f"/home/ann/in{closed:d}"
            self.run_(self.client.mkdir(folder) if not closed else self.ann.mkdir(folder))
            link = self.link(folder, upload=True)
            data = content(2 * CHUNK + 5)
            for body in (data, b"second", b""):
                self.assertEqual(self.ask(f"{link}scan%20.tar.gz", "PUT", body)[0], 201)
            longest = quote("ä" * 127)
            for _ in range(2):
                self.assertEqual(self.ask(link + longest, "PUT", b"x")[0], 201)
            for name, body in (("scan .tar.gz", data), ("scan .tar (2).gz", b"second")):
                self.assertEqual(self.run_(self.ann.read_bytes(f"{folder}/{name}")), body)
            status, _, page = self.ask(link)
            self.assertEqual(status, 200)
            self.assertNotIn(b"scan", page)
            for method, target in (
                ("GET", "scan%20.tar.gz"),
                ("HEAD", "scan%20.tar.gz"),
                ("DELETE", "scan%20.tar.gz"),
                ("GET", "?archive=tar"),
            ):
                status, _, body = self.ask(link + target, method)
                self.assertTrue(status == 405 or body == page, (method, target, status))
            self.assertEqual(self.ask(link[:-1], "PUT", b"x")[0], 400)
            self.assertEqual(self.ask(f"{link}a/b", "PUT", b"x")[0], 400)
            # A file with this reserved name would break large uploads without explanation.
            self.assertEqual(self.ask(link + UPLOADS, "PUT", b"x")[0], 400)
        who = [one.who for one in self.run_(self.history(f"{folder}/scan .tar.gz"))]
        self.assertEqual([one[:7] for one in who], ["@share-"])

    def test_options(self):
        """An upload is verified against its digest, and unsupported options are rejected."""
        self.run_(self.client.mkdir("/in"))
        link = self.link("/in", upload=True)
        md5 = ("content-md5", "XUFAKrxLKna5cZ2REBfFkg==")  # of b"hello"
        for target, header, status in (
            ("a", md5, 400),
            ("a", ("content-encoding", "gzip"), 415),
            ("a", ("if-match", "*"), 400),
            ("a?replace=yes", ("accept", "*/*"), 400),
        ):
            self.assertEqual(self.ask(link + target, "PUT", b"hallo", [header])[0], status, header)
        self.assertEqual(self.ask(f"{link}a", "PUT", b"hello", [md5])[0], 201)
        self.assertEqual([one.name for one in self.run_(self.client.list_page("/in"))[0]], ["a"])

    async def history(self, path: str) -> list[Change]:
        return [one async for one in self.operator.history(path)]

    def test_heads_decide(self) -> None:
        """The heads limit a gateway that acts for an upload link to adding files."""
        link = self.link("/home/ann/trip", upload=True)
        holder = self.gateway.acting_for(f"link:{link.split('/')[2]}")
        for work in (
            holder.read_bytes("/home/ann/trip/<b>.html"),
            holder.stat("/home/ann/trip/<b>.html"),
            holder.write_bytes("/home/ann/trip/<b>.html", b"x", overwrite=True),
            holder.write_bytes("/home/ann/new", b"x"),
            holder.remove("/home/ann/trip/<b>.html"),
            holder.mkdir("/home/ann/trip/new"),
            holder.copy("/home/ann/trip/<b>.html", "/home/ann/trip/new"),
            holder.share("/home/ann/trip"),
            holder.grant("bob", "read", "/"),
            holder.events(),
            holder.what_if("chunk-1"),
        ):
            with self.assertRaises((NoSuchPath, NotPermitted)):
                self.run_(work)
        self.assertEqual(self.run_(holder.list_page("/home/ann/trip")), ([], None))
        link = self.link("/", upload=True)
        holder = self.gateway.acting_for(f"link:{link.split('/')[2]}")
        with self.assertRaises(NotPermitted):  # events would reveal file names
            self.run_(holder.events())
