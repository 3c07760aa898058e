"""Test the gateway's API for the web page: authentication and operations."""

from __future__ import annotations

import json
from collections.abc import AsyncGenerator, Sequence
from dataclasses import replace
from typing import Any
from urllib.parse import quote

from twisted.internet.testing import MemoryReactor, StringTransport

from filegrid.client import namespace
from filegrid.client.grid import GridClient
from filegrid.errors import GridError, NoSuchPath
from filegrid.gateway import upload_expiry
from filegrid.gateway.callers import KEY_CACHE_SECONDS, Callers
from filegrid.gateway.page import folders, sessions, uploads
from filegrid.gateway.page.local import LocalPage
from filegrid.gateway.page.local_user import LocalUser
from filegrid.gateway.page.router import CHECK_SECONDS, PageRouter
from filegrid.gateway.page.sessions import COOKIE
from filegrid.gateway.status_request import StatusPoller
from filegrid.http.messages import Answer, BytesBody, Headers, HttpError, Request
from filegrid.http.statuses import answer_to
from filegrid.model import Identity, Role
from tests.grid.case import CHUNK, GridCase, content

ODD_NAMES = ("<img src=x onerror=alert(1)>", "\u202egpj.exe", "a\r\nSet-Cookie: b=c", "ä" * 127)

Fields = Sequence[tuple[str, str]]


class PageCase(GridCase):
    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(2)
        self.operator = self.new_client("ops", role=Role.OPERATOR)
        self.addCleanup(lambda: self.run_(self.operator.close()))
        self.key = self.run_(self.operator.accounts.add_key("ada"))
        self.page = self.new_page("gateway-1")

    def new_page(self, name: str) -> PageRouter:
        """Return the page router of a new gateway."""
        client = self.new_client(name, role=Role.GATEWAY)
        callers = Callers(client)
        self.addCleanup(lambda: self.run_(client.close()))
        self.addCleanup(lambda: self.run_(callers.close()))
        poller = StatusPoller(client)
        page = PageRouter(client, sessions.Sessions(client, callers), poller)
        self.addCleanup(lambda: self.run_(poller.stop()))
        self.addCleanup(lambda: self.run_(page.status_cache.stop()))
        return page

    def ask(
        self,
        method: str,
        target: str,
        body: Any = None,
        headers: Fields = (),
        page: PageRouter | None = None,
        holder: Identity | None = None,
    ) -> Answer:
        data = b"" if body is None else body if isinstance(body, bytes) else json.dumps(body)
        request = Request(
            method=method,
            target=target.encode(),
            headers=Headers([("host", "files.example.org"), *headers]),
            body=BytesBody(data if isinstance(data, bytes) else data.encode()),
            identity=holder,
        )

        async def asked() -> Answer:
            try:
                return await (page or self.page).answer(request)
            except (HttpError, GridError) as error:
                return answer_to(error)

        return self.run_(asked())

    def read_json(self, target: str, headers: Fields) -> Any:
        answer = self.ask("GET", target, headers=headers)
        assert isinstance(answer.body, bytes)
        self.assertEqual(answer.status, 200, answer.body)
        return json.loads(answer.body)

    def log_in(self) -> list[tuple[str, str]]:
        """Log in, and return the Cookie header that a browser would send."""
        _, access_key, secret_key = self.key
        answer = self.ask(
            "POST", "/page/session", {"access_key": access_key, "secret_key": secret_key}
        )
        self.assertEqual(answer.status, 204, answer.body)
        return [("cookie", f"a=b; {dict(answer.headers)['Set-Cookie'].partition(';')[0]}")]


