"""Test the gateway's plain HTTPS interface to files and folders."""

from __future__ import annotations

import base64
import hashlib
import io
import json
import os
import tarfile
import zipfile
from collections.abc import Callable, Sequence
from typing import Any
from urllib.parse import quote

from twisted.internet.defer import Deferred, succeed
from twisted.python.filepath import FilePath

from filegrid.client import namespace
from filegrid.client.grid import GridClient
from filegrid.client.write.writer import FileWriter
from filegrid.errors import Busy, GridError, NoSuchPath
from filegrid.gateway import service
from filegrid.gateway.callers import KEY_CACHE_SECONDS
from filegrid.gateway.files import FilesApi
from filegrid.gateway.service import Gateway
from filegrid.gateway.status_request import FRESH_SECONDS
from filegrid.http.connection import Connection
from filegrid.http.messages import (
    Answer,
    Body,
    BytesBody,
    Headers,
    HttpError,
    Request,
    as_header,
)
from filegrid.http.statuses import answer_to
from filegrid.model import Identity, Role
from filegrid.protocol.wire.values_pb2 import Attributes
from filegrid.runtime import Bytes
from filegrid.trace import Trace, enter
from tests.gateway.s3.signed import signed
from tests.grid.case import CHUNK, GridCase, content
from tests.http.wire import Wire


class Broken(BytesBody):
    """A request body whose client disconnects midway."""

    async def next(self) -> Bytes:
        piece = await super().next()
        if not piece:
            raise HttpError(400, "it broke off")
        return piece


async def whole(answer: Answer) -> bytes:
    """Return the complete body of a response, even if it is streamed."""
    if isinstance(answer.body, (bytes, bytearray, memoryview)):
        return bytes(answer.body)
    return b"".join([piece async for piece in answer.body])


def named(plain: str, exact: str) -> tuple[str, str]:
    """Return the two file name parameters of a Content-Disposition header."""
    return f'filename="{plain}"', f"filename*=UTF-8''{exact}"


class FilesCase(GridCase):
    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(2)  # let the heads agree on a feature level
        self.files = FilesApi(self.client_for)

    async def client_for(self, request: Request) -> GridClient:
        return self.client

    def ask(
        self,
        method: str,
        target: str,
        body: Body | bytes = b"",
        headers: Sequence[tuple[str, str]] = (),
    ) -> tuple[int, dict[str, str], bytes]:
        """Send a request, and return the status, headers and body of the response."""

        async def asked() -> tuple[Answer, bytes]:
            request = Request(
                method=method,
                target=target.encode(),
                headers=Headers(headers),
                body=BytesBody(body) if isinstance(body, bytes) else body,
            )
            try:
                answer = await self.files.answer(request)
            except (GridError, HttpError) as error:
                answer = answer_to(error)
            return answer, await whole(answer)

        answer, found = self.run_(asked())
        return answer.status, dict(answer.headers), found