class Sessions(PageCase):
    def test_cookie(self) -> None:
        """The session cookie is hidden from scripts and other sites, and omits the secret key."""
        _, access_key, secret_key = self.key
        asked = {"access_key": access_key, "secret_key": secret_key}
        cookie = dict(self.ask("POST", "/page/session", asked).headers)["Set-Cookie"]
        for rule in ("HttpOnly", "Secure", "SameSite=Strict", "Path=/"):
            self.assertIn(f"; {rule}", cookie)
        self.assertNotIn(secret_key, cookie)
        gone = dict(self.ask("DELETE", "/page/session").headers)["Set-Cookie"]
        self.assertTrue(gone.startswith(f"{COOKIE}=; Max-Age=0;"))

    def test_several_gateways(self) -> None:
        """A session started at one gateway is valid at the others, despite clock skew."""
        cookie, other = self.log_in(), self.new_page("gateway-2")
        now = sessions.Sessions._now
        for behind in (0, 2):
            self.patch(sessions.Sessions, "_now", lambda one, behind=behind: now(one) - behind)
            answer = self.ask("GET", "/page/session", headers=cookie, page=other)
            assert isinstance(answer.body, bytes)
            said = {"name": "ada", "has_key": True, "is_operator": False, "grants": None}
            self.assertEqual(json.loads(answer.body), said)

    def test_refused(self) -> None:
        """Wrong access keys and forged session cookies get 401."""
        _, access_key, secret_key = self.key
        for wrong in ((access_key, "guess"), ("A" * 20, secret_key), ("", ""), ("eve@5", "x")):
            asked = dict(zip(("access_key", "secret_key"), wrong, strict=True))
            self.assertEqual(self.ask("POST", "/page/session", asked).status, 401, wrong)
        good = self.log_in()[0][1].partition(f"{COOKIE}=")[2]
        _, ends, mac = good.split(".")
        for value in (
            *("", "..", good[:-1], good.upper(), f"{'B' * 20}.{ends}.{mac}", "ä.1.ä"),
            *(f"{access_key}.{int(ends) + more}.{mac}" for more in (-1, 1, 10**6, 10**30)),
        ):
            answer = self.ask("GET", "/page/list", headers=[("cookie", f"{COOKIE}={value}")])
            self.assertEqual(answer.status, 401, value)
            self.assertNotIn("Basic", dict(answer.headers)["WWW-Authenticate"])

    def test_end(self) -> None:
        """A session ends when it expires or when its access key is removed."""
        self.patch(sessions, "SESSION_SECONDS", 60)
        cookie = self.log_in()
        self.grid.advance(50)
        self.assertEqual(self.ask("GET", "/page/list", headers=cookie).status, 200)
        self.grid.advance(11)
        self.assertEqual(self.ask("GET", "/page/list", headers=cookie).status, 401)
        cookie = self.log_in()
        self.run_(self.operator.accounts.remove_key("ada"))
        self.grid.advance(KEY_CACHE_SECONDS + 1)
        self.assertEqual(self.ask("GET", "/page/list", headers=cookie).status, 401)

    def test_certificate(self) -> None:
        """A client certificate needs no session until revoked; a node certificate is refused."""
        eve = Identity("simulated", Role.CLIENT, "eve", valid_from=5)
        answer = self.ask("GET", "/page/session", holder=eve)
        assert isinstance(answer.body, bytes)
        self.assertEqual(json.loads(answer.body)["name"], "eve")
        self.run_(self.operator.accounts.revoke("eve"))
        self.assertEqual(self.ask("GET", "/page/live", holder=eve).status, 403)
        head = Identity("simulated", Role.HEAD, "head-1")
        self.assertEqual(self.ask("GET", "/page/session", holder=head).status, 401)

    def test_other_sites(self) -> None:
        """Cross-site requests are rejected and change nothing, even for a logged-in user."""
        self.put("/a", b"hello")
        eve = Identity("simulated", Role.CLIENT, "eve", valid_from=5)
        cookie = self.log_in()
        for said in (
            ("sec-fetch-site", "cross-site"),
            ("sec-fetch-site", "same-site"),
            ("origin", "https://evil.example"),
            ("origin", "null"),
        ):
            for method, target, body in (
                ("DELETE", "/page/files/a", None),
                ("POST", "/page/rename", {"source": "/a", "target": "/b"}),
                ("GET", "/page/files/a", None),
            ):
                answer = self.ask(method, target, body, [said, *cookie], holder=eve)
                self.assertEqual(answer.status, 403, (said, target))
        self.assertEqual(self.read("/a"), b"hello")
        own = [("origin", "https://files.example.org"), *cookie]
        self.assertEqual(self.ask("DELETE", "/page/files/a", headers=own).status, 204)


class Views(PageCase):
    def test_parts(self) -> None:
        """The page's assets are public, allow only their own scripts, and support ETag caching."""
        answer = self.ask("GET", "/")
        headers = dict(answer.headers)
        self.assertEqual((answer.status, headers["Content-Type"][:9]), (200, "text/html"))
        self.assertIn("script-src 'self';", headers["Content-Security-Policy"])
        assert isinstance(answer.body, bytes)
        for part in (b"/page/main.js", b"/page/style.css", b"/page/icon.svg"):
            self.assertIn(part, answer.body)
            self.assertEqual(self.ask("GET", part.decode()).status, 200)
        known = [("if-none-match", headers["ETag"])]
        self.assertEqual(self.ask("GET", "/", headers=known).status, 304)
        for nothing in ("/page/../door.py", "/page/door.py", "/page/status/x", "//"):
            self.assertEqual(self.ask("GET", nothing).status, 404, nothing)

    def test_names(self) -> None:
        """File names with unusual characters are preserved and cannot inject headers."""
        cookie = self.log_in()
        for name in ODD_NAMES:
            answer = self.ask("PUT", f"/page/files/new/{quote(name)}", b"x", cookie)
            self.assertEqual(answer.status, 201)
            answer = self.ask("GET", f"/page/files/new/{quote(name)}", headers=cookie)
            self.assertNotIn("\n", "".join(value for _, value in answer.headers))
        entries = self.read_json("/page/list/new", cookie)["entries"]
        self.assertEqual({one["name"] for one in entries}, set(ODD_NAMES))

    def test_pages(self) -> None:
        """A long folder listing is paginated."""
        self.patch(namespace, "LIST_PAGE", 2)
        names = ["a", "b&c", "d+e", "f"]
        for name in names:
            self.put(f"/{name}", b"")
        cookie, found, after = self.log_in(), [], ""
        while after is not None:
            page = self.read_json(f"/page/list?after={quote(after)}", cookie)
            found += [one["name"] for one in page["entries"]]
            after = page["after"]
        self.assertEqual(found, names)

    def test_trash(self) -> None:
        """Removed entries are listed in the trash, newest first, and can be restored."""
        cookie = self.log_in()
        for path in ("/b", "/a"):
            self.assertEqual(self.ask("POST", "/page/folder", {"path": path}, cookie).status, 204)
        for path in ("/a", "/b"):
            self.grid.advance(1)
            self.assertEqual(self.ask("DELETE", f"/page/files{path}", headers=cookie).status, 204)
        self.patch(folders, "MAX_TRASH", 1)
        (latest,) = self.read_json("/page/trash", cookie)["entries"]
        self.assertEqual(latest["path"], "/b")
        self.patch(folders, "MAX_TRASH", 2)
        latest, first = self.read_json("/page/trash", cookie)["entries"]
        self.assertEqual((latest["path"], first["path"]), ("/b", "/a"))
        answer = self.ask("POST", "/page/restore", {"id": first["id"]}, cookie)
        self.assertEqual(answer.body, b'{"path": "/a"}')
        self.assertEqual(self.ask("POST", "/page/restore", {"id": first["id"]}, cookie).status, 404)

    def test_restore_replaced(self):
        """A replaced file is restored to another path, and can then take its old place."""
        cookie = self.log_in()
        self.put("/a", b"old")
        self.put("/a", b"new", overwrite=True)
        old = {"id": self.read_json("/page/trash", cookie)["entries"][0]["id"]}
        self.assertEqual(self.ask("POST", "/page/restore", old, cookie).status, 409)
        self.ask("POST", "/page/restore", {**old, "target": "/b"}, cookie)
        self.assertEqual((self.read("/a"), self.read("/b")), (b"new", b"old"))
        back = {"source": "/b", "target": "/a"}
        self.assertEqual(self.ask("POST", "/page/rename", back, cookie).status, 409)
        self.ask("POST", "/page/rename", {**back, "replaces": True}, cookie)
        self.assertEqual(self.read("/a"), b"old")
        self.assertEqual(len(self.read_json("/page/trash", cookie)["entries"]), 1)

    def test_rights(self) -> None:
        """The page sees only its user's own grants, and the grid enforces them."""
        cookie = self.log_in()
        self.run_(self.operator.mkdir("/mine"))
        self.run_(self.operator.grant("eve", "change", "/"))
        self.run_(self.operator.grant("ada", "read", "/mine"))
        said = self.read_json("/page/session", cookie)
        self.assertEqual(said["grants"], [{"path": "/mine", "level": "read"}])
        self.assertEqual(
            [one["who"] for one in self.read_json("/page/access", cookie)["grants"]], ["ada"]
        )
        answer = self.ask("POST", "/page/folder", {"path": "/mine/a"}, cookie)
        self.assertEqual(answer.status, 403)

    def test_managers(self) -> None:
        """A folder's manager can add and revoke grants on it, and end its share links."""
        self.run_(self.operator.mkdir("/mine"))
        self.run_(self.operator.grant("ada", "manage", "/mine"))
        cookie = self.log_in()
        for level, path, status in (
            ("read", "/", 403),
            ("all", "/mine", 400),
            ("read", "/mine", 204),
        ):
            said = {"who": "bob", "level": level, "path": path}
            self.assertEqual(self.ask("POST", "/page/grant", said, cookie).status, status, said)
        link = {"path": "/mine", "seconds": 60}
        self.assertEqual(self.ask("POST", "/page/share", link, cookie).status, 200)
        found = self.read_json("/page/access", cookie)
        self.assertEqual([one["who"] for one in found["grants"]], ["ada", "bob"])
        (link,) = found["shares"]
        self.assertEqual(
            self.ask("POST", "/page/end-share", {"id": link["id"]}, cookie).status, 204
        )
        said = {"who": "bob", "level": "", "path": "/mine"}
        self.assertEqual(self.ask("POST", "/page/grant", said, cookie).status, 204)
        found = self.read_json("/page/access", cookie)
        self.assertEqual((len(found["grants"]), found["shares"], found["keys"]), (1, [], None))

    def test_long_folders(self) -> None:
        """A folder listing can start at any name."""
        for name in ("a", "ab", "b", "\ue000", "\ue000b", "\uffff"):
            self.put(f"/{name}", b"")
        cookie = self.log_in()
        for start, first in (
            ("", "a"),
            ("ab", "ab"),
            ("b", "b"),
            ("c", "\ue000"),
            ("\ue000b", "\ue000b"),
        ):
            found = self.read_json(f"/page/list?from={quote(start)}", cookie)["entries"]
            self.assertEqual(found[0]["name"], first, start)

    def test_file(self) -> None:
        """File details include the chunk locations and the grants that apply."""
        self.run_(self.client.mkdir("/a"))
        self.put("/a/b.txt", b"x" * 3 * CHUNK)
        self.run_(self.operator.grant("ada", "read", "/"))
        self.run_(self.operator.grant("eve", "change", "/a"))
        said = self.read_json("/page/about/a/b.txt", self.log_in())
        self.assertEqual((said["type"], said["chunks"], said["fewest"]), ("text/plain", 3, 3))
        self.assertEqual(sum(said["servers"].values()), 9)
        self.assertEqual(
            [one["who"] for one in said["grants"]], ["ada"]
        )  # ada may not see eve's grants

    def test_wrong_bodies(self) -> None:
        """Malformed request bodies are rejected and change nothing."""
        cookie = self.log_in()
        for body in (b"", b"{", b"[]", b"[" * 10_000, b'{"path": 5}', b'{"path": "/\\ud800"}'):
            self.assertEqual(self.ask("POST", "/page/folder", body, cookie).status, 400, body[:9])
        self.assertEqual(self.ask("POST", "/page/folder", b" " * 70_000, cookie).status, 413)
        for wrong in (None, "1", 1.5, True, 0, 1 << 70):
            answer = self.ask("POST", "/page/restore", {"id": wrong}, cookie)
            self.assertEqual(answer.status, 400, wrong)

    def test_unknown_options(self):
        """An option that the page's API does not know is rejected, and nothing is changed."""
        cookie, folder = self.log_in(), {"path": "/a"}
        for target, body, headers in (
            ("folder", {**folder, "parents": True}, []),
            ("folder?dry_run=yes", folder, []),
            ("folder", folder, [("if-match", "*")]),
            ("share", {"path": "/", "seconds": 60, "upload": "yes"}, []),
            ("drain", {"target": "chunk-1", "ask": 1}, []),
        ):
            answer = self.ask("POST", f"/page/{target}", body, [*cookie, *headers])
            self.assertEqual(answer.status, 400, (target, body))
        self.assertEqual(self.ask("GET", "/page/list/?limit=1", headers=cookie).status, 400)
        self.assertEqual(self.read_json("/page/list/", cookie)["entries"], [])