class Contents(FilesCase):
    def test_there_and_back(self) -> None:
        """A file of any size or name stored with PUT is readable by GET and by the library."""
        for size in (0, 1, CHUNK, 5 * CHUNK + 17):
            for name in ("a b+c%.txt", "Übung 😀", "<script>\"&'", "a\tb\\"):
                data = content(size, seed=size + len(name))
                target = f"/files/new/folder/{quote(name)}"
                there = self.ask("HEAD", target)[0] == 200
                status, headers, _ = self.ask("PUT", target, data)
                self.assertEqual(status, 200 if there else 201, name)
                self.assertEqual(self.read(f"/new/folder/{name}"), data)
                status, found, body = self.ask("GET", target)
                self.assertEqual((status, body), (200, data))
                self.assertEqual(found["ETag"], headers["ETag"])

    def test_pieces(self) -> None:
        """A request body of unknown length is stored as it arrives."""
        data = content(3 * CHUNK + 5)
        pieces = [data[start : start + 70_001] for start in range(0, len(data), 70_001)]
        body = BytesBody(*pieces)
        body.length = None
        self.assertEqual(self.ask("PUT", "/files/a", body)[0], 201)
        self.assertEqual(self.read("/a"), data)

    def test_part(self) -> None:
        """A PUT with Content-Range, as in a resumed upload, is rejected and replaces nothing."""
        self.put("/a", b"hello world")
        headers = [("content-range", "bytes 6-10/11")]
        self.assertEqual(self.ask("PUT", "/files/a", b"world", headers)[0], 501)
        self.assertEqual(self.read("/a"), b"hello world")

    def test_broken_off(self) -> None:
        """An incomplete request body publishes no file, whatever its length."""
        for length in (10, 4 * CHUNK):
            body = Broken(content(length), length=2 * length)
            self.assertEqual(self.ask("PUT", "/files/a", body)[0], 400)
            with self.assertRaises(NoSuchPath):
                self.run_(self.client.stat("/a"))

    def test_ranges(self) -> None:
        """Ranges return 206 and are clipped to the file; a range past its end returns 416."""
        data = content(3 * CHUNK)
        self.put("/a", data)
        for said, start, end in (
            ("bytes=5-9", 5, 10),
            (f"bytes={CHUNK - 1}-", CHUNK - 1, len(data)),
            ("bytes=-7", len(data) - 7, len(data)),
            (f"bytes=0-{10 * CHUNK}", 0, len(data)),
        ):
            status, headers, body = self.ask("GET", "/files/a", headers=[("range", said)])
            self.assertEqual((status, body), (206, data[start:end]), said)
            self.assertEqual(headers["Content-Range"], f"bytes {start}-{end - 1}/{len(data)}")
        status, headers, _ = self.ask("GET", "/files/a", headers=[("range", f"bytes={len(data)}-")])
        self.assertEqual((status, headers["Content-Range"]), (416, f"bytes */{len(data)}"))

    def test_type(self) -> None:
        """The content type is stored or guessed from the name; HTML is never served inline."""
        self.ask("PUT", "/files/a.html", b"<script>", [("content-type", "text/x-märchen")])
        self.put("/b.html", b"<script>")
        self.put('/c".png', b"")
        found = []
        self.ask("PUT", "/files/d", b"<script>", [("content-type", "image/png, text/html")])
        self.ask("PUT", "/files/e", b"<html>", [("content-type", "image/x+xml")])
        for name in ("a.html", "b.html", 'c".png', "d", "e"):
            headers = self.ask("HEAD", f"/files/{quote(name)}")[1]
            found.append((headers["Content-Type"], *headers["Content-Disposition"].split("; ")))
        self.assertEqual(
            found,
            [
                (as_header("text/x-märchen"), "attachment", *named("a.html", "a.html")),
                ("text/html", "attachment", *named("b.html", "b.html")),
                ("image/png", "inline", *named("c_.png", "c%22.png")),
                ("image/png, text/html", "attachment", *named("d", "d")),
                ("image/x+xml", "attachment", *named("e", "e")),
            ],
        )


class Changes(FilesCase):
    def test_link(self) -> None:
        """A conditional PUT on a symbolic link checks the target's ETag but replaces the link."""
        self.put("/file", b"1")
        ingest = FileWriter(
            context=self.client.access,
            path="/link",
            replication=None,
            overwrite=False,
            attributes=Attributes(link=b"file"),
        )
        self.run_(ingest.from_bytes(b""))
        tag = self.ask("HEAD", "/files/link")[1]["ETag"]
        self.assertEqual(self.ask("PUT", "/files/link", b"2", [("if-match", '"x"')])[0], 412)
        self.assertEqual(self.ask("PUT", "/files/link", b"2", [("if-match", tag)])[0], 200)
        self.assertEqual((self.read("/link"), self.read("/file")), (b"2", b"1"))

    def test_conditions(self) -> None:
        """If-Match and If-None-Match are honoured by PUT, GET and DELETE."""
        _, old, _ = self.ask("PUT", "/files/a", b"1", [("if-none-match", "*")])
        self.assertEqual(self.ask("PUT", "/files/a", b"2", [("if-none-match", "*")])[0], 412)
        status, new, _ = self.ask("PUT", "/files/a", b"3", [("if-match", old["ETag"])])
        self.assertEqual(status, 200)
        for method in ("PUT", "DELETE", "GET"):
            found = self.ask(method, "/files/a", headers=[("if-match", old["ETag"])])
            self.assertEqual(found[0], 412, method)
        self.assertEqual(self.read("/a"), b"3")
        headers = [("if-none-match", new["ETag"])]
        self.assertEqual(self.ask("GET", "/files/a", headers=headers)[::2], (304, b""))
        self.assertEqual(self.ask("DELETE", "/files/a", headers=[("if-match", "*")])[0], 204)
        self.assertEqual(self.ask("PUT", "/files/a", b"4", [("if-match", "*")])[0], 412)

    def test_lost_race(self) -> None:
        """A conditional PUT gets 412 if another client replaces the file during the upload."""

        class Late(BytesBody):
            async def next(late) -> Bytes:
                await self.client.write_bytes("/a", b"theirs", overwrite=True)
                return await super().next()

        _, old, _ = self.ask("PUT", "/files/a", b"1")
        status, _, _ = self.ask("PUT", "/files/a", Late(b"mine"), [("if-match", old["ETag"])])
        self.assertEqual((status, self.read("/a")), (412, b"theirs"))

    def test_folders(self) -> None:
        """Folders can be created and removed; removing a non-empty one requires recursive."""
        self.assertEqual(self.ask("PUT", "/files/a/b/")[0], 201)
        self.assertEqual(self.ask("PUT", "/files/a/b", b"x")[0], 409)
        self.assertEqual(self.ask("PUT", "/files/c/", b"x")[0], 400)
        self.assertEqual(self.ask("DELETE", "/files/a")[0], 409)
        self.assertEqual(self.ask("DELETE", "/files/a?recursive=yes")[0], 204)
        self.assertEqual(self.ask("DELETE", "/files/a")[0], 404)

    def test_wrong_paths(self) -> None:
        """Invalid paths are rejected instead of normalized, and an unsupported method gets 405."""
        for path in ("//a", "/a/../b", "/a/./b", "/%FF", "/a%00", "/100%", "/" + "a" * 256):
            self.assertEqual(self.ask("GET", f"/files{path}")[0], 400, path)
        self.assertEqual(self.ask("GET", "/files/%1B[31m")[2][:10], b"/\\x1b[31m:")  # escaped
        status, headers, _ = self.ask("POST", "/files/a")
        self.assertEqual((status, "PUT" in headers["Allow"]), (405, True))


def b64(algorithm, data):
    return base64.b64encode(hashlib.new(algorithm, data).digest()).decode()


class Options(FilesCase):
    def test_digests(self):
        """A body is stored only if it matches every digest that the request states."""
        for data in (b"", b"short", content(300_000)):
            self.put("/a", b"old", overwrite=True)
            for hashed, status, stored in ((b"other", 400, b"old"), (data, 200, data)):
                for header in (
                    ("content-md5", b64("md5", hashed)),
                    ("content-digest", f"md5=:{b64('md5', data)}:, sha=:{b64('sha1', hashed)}:"),
                    ("repr-digest", f"sha-512=:{b64('sha512', hashed)}:"),
                    ("digest", f"SHA-256={b64('sha256', hashed)}"),
                ):
                    self.assertEqual(self.ask("PUT", "/files/a", data, [header])[0], status, header)
                    self.assertEqual(self.read("/a"), stored)

    def test_rejected_headers(self):
        """Malformed or unsupported headers are rejected and leave the file unchanged."""
        self.put("/a", b"old")
        for header, status in (
            (("content-md5", hashlib.md5(b"new").hexdigest()), 400),
            (("content-md5", "\xe4"), 400),
            (("content-digest", "unixsum=:AAAA:"), 400),
            (("content-encoding", "gzip"), 415),
            (("range", "bytes=1-3"), 501),
            (("trailer", "Content-MD5"), 501),
            (("x-amz-meta-a", "b"), 501),
            (("overwrite", "F"), 501),
        ):
            self.assertEqual(self.ask("PUT", "/files/a", b"new", [header])[0], status, header)
        self.assertEqual(self.ask("DELETE", "/files/a", headers=[("range", "bytes=0-0")])[0], 501)
        self.assertEqual(self.read("/a"), b"old")

    def test_parameters(self):
        """Unknown or invalid query parameters are rejected and change nothing."""
        self.run_(self.client.mkdir("/d"))
        self.put("/d/a", b"old")
        for method, target, status in (
            ("PUT", "d/a?append=yes", 400),
            ("PUT", "e/?mode=700", 400),
            ("GET", "d/a?version=1", 400),
            ("GET", "d/a?archive=zip", 400),
            ("GET", "d?archive", 400),
            ("GET", "d?archive=zip&archive=tar", 400),
            ("GET", "d/a?_=1700000000", 200),
            ("DELETE", "d/a?dry_run=yes", 400),
            ("DELETE", "d?recursive=maybe", 400),
            ("DELETE", "d?recursive=no", 409),
        ):
            self.assertEqual(self.ask(method, f"/files/{target}")[0], status, target)
        self.assertEqual(self.read("/d/a"), b"old")
        self.assertEqual(self.ask("DELETE", "/files/d?recursive=true")[0], 204)

    def test_conditions_on_folders(self):
        """Conditional headers are honoured or rejected on folders and archives too."""
        date = "Fri, 01 Jan 2100 00:00:00 GMT"
        for method, target, header, status in (
            ("PUT", "p/d/", ("if-match", "*"), 412),
            ("PUT", "p/d/", ("if-none-match", "*"), 201),
            ("PUT", "p/d/", ("if-none-match", "*"), 412),
            ("PUT", "p/d/", ("if-match", "*"), 201),
            ("GET", "p", ("if-match", '"x"'), 412),
            ("GET", "p?archive=tar", ("if-match", '"x"'), 412),
            ("GET", "p", ("if-none-match", "*"), 304),
            ("GET", "p?archive=zip", ("if-none-match", "*"), 304),
            ("GET", "p", ("if-modified-since", date), 200),
            ("DELETE", "p?recursive=yes", ("if-unmodified-since", date), 400),
            ("DELETE", "p?recursive=yes", ("if-match", '"x"'), 412),
            ("DELETE", "p?recursive=yes", ("if-match", "*"), 204),
        ):
            found = self.ask(method, f"/files/{target}", headers=[header])[0]
            self.assertEqual(found, status, (method, target, header))

    def test_compressed_types(self):
        """A compressed file is not served under the type of its contents."""
        encoded = {"content_type": "text/plain", "metadata": {"s3:content-encoding": "gzip"}}
        for name, attributes, kind in (
            ("app.txt.gz", {}, "application/gzip"),
            ("app.tgz", {}, "application/gzip"),
            ("app.png.xz", {}, "application/x-xz"),
            ("app.txt", encoded, "application/gzip"),
            ("data:,x", {}, "application/octet-stream"),
        ):
            self.put(f"/{name}", b"x", **attributes)
            headers = self.ask("HEAD", f"/files/{name}")[1]
            self.assertEqual(headers["Content-Type"], kind, name)
            self.assertTrue(headers["Content-Disposition"].startswith("attachment;"))

    def test_name_in_header(self):
        """A file name cannot inject parameters or line breaks into Content-Disposition."""
        name = 'a";filename=%2F\\\r\n.exe'
        self.put(f"/{name}", b"")
        found = self.ask("HEAD", f"/files/{quote(name)}")[1]["Content-Disposition"]
        self.assertEqual(tuple(found.split("; ")[1:]), named("a__filename=_2F___.exe", quote(name)))