class Short(PageCase):
    heads = 3
    settings = {"inline_bytes": 1000}

    def test_no_server_takes_it(self) -> None:
        """The details of an inline file do not wait for chunk servers that are down."""
        self.run_(self.client.access.session.renewed_level())
        self.put("/a.txt", b"short")
        cookie = self.log_in()
        for machine in self.grid.chunk_servers:
            machine.kill()
        self.grid.advance(10)
        began = self.grid.clock.seconds()
        said = self.read_json("/page/about/a.txt", cookie)
        self.assertEqual((said["size"], said["chunks"], said["servers"]), (5, 0, {}))
        self.assertLess(self.grid.clock.seconds() - began, 10)


class Uploads(PageCase):
    settings = {"chunk_bytes": CHUNK}

    def test_pieces(self) -> None:
        """A large file is uploaded in pieces, and the upload can resume at another gateway."""
        self.patch(uploads, "MIN_PIECE_BYTES", 2 * CHUNK)
        data, cookie = content(5 * CHUNK + 7), self.log_in()
        said = {"path": "/new/deep/large", "size": len(data), "changed": 5, "type": "text/x"}
        for number, page in enumerate((self.page, self.new_page("gateway-2"), self.page), 1):
            answer = self.ask("POST", "/page/begin-upload", said, cookie, page)
            assert isinstance(answer.body, bytes)
            begun = json.loads(answer.body)
            self.assertEqual(begun["there"], [*range(1, number)])
            self.assertEqual(self.ask("POST", "/page/end-upload", said, cookie).status, 409)
            length = begun["piece_bytes"]
            piece = data[(number - 1) * length : number * length]
            target = f"/page/files{begun['folder']}/{number:05d}"
            self.assertEqual(self.ask("PUT", target, piece, cookie).status, 201)
        for _ in range(2):  # the response may be lost
            self.assertEqual(self.ask("POST", "/page/end-upload", said, cookie).status, 204)
        self.assertEqual(self.read("/new/deep/large"), data)
        self.assertEqual(self.run_(self.client.stat("/new/deep/large")).content_type, "text/x")
        self.assertEqual(len(self.read_json("/page/list/new/deep", cookie)["entries"]), 1)
        self.assertEqual(
            [one.name for one in self.run_(self.client.list_page("/new"))[0]], ["deep"]
        )

    def test_forgotten(self) -> None:
        """An expired upload is deleted when its top-level folder is next listed."""
        self.patch(upload_expiry, "KEEP_SECONDS", 30.0)
        self.patch(upload_expiry, "SCAN_SECONDS", 5.0)
        cookie = self.log_in()
        self.run_(self.client.mkdir("/docs/a/b", parents=True))
        for path, looks in (("/docs/a/b/large", "/page/list/docs"), ("/large", "/page/list/")):
            said = {"path": path, "size": 2 * CHUNK, "changed": 5}
            answer = self.ask("POST", "/page/begin-upload", said, cookie)
            assert isinstance(answer.body, bytes)
            folder = json.loads(answer.body)["folder"]
            piece = f"/page/files{folder}/00001"
            self.assertEqual(self.ask("PUT", piece, content(CHUNK), cookie).status, 201)
            self.grid.advance(20)
            self.read_json(looks, cookie)
            self.assertTrue(self.run_(self.client.stat(folder)).is_folder)
            self.grid.advance(11)
            self.read_json(looks, cookie)
            self.assertRaises(NoSuchPath, self.run_, self.client.stat(folder.rpartition("/")[0]))

    def test_wrong_clock(self) -> None:
        """A wrong clock on a head or on a user's machine does not expire other users' uploads."""

        def begin(days: int, name: str) -> str:
            runtime, identity = self.grid.client_runtime(name)
            now = runtime.wall_seconds
            runtime = replace(runtime, wall_seconds=lambda: now() + days * 86_400)
            client = GridClient(runtime, identity, [*self.grid.head_addresses])
            self.addCleanup(lambda: self.run_(client.close()))

            async def client_for(_: Request) -> GridClient:
                return client

            said = json.dumps({"path": f"/{name}", "size": 9, "changed": 5}).encode()
            request = Request(method="POST", target=b"/", headers=Headers(), body=BytesBody(said))
            handler = uploads.UploadsApi(client_for).handlers["POST", "begin-upload"]
            answer = self.run_(handler(request))
            assert isinstance(answer.body, bytes)
            return str(json.loads(answer.body)["folder"])

        (head,) = self.grid.heads
        head.wall_offset_seconds = -30 * 86_400.0
        begun = [begin(0, "a"), begin(0, "b")]
        head.wall_offset_seconds = 0.0
        begun += [begin(30, "c"), begin(0, "d")]
        for folder in begun:
            self.assertTrue(self.run_(self.client.stat(folder)).is_folder)

    def test_lengths(self) -> None:
        """Pieces fit in one chunk or span whole chunks, and are few enough to be joined."""
        mib = 1024 * 1024
        for size, chunk_bytes, wanted in (
            (100 * mib, 64 * mib, 32 * mib),
            (100 * mib, 10 * mib, 40 * mib),
            (10**12, 64 * mib, 128 * mib),
        ):
            self.assertEqual(uploads.piece_bytes(size, chunk_bytes), wanted)