class Folders(FilesCase):
    def setUp(self) -> None:
        super().setUp()
        self.contents = {f"top/{number:02}": content(number * 10) for number in range(40)}
        self.contents["top/ä/" + "long" * 50] = content(3 * CHUNK + 1)
        self.run_(self.client.mkdir("/top/ä", parents=True))
        self.run_(self.client.mkdir("/top/empty"))
        for path, data in self.contents.items():
            self.put(f"/{path}", data)

    def test_listing(self) -> None:
        """GET on a folder returns its entries as JSON, however many pages the listing has."""
        self.patch(namespace, "LIST_PAGE", 7)
        for target in ("/files/top", "/files/top/"):
            status, headers, body = self.ask("GET", target)
            self.assertEqual((status, headers["Content-Type"]), (200, "application/json"))
            found = json.loads(body)
            self.assertEqual(len(found), 42)
            self.assertEqual(found[3], self.run_(self.client.stat("/top/03")).document())
        self.assertEqual(json.loads(self.ask("GET", "/files/top/empty")[2]), [])
        self.assertEqual([one["name"] for one in json.loads(self.ask("GET", "/files")[2])], ["top"])

    def test_tar(self) -> None:
        """A folder can be downloaded recursively as a tar archive."""
        status, headers, body = self.ask("GET", "/files/top?archive=tar")
        self.assertEqual((status, headers["Content-Type"]), (200, "application/x-tar"))
        self.assertIn('filename="top.tar"', headers["Content-Disposition"])
        with tarfile.open(fileobj=io.BytesIO(body)) as archive:
            found = {one.name: file.read() for one in archive if (file := archive.extractfile(one))}
            self.assertTrue(archive.getmember("top/empty").isdir())
        self.assertEqual(found, self.contents)

    def test_zip(self) -> None:
        """A folder can be downloaded as a zip archive, and unknown formats are rejected."""
        body = self.ask("GET", "/files/top?archive=zip")[2]
        with zipfile.ZipFile(io.BytesIO(body)) as archive:
            self.assertIsNone(archive.testzip())
            names = archive.namelist()
            found = {name: archive.read(name) for name in names if not name.endswith("/")}
        self.assertIn("top/empty/", names)
        self.assertEqual(found, self.contents)
        self.assertEqual(self.ask("GET", "/files/top?archive=rar")[0], 400)

    def test_zip_of_any_time(self) -> None:
        """Timestamps outside the range of the zip format are clamped to that range."""
        local = FilePath(self.mktemp())
        local.setContent(b"text")
        for year, said in ((1970, 1980), (2200, 2107)):
            at = (year - 1970) * 365.2425 * 86400 + 86400
            os.utime(local.path, (at, at))
            self.run_(self.client.put(local.path, "/top/empty/a", overwrite=True))
            body = self.ask("GET", "/files/top/empty?archive=zip")[2]
            with zipfile.ZipFile(io.BytesIO(body)) as archive:
                self.assertEqual(archive.getinfo("empty/a").date_time[0], said)


class Door:
    """A fake listener; the test creates the connections itself."""

    def close(self) -> Deferred[None]:
        return succeed(None)


class Served(GridCase):
    """Tests that send raw HTTP to a complete gateway."""

    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(2)
        self.operator = self.new_client("ops", role=Role.OPERATOR)
        self.key = self.run_(self.operator.accounts.add_key("ada"))
        self.gateway = Gateway(self.new_client("gateway-1", role=Role.GATEWAY), self.open_door)
        self.run_(self.gateway.start())

    def tearDown(self) -> None:
        self.run_(self.gateway.stop())
        self.run_(self.operator.close())
        super().tearDown()

    def open_door(self, connect: Callable[[str, Identity | None], Connection]) -> Door:
        self.connect = connect
        return Door()

    def ask(
        self,
        line: str,
        body: bytes = b"",
        key: tuple[str, str] | None = None,
        holder: Identity | None = None,
    ) -> bytes:
        """Send one request with an access key or a certificate, and return the raw response."""
        lines = [f"{line} HTTP/1.1", "Host: gateway", "Connection: close"]
        if holder is None:
            access_key, secret_key = key or self.key[1:]
            shown = base64.b64encode(f"{access_key}:{secret_key}".encode()).decode()
            lines.append(f"Authorization: Basic {shown}")
        lines += [f"Content-Length: {len(body)}", "", ""]
        wire = Wire(self.connect("198.51.100.7:4000", holder))
        wire.send("\r\n".join(lines).encode() + body)
        while not wire.closed:
            self.grid.advance(0.05)
        return wire.take()

    def test_key(self) -> None:
        """A request with a valid access key has that key's permissions; an invalid key gets 401."""
        self.assertIn(b" 201 ", self.ask("PUT /files/a", b"hello"))
        self.assertTrue(self.ask("GET /files/a").endswith(b"\r\n\r\nhello"))
        for wrong in (("", ""), (self.key.access_key, "guess"), ("A" * 20, self.key.secret_key)):
            said = self.ask("GET /files/a", key=wrong)
            self.assertIn(b" 401 ", said.partition(b"\r\n")[0])
            self.assertIn(b"WWW-Authenticate: Basic", said)
        self.run_(self.operator.grant("ada", "read", "/"))
        self.assertIn(b" 403 ", self.ask("PUT /files/a", b"again"))
        self.assertIn(b" 200 ", self.ask("GET /files/a"))

    def test_nonsense_for_a_key(self) -> None:
        """A malformed Authorization header gets 401 and never causes an internal error."""
        for shown in ("", "Basic", "Basic \xe9", "Basic w6k6=", "Basic /zr/", "Bearer x"):
            request = Request(
                method="GET", target=b"/files/a", headers=Headers([("authorization", shown)])
            )
            with self.assertRaises(HttpError) as caught:
                self.run_(self.gateway.answer(request))
            self.assertEqual(caught.exception.status, 401, shown)

    def test_certificate(self) -> None:
        """A client certificate authenticates without an access key until it is revoked.

        An operator certificate has no operator privileges at the gateway.
        """
        self.run_(self.operator.grant("eve", "read", "/"))
        eve, ops = (Identity("simulated", role, name, valid_from=5)
                    for role, name in ((Role.CLIENT, "eve"), (Role.OPERATOR, "ops")))  # fmt: skip
        self.run_(self.operator.write_bytes("/a", b"hello"))
        self.assertTrue(self.ask("GET /files/a", holder=eve).endswith(b"hello"))
        self.assertIn(b" 403 ", self.ask("PUT /files/a", b"mine", holder=eve))
        self.assertNotIn(b"hello", self.ask("GET /files/a", holder=ops))
        head = Identity("simulated", Role.HEAD, "head-1")
        self.assertIn(b" 401 ", self.ask("GET /files/a", holder=head))
        self.run_(self.operator.accounts.revoke("eve"))
        self.assertIn(b" 403 ", self.ask("GET /files/a", holder=eve))

    def test_removed_key(self) -> None:
        """A removed access key stops working at once, even if the gateway has it cached."""
        self.ask("PUT /files/a", b"hello")
        self.run_(self.operator.accounts.remove_key("ada"))
        self.assertNotIn(b"hello", self.ask("GET /files/a"))
        self.grid.advance(KEY_CACHE_SECONDS + 1)
        self.assertIn(b" 401 ", self.ask("GET /files/a"))

    def test_s3(self) -> None:
        """Signed requests are handled as S3 requests and reach the same files."""
        now = self.operator.access.runtime.wall_seconds()

        def asked(method: str, path: str, *pieces: bytes, **how: Any) -> Answer:
            _, access_key, secret_key = self.key
            request = signed(
                method, path, (), {}, *pieces,
                access_key=access_key, secret_key=secret_key, now=now, **how,
            )  # fmt: skip
            return self.run_(self.gateway.answer(request))

        self.assertEqual(asked("PUT", "/files").status, 200)
        self.assertEqual(asked("PUT", "/files/a b", b"hello").status, 200)
        self.assertEqual(self.run_(whole(asked("GET", "/files/a b", expires=60))), b"hello")
        self.assertTrue(self.ask("GET /files/files/a%20b").endswith(b"hello"))

    def test_told(self) -> None:
        """Responses carry a request id, also for S3, and the log omits secrets in URLs."""
        _, access_key, secret_key = self.key
        now = self.operator.access.runtime.wall_seconds()
        link = signed(
            "GET", "/b/c", (), {}, access_key=access_key, secret_key=secret_key, now=now, expires=60
        )

        async def asked() -> Answer:
            enter(Trace(0xAB, lambda: 0.0))
            return await self.gateway.answer(link)

        self.assertIn(("x-amz-request-id", "00000000000000ab"), self.run_(asked()).headers)
        self.assertIn(b"\r\nX-Request-Id: ", self.ask("GET /files/"))
        self.assertEqual(service.describe_request(link), "GET /b/c")
        share = Request(method="GET", target=b"/share/secret/file?token=secret")
        self.assertEqual(service.describe_request(share), "GET /share")

    def test_crowd(self) -> None:
        """At the connection limit, idle connections are evicted and busy ones are not."""
        self.patch(service, "MAX_CONNECTIONS", 2)

        def come(asks: bytes = b"") -> Wire:
            wire = Wire(self.connect("198.51.100.7:4000", None))
            wire.send(asks)
            return wire

        work = b"GET /health/ready HTTP/1.1\r\nHost: gateway\r\n\r\n"
        busy, idle = come(work), come()
        another = come(work)
        self.assertEqual((busy.closed, idle.closed, another.closed), (False, True, False))
        with self.assertRaises(Busy):
            come()

    def test_crowd_that_stays(self) -> None:
        """An idle connection that is slow to close frees one slot, not one for every newcomer."""
        self.patch(service, "MAX_CONNECTIONS", 2)
        self.patch(Wire, "loseConnection", lambda wire: setattr(wire, "asked_to_end", True))
        wires = [Wire(self.connect("198.51.100.7:4000", None)) for _ in range(4)]
        found = [hasattr(wire, "asked_to_end") for wire in wires]
        for wire in wires:
            wire.hang_up()
        self.assertEqual(found, [True, True, False, False])

    def test_health(self) -> None:
        """Health checks need no key, and a gateway is ready only while the grid has a leader."""
        for path in ("live", "ready"):
            self.assertIn(b" 200 ", self.ask(f"GET /health/{path}", key=("", "")))
        self.grid.head.kill()
        self.grid.advance(2 * FRESH_SECONDS)
        self.assertIn(b" 503 ", self.ask("GET /health/ready", key=("", "")))
        self.assertIn(b" 200 ", self.ask("GET /health/live", key=("", "")))
        self.grid.wait(self.grid.head.start())