class Live(PageCase):
    async def hear(self, frames: AsyncGenerator[bytes, None], kind: str) -> Any:
        """Return the data of the next server-sent event of the given kind."""
        async for frame in frames:
            name, data = frame.decode().strip().split("\n")
            if name == f"event: {kind}":
                return json.loads(data.removeprefix("data: "))
        return None

    def follow(self, cookie: Fields) -> AsyncGenerator[bytes, None]:
        answer = self.ask("GET", "/page/live", headers=cookie)
        self.assertEqual(dict(answer.headers)["Content-Type"], "text/event-stream")
        body: Any = answer.body
        self.addCleanup(lambda: self.run_(body.aclose()))
        return body  # type: ignore[no-any-return]

    def test_many_pages(self) -> None:
        """All open pages share one status query, and learn when a chunk server goes down."""
        self.run_(self.operator.grant("ada", "read", "/"))
        cookie, asked = self.log_in(), 0
        look = self.page.status_cache._client.status

        async def status() -> dict[str, Any]:
            nonlocal asked
            asked += 1
            return await look()

        self.patch(self.page.status_cache._client, "status", status)
        self.page.status_cache.start()
        self.grid.advance(1)
        streams = [self.follow(cookie) for _ in range(200)]
        for stream in streams:
            self.assertEqual(len(self.run_(self.hear(stream, "past"))), 1)
            self.assertEqual(self.run_(self.hear(stream, "state"))["status"]["leader"], "head-1")
        self.assertLess(asked, 5)
        self.grid.machine("chunk-1").kill()
        self.grid.advance(5)
        told = self.run_(self.hear(streams[0], "state"))
        states = {one["name"]: one["state"] for one in told["status"]["chunk_servers"]}
        self.assertIn(states["chunk-1"], ("suspect", "dead"))
        live = [one for one in told["status"]["chunk_servers"] if one["state"] == "live"]
        free = told["status"]["free"]
        self.assertEqual(free["replicas"], 3)
        self.assertTrue(0 < 3 * free["bytes"] <= sum(one["free_bytes"] for one in live))
        events = self.run_(self.hear(streams[0], "events"))
        self.assertIn("joined", {one["kind"] for one in events})

    def test_end(self) -> None:
        """A page's event stream ends once its access key is removed."""
        self.page.status_cache.start()
        self.grid.advance(1)
        stream = self.follow(self.log_in())
        self.run_(self.hear(stream, "state"))
        self.run_(self.operator.accounts.remove_key("ada"))
        self.grid.advance(CHECK_SECONDS)
        self.assertIsNone(self.run_(self.hear(stream, "nothing")))

    def test_right_taken_away(self) -> None:
        """A user who loses read access to the root no longer receives grid-wide events."""
        self.run_(self.operator.mkdir("/mine"))
        for path in ("/mine", "/"):
            self.run_(self.operator.grant("ada", "read", path))
        self.page.status_cache.start()
        self.grid.advance(1)
        cookie = self.log_in()
        stream = self.follow(cookie)
        self.run_(self.hear(stream, "events"))
        self.run_(self.operator.revoke_grant("ada", "/"))
        self.grid.advance(CHECK_SECONDS)
        self.assertNotIn("ended", self.run_(self.rest(stream)))  # the page just reconnects
        self.run_(self.operator.grant("@nobody", "read", "/"))
        for has_left in (True, False):
            told = self.run_(self.first(self.follow(cookie), 3))
            self.assertEqual(told, ["past", "state", "state"])
            if has_left:
                self.run_(self.operator.revoke_grant("ada", "/mine"))

    async def rest(self, frames: AsyncGenerator[bytes, None]) -> list[str]:
        return [frame.decode().split()[1] async for frame in frames]

    async def first(self, frames: AsyncGenerator[bytes, None], count: int) -> list[str]:
        return [(await frames.__anext__()).decode().split()[1] for _ in range(count)]

    def test_no_leader(self) -> None:
        """The event stream reports the loss of the leader and its return."""
        self.page.status_cache.start()
        self.grid.advance(1)
        stream = self.follow(self.log_in())
        self.run_(self.hear(stream, "state"))
        self.grid.machine("head-1").kill()
        self.grid.advance(10)
        self.assertIsNone(self.run_(self.hear(stream, "state"))["status"])
        self.grid.machine("head-1").start()
        self.grid.advance(20)
        self.assertEqual(self.run_(self.hear(stream, "state"))["status"]["leader"], "head-1")


class OnOneMachine(PageCase):
    def test_owner(self) -> None:
        """On the local page, the operator can manage keys and drain servers; others are refused."""
        self.put("/a", b"hello", replication=5)
        identity = Identity("simulated", Role.OPERATOR, "ops")
        owner = LocalUser(self.operator, identity, "127.0.0.1:8000")
        page = PageRouter(self.operator, owner, StatusPoller(self.operator))
        here = [("host", "127.0.0.1:8000")]

        def ask(what: str, body: Any, headers: Fields) -> Answer:
            request = Request(
                method="POST",
                target=f"/page/{what}".encode(),
                headers=Headers(headers),
                body=BytesBody(json.dumps(body).encode()),
            )

            async def asked() -> Answer:
                try:
                    return await page.answer(request)
                except (HttpError, GridError) as error:
                    return answer_to(error)

            return self.run_(asked())

        self.assertEqual(ask("key", {"name": "bob"}, here).status, 401)
        self.assertEqual(
            ask("session", {"access_key": "", "secret_key": "guess"}, here).status, 401
        )
        answer = ask("session", {"access_key": "", "secret_key": owner.secret}, here)
        cookie = ("cookie", dict(answer.headers)["Set-Cookie"].partition(";")[0])
        self.assertEqual(
            ask("key", {"name": "bob"}, [("host", "evil.example:8000"), cookie]).status, 403
        )
        made = ask("key", {"name": "bob"}, [*here, cookie])
        self.assertIn(b'"secret_key"', made.body)
        self.assertEqual(
            ask("grant", {"who": "bob", "level": "read", "path": "/"}, [*here, cookie]).status, 204
        )
        self.assertEqual(ask("end-key", {"name": "bob"}, [*here, cookie]).status, 204)
        self.assertEqual(
            ask("revoke", {"name": "eve"}, [*here, cookie]).body, b'{"was_seen": false}'
        )
        for more, state, is_blocked in (
            ({"ask": True}, "live", True),
            ({}, "draining", True),
            ({"undo": True}, "live", True),
        ):
            answer = ask("drain", {"target": "chunk-1", **more}, [*here, cookie])
            assert isinstance(answer.body, bytes)
            (told,) = json.loads(answer.body)["servers"]
            found = (told["state"], told["chunks_left"], bool(told["blockers"]))
            self.assertEqual(found, (state, 1, is_blocked), more)
        self.assertEqual(ask("drain", {"target": "chunk-9"}, [*here, cookie]).status, 400)
        self.assertEqual(ask("lead", {"head": "head-9"}, [*here, cookie]).status, 400)

    def test_address(self) -> None:
        """The local page listens on loopback, and its URL contains a login token."""
        local, reactor = LocalPage(self.operator, None, "https://GATEWAY"), MemoryReactor()
        address = self.run_(local.start(reactor, 8000))
        self.addCleanup(lambda: self.begin(local.stop()))  # the fake port never closes
        ((port, _, _, interface),) = reactor.tcpServers
        self.assertEqual((port, interface), (8000, "127.0.0.1"))
        self.assertRegex(address, r"^http://127\.0\.0\.1:8000/#enter/[\w-]{43}$")
        connection, transport = local.buildProtocol(None), StringTransport()
        connection.transport = transport
        connection.connectionMade()
        connection.dataReceived(b"GET / HTTP/1.1\r\nHost: 127.0.0.1:8000\r\n\r\n")
        self.assertIn(b"200 OK", transport.value())
        connection.connectionLost()

    def test_gateway(self) -> None:
        """A gateway refuses operator actions, even with an operator certificate."""
        ops = Identity("simulated", Role.OPERATOR, "ops", valid_from=5)
        for what, body in (
            ("key", {"name": "bob"}),
            ("end-key", {"name": "ada"}),
            ("invite", {"role": "client", "name": "bob", "seconds": 60}),
            ("revoke", {"name": "eve"}),
            ("grant", {"who": "bob", "level": "read", "path": "/"}),
            ("drain", {"target": "chunk-1"}),
            ("lead", {"head": "head-1"}),
        ):
            self.assertEqual(self.ask("POST", f"/page/{what}", body, holder=ops).status, 403, what)
