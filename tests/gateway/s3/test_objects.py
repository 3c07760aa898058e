"""Tests for S3 objects and buckets on a simulated grid."""

from __future__ import annotations

import io
from base64 import b64encode
from dataclasses import replace
from hashlib import md5

from botocore.httpchecksum import AwsChunkedWrapper, Crc32Checksum
from twisted.internet.defer import CancelledError, Deferred

from filegrid.client.write.writer import FileWriter
from filegrid.errors import NoSuchPath
from filegrid.head.state import key_listing as keys_of_heads
from filegrid.http.messages import BytesBody, Request
from filegrid.protocol.wire.values_pb2 import Attributes
from filegrid.runtime import Bytes
from tests.gateway.s3.case import S3Case
from tests.grid.case import CHUNK, content

TRAILER = "STREAMING-UNSIGNED-PAYLOAD-TRAILER"
DELETE_ONE = b"<Delete><Object><Key>key</Key></Object></Delete>"


class Stalled(BytesBody):
    """A request body that stalls after its data."""

    def __init__(self, data: bytes, length: int) -> None:
        super().__init__(data, length=length)

    async def next(self) -> Bytes:
        return await super().next() or await Deferred[Bytes]()


class Objects(S3Case):
    settings = {"chunk_bytes": CHUNK, "collection_grace_seconds": 5}

    def test_whole(self) -> None:
        """An object keeps its content type and metadata, and is an ordinary file in the grid."""
        data = content(3 * CHUNK + 5)
        put = self.store(
            "a/b c+d%&ü.jpg",
            data,
            content_type="image/jpeg",
            cache_control="no-store",
            x_amz_meta_camera="old",
        )
        etag = f'"{md5(data).hexdigest()}"'
        self.assertEqual(put.headers["etag"], etag)
        got = self.ask("GET", "/photos/a/b c+d%&ü.jpg")
        self.assertEqual((got.status, got.body), (200, data))
        head = self.ask("HEAD", "/photos/a/b c+d%&ü.jpg")
        for one in (got, head):
            self.assertEqual(one.headers["etag"], etag)
            self.assertEqual(one.headers["content-type"], "image/jpeg")
            self.assertEqual(one.headers["cache-control"], "no-store")
            self.assertEqual(one.headers["x-amz-meta-camera"], "old")
        stat = self.run_(self.client.stat("/photos/a/b c+d%&ü.jpg"))
        self.assertEqual((stat.size, stat.content_type), (len(data), "image/jpeg"))
        self.assertEqual(stat.metadata["camera"], "old")

    def test_no_page_runs(self) -> None:
        """HTML is served with a sandbox policy, so it cannot act with the gateway's origin."""
        self.store("a", b"<script>", content_type="text/html")
        self.store("b", b"%PDF", content_type="application/pdf")
        as_page = [("response-content-type", "text/html")]
        for key, query, policy in (
            ("a", [], "sandbox"),
            ("b", [], None),
            ("b", as_page, "sandbox"),
        ):
            got = self.ask("GET", f"/photos/{key}", query, expires=60)
            self.assertEqual(got.headers.get("content-security-policy"), policy)

    def test_below_a_file(self) -> None:
        """A key below a file does not exist: GET and HEAD return 404, and DELETE succeeds."""
        self.store("file")
        self.assertEqual(self.ask("HEAD", "/photos/file/below").status, 404)
        self.assertEqual(self.ask("GET", "/photos/file/below").code, "NoSuchKey")
        self.assertEqual(self.ask("DELETE", "/photos/file/below").status, 204)

    def test_by_other_doors(self) -> None:
        """A file written outside S3 is readable and has no stale MD5 ETag or checksum."""
        self.put("/photos/new", b"some")
        got = self.ask("GET", "/photos/new")
        self.assertEqual(got.body, b"some")
        self.assertIn("-", got.headers["etag"])
        self.store("new", b"first")
        self.run_(self.client.append("/photos/new", b" and more"))
        got = self.ask("GET", "/photos/new", headers={"x-amz-checksum-mode": "ENABLED"})
        self.assertEqual(got.body, b"first and more")
        self.assertNotIn(md5(b"first").hexdigest(), got.headers["etag"])
        self.assertNotIn("x-amz-checksum-crc32", got.headers)

    def test_framed(self) -> None:
        """Unsigned chunks with a trailing checksum, as current SDKs send over TLS, are verified."""
        data = content(2 * CHUNK + 77)
        for changed in (False, True):
            framed = AwsChunkedWrapper(io.BytesIO(data), Crc32Checksum, "x-amz-checksum-crc32")
            body = bytearray(framed.read())
            body[1000] ^= changed
            headers = {
                "x-amz-trailer": "x-amz-checksum-crc32",
                "x-amz-decoded-content-length": str(len(data)),
                "content-encoding": "gzip,aws-chunked",
            }
            pieces = [body[at : at + 50_000] for at in range(0, len(body), 50_000)]
            path = f"/photos/framed-{changed}"
            got = self.ask("PUT", path, (), headers, *pieces, payload=TRAILER)
            if changed:
                self.assertEqual((got.status, got.code), (400, "BadDigest"))
                self.assertEqual(self.ask("GET", path).code, "NoSuchKey")
            else:
                self.assertEqual(got.status, 200)
                got = self.ask("GET", path, headers={"x-amz-checksum-mode": "ENABLED"})
                self.assertEqual(got.body, data)
                self.assertEqual(got.headers["content-encoding"], "gzip")
                crc = Crc32Checksum()
                crc.update(data)
                self.assertEqual(got.headers["x-amz-checksum-crc32"], crc.b64digest())

    def test_not_as_said(self) -> None:
        """A body that does not match its declared length or digest is not stored."""
        for size in (100, 5 * CHUNK):
            data = content(size)
            good = self.sign("PUT", "/photos/x", (), {}, data)
            wrong_md5 = b64encode(md5(b"other").digest()).decode()
            for request, code in [
                (replace(good, body=BytesBody(data, length=size + 1)), "IncompleteBody"),
                (replace(good, body=BytesBody(data, b"1", length=size)), "IncompleteBody"),
                (replace(good, body=BytesBody(data[:-1] + b"x")), "XAmzContentSHA256Mismatch"),
                (
                    self.sign("PUT", "/photos/x", (), {"content-md5": wrong_md5}, data),
                    "BadDigest",
                ),
                (
                    self.sign("PUT", "/photos/x", (), {"content-md5": "x"}, data),
                    "InvalidDigest",
                ),
            ]:
                got = self.send(request)
                self.assertEqual((got.status, got.code), (400, code))
                with self.assertRaises(NoSuchPath):
                    self.run_(self.client.stat("/photos/x"))

    def test_vanished(self) -> None:
        """An upload whose client disconnects leaves no object and no chunks."""
        data = content(8 * CHUNK)
        request = self.sign("PUT", "/photos/x", (), {}, data)
        putting = self.begin(self.s3(replace(request, body=Stalled(data[: 3 * CHUNK], len(data)))))
        self.grid.advance(1)
        self.assertNotEqual(self.all_stored(), set())
        putting.cancel()
        self.failureResultOf(putting, CancelledError)
        self.grid.advance(60)
        self.assertEqual(self.all_stored(), set())
        self.assertEqual(self.ask("GET", "/photos/x").code, "NoSuchKey")

    def test_ranges(self) -> None:
        """Range requests return the right bytes; invalid ranges are ignored or get 416."""
        self.store("ten", b"0123456789")
        for text, status, body in [
            ("bytes=2-4", 206, b"234"),
            ("bytes=7-", 206, b"789"),
            ("bytes=-3", 206, b"789"),
            ("bytes=-30", 206, b"0123456789"),
            ("bytes=8-99", 206, b"89"),
            ("bytes=5-3", 200, b"0123456789"),
            ("bytes=0-1,4-5", 200, b"0123456789"),
            ("bytes=-", 200, b"0123456789"),
            ("lines=1-2", 200, b"0123456789"),
        ]:
            got = self.ask("GET", "/photos/ten", headers={"range": text})
            self.assertEqual((got.status, got.body), (status, body), text)
        for text in ("bytes=10-", "bytes=99-100", "bytes=-0"):
            got = self.ask("GET", "/photos/ten", headers={"range": text})
            self.assertEqual((got.status, got.code), (416, "InvalidRange"))
            self.assertEqual(got.headers["content-range"], "bytes */10")
        got = self.ask("GET", "/photos/ten", headers={"range": "bytes=1-2"})
        self.assertEqual(got.headers["content-range"], "bytes 1-2/10")

    def test_conditions(self) -> None:
        """GET and PUT honour conditional headers."""
        etag = self.store("k", b"1").headers["etag"]
        bare, late, early = (
            etag.strip('"'),
            "Fri, 01 Jan 2100 00:00:00 GMT",
            "Sat, 01 Jan 2000 00:00:00 GMT",
        )
        for headers, status in [
            ({"if-match": etag}, 200),
            ({"if-match": bare}, 200),
            ({"if-match": f'"other", {etag}'}, 200),
            ({"if-match": '"other"'}, 412),
            ({"if-none-match": etag}, 304),
            ({"if-none-match": '"other"'}, 200),
            ({"if-none-match": "*"}, 304),
            ({"if-modified-since": late}, 304),
            ({"if-modified-since": early}, 200),
            ({"if-modified-since": "nonsense"}, 200),
            ({"if-unmodified-since": early}, 412),
            ({"if-unmodified-since": late}, 200),
            ({"if-match": etag, "if-unmodified-since": early}, 200),
            ({"if-none-match": '"other"', "if-modified-since": late}, 200),
        ]:
            self.assertEqual(self.ask("GET", "/photos/k", headers=headers).status, status, headers)
        for headers, status in [
            ({"if-none-match": "*"}, 412),
            ({"if-match": '"other"'}, 412),
            ({"if-match": etag}, 200),
            ({"if-match": etag}, 412),
        ]:
            got = self.ask("PUT", "/photos/k", (), headers, b"2")
            self.assertEqual(got.status, status, headers)
        self.assertEqual(self.ask("PUT", "/photos/l", (), {"if-match": etag}, b"2").status, 404)
        self.assertEqual(self.ask("PUT", "/photos/l", (), {"if-none-match": "*"}, b"2").status, 200)

    def test_copy(self) -> None:
        """A copy has its source's data and ETag, and either the source's or new metadata."""
        etag = self.store("from", content(2 * CHUNK), x_amz_meta_a="1").headers["etag"]
        source = {"x-amz-copy-source": "/photos/from"}
        got = self.ask("PUT", "/photos/deep/er/to", headers=source)
        self.assertEqual((got.status, got.text("ETag")), (200, etag), got.body)
        self.assertEqual(self.ask("HEAD", "/photos/deep/er/to").headers["x-amz-meta-a"], "1")
        other = {**source, "x-amz-metadata-directive": "REPLACE", "x-amz-meta-b": "2"}
        for path in ("/photos/to", "/photos/from"):
            self.assertEqual(self.ask("PUT", path, headers=other).status, 200)
            head = self.ask("HEAD", path)
            self.assertEqual((head.headers["x-amz-meta-b"], head.headers["etag"]), ("2", etag))
            self.assertNotIn("x-amz-meta-a", head.headers)
        self.assertEqual(self.ask("PUT", "/photos/from", headers=source).code, "InvalidRequest")
        for headers, code in [
            ({"x-amz-copy-source": "photos/missing"}, "NoSuchKey"),
            ({**source, "x-amz-copy-source-if-match": '"x"'}, "PreconditionFailed"),
            ({**source, "x-amz-copy-source-if-none-match": etag}, "PreconditionFailed"),
        ]:
            self.assertEqual(self.ask("PUT", "/photos/n", headers=headers).code, code)

    def test_link(self) -> None:
        """GET and copy follow a symbolic link, and DELETE removes only the link."""
        self.store("file", b"text")
        link = FileWriter(
            context=self.client.access,
            path="/photos/link",
            replication=None,
            overwrite=False,
            attributes=Attributes(link=b"file"),
        )
        self.run_(link.from_bytes(b""))
        self.assertEqual(self.ask("GET", "/photos/link").body, b"text")
        source = {"x-amz-copy-source": "photos/link"}
        self.assertEqual(self.ask("PUT", "/photos/copy", (), source).status, 200)
        self.assertEqual(self.ask("GET", "/photos/copy").body, b"text")
        tag = self.ask("HEAD", "/photos/link").headers["etag"]
        for said, status in (('"x"', 412), (tag, 204)):  # If-Match uses the target's ETag
            gone = self.ask("DELETE", "/photos/link", headers={"if-match": said})
            self.assertEqual(gone.status, status)
        self.assertEqual(self.ask("GET", "/photos/file").body, b"text")

    def test_folders(self) -> None:
        """Implicit folders exist while they contain keys; a folder key exists until it is
        deleted.
        """
        self.assertEqual(self.ask("PUT", "/photos/made/").status, 200)
        self.store("made/x")
        self.store("a/b/c")
        for path in ("/photos/a/b", "/photos/a/b/"):
            self.assertEqual(self.ask("GET", path).code, "NoSuchKey")
            self.assertEqual(self.ask("DELETE", path).status, 204)
        self.assertEqual(
            self.ask("HEAD", "/photos/made/").headers["content-type"], "application/x-directory"
        )
        self.assertEqual(self.keys(), ["a/b/c", "made/", "made/x"])
        for key in ("a/b/c", "made/x", "missing", "a/b/c"):
            self.assertEqual(self.ask("DELETE", f"/photos/{key}").status, 204)
        self.assertEqual(self.keys(), ["made/"])
        self.store("made/x")
        for key in ("made/", "made/x"):
            self.assertEqual(self.ask("DELETE", f"/photos/{key}").status, 204)
        self.assertEqual(self.run_(self.client.list_page("/photos"))[0], [])

    def keys(self, *query: tuple[str, str]) -> list[str]:
        found = self.ask("GET", "/photos", [("list-type", "2"), *query])
        return found.texts("Contents/Key") + found.texts("CommonPrefixes/Prefix")

    def test_folders_of_others(self) -> None:
        """S3 neither lists nor deletes empty folders that were created or left outside S3."""
        self.store("left/x")
        self.run_(self.client.remove("/photos/left/x"))
        self.run_(self.client.mkdir("/photos/own/sub", parents=True))
        self.store("own/sub/x")
        self.assertEqual(self.keys(("delimiter", "/")), ["own/"])
        self.assertEqual(self.ask("DELETE", "/photos/own/sub/x").status, 204)
        self.assertEqual(self.keys() + self.keys(("delimiter", "/")), [])
        self.assertEqual(self.ask("PUT", "/photos/own/").status, 200)
        self.assertEqual(self.keys(), ["own/"])
        self.assertEqual(self.ask("DELETE", "/photos/own/").status, 204)
        names = [one.name for one in self.run_(self.client.list_page("/photos"))[0]]
        self.assertEqual(names, ["left", "own"])

    def test_folders_that_are_meant(self) -> None:
        """An implicit folder with a policy, grant or share link is kept after its last key is
        deleted.
        """
        for name in ("policy", "share", "grant", "none"):
            self.store(f"{name}/x")
        self.run_(self.operator.set_policy("/photos/policy", quota_files=9))
        self.run_(self.operator.share("/photos/share"))
        self.run_(self.operator.grant("tester", "change", "/photos"))
        self.run_(self.operator.grant("ada", "read", "/photos/grant"))
        for name in ("policy", "share", "grant", "none"):
            self.assertEqual(self.ask("DELETE", f"/photos/{name}/x").status, 204)
        found = self.run_(self.operator.list_page("/photos"))[0]
        self.assertEqual([one.name for one in found], ["grant", "policy", "share"])

    def test_folder_that_is_there(self) -> None:
        """An implicit folder persists once it is stored as a key, but a file cannot become a folder
        key.
        """
        self.store("a/b")
        for _ in range(2):
            self.assertEqual(self.ask("PUT", "/photos/a/", (), {"x-amz-meta-a": "1"}).status, 200)
        source = {"x-amz-copy-source": "photos/a/"}
        self.assertEqual(self.ask("PUT", "/photos/c/", (), source).status, 200)
        self.store("c/b")
        self.assertEqual(self.ask("DELETE", "/photos/c/b").status, 204)
        self.assertEqual(self.ask("HEAD", "/photos/c/").headers["x-amz-meta-a"], "1")
        self.assertEqual(self.ask("DELETE", "/photos/a/b").status, 204)
        self.assertEqual(self.ask("HEAD", "/photos/a/").headers["x-amz-meta-a"], "1")
        self.store("file")
        self.assertEqual(self.ask("PUT", "/photos/file/").code, "ObjectParentIsFile")

    def test_unfit_keys(self) -> None:
        """A key that cannot be represented as a path is rejected, not normalized."""
        self.store("file")
        for key in ("a//b", "a/../b", "./a", "/a", "n" * 256, "a/" * 600, "nul\0", ".s3-uploads/x"):
            got = self.ask("PUT", f"/photos/{key}", (), {}, b"1")
            self.assertEqual(got.status, 400, key)
        self.assertEqual(
            self.ask("PUT", "/photos/file/below", (), {}, b"1").code, "ObjectParentIsFile"
        )
        self.store("folder/below")
        self.assertEqual(
            self.ask("PUT", "/photos/folder", (), {}, b"1").code, "ExistingObjectIsDirectory"
        )

    def test_deepest_key(self) -> None:
        """A key with as many folders as its length allows is stored and listed."""
        key = "a/" * 511 + "k"
        self.store(key)
        self.assertEqual(self.keys(), [key])

    def test_many(self) -> None:
        """DeleteObjects reports a result for each key, escapes key names and rejects malformed
        XML.
        """
        keys = ["a/1", "a/2", "<b>&", "stays"]
        for key in keys:
            self.store(key)
        body = (
            b"<Delete><Object><Key>a/1</Key></Object><Object><Key>a/2</Key></Object>"
            b"<Object><Key>&lt;b&gt;&amp;</Key></Object><Object><Key>none</Key></Object>"
            b"<Object><Key>x//y</Key></Object></Delete>"
        )
        got = self.ask("POST", "/photos", [("delete", "")], {}, body)
        self.assertEqual(got.texts("Deleted/Key"), ["a/1", "a/2", "<b>&", "none"])
        self.assertEqual(got.texts("Error/Code"), ["InvalidArgument"])
        self.assertEqual(self.ask("GET", "/photos").texts("Contents/Key"), ["stays"])
        for body in (b"", b"<Delete/>", b"<Other/>", b'<!DOCTYPE x [<!ENTITY a "b">]><Delete/>'):
            got = self.ask("POST", "/photos", [("delete", "")], {}, body)
            self.assertEqual(got.code, "MalformedXML")

    def test_buckets(self) -> None:
        """Buckets are the grid's top-level folders."""
        self.assertEqual(self.ask("PUT", "/new").status, 200)
        self.assertEqual(self.ask("PUT", "/new").code, "BucketAlreadyOwnedByYou")
        self.assertEqual(self.ask("GET", "/").texts("Buckets/Bucket/Name"), ["new", "photos"])
        self.assertEqual(self.ask("HEAD", "/new").status, 200)
        self.assertEqual(self.ask("GET", "/new", [("location", "")]).status, 200)
        self.assertEqual(self.ask("PUT", "/new/k", (), {}, b"1").status, 200)
        self.assertEqual(self.ask("DELETE", "/new").code, "BucketNotEmpty")
        self.assertEqual(self.ask("DELETE", "/new/k").status, 204)
        self.assertEqual(self.ask("DELETE", "/new").status, 204)
        self.assertEqual(self.ask("HEAD", "/new").status, 404)
        for got in (
            self.ask("GET", "/new"),
            self.ask("GET", "/new/key"),
            self.ask("PUT", "/new/a/key", (), {}, b"1"),
            self.ask("DELETE", "/new"),
            self.ask("DELETE", "/new/key"),
            self.ask("DELETE", "/new/key", (), {"if-match": "*"}),
            self.ask("POST", "/new", [("delete", "")], {}, DELETE_ONE),
            self.ask("DELETE", "/new/key", [("uploadId", "1-" + "0" * 24)]),
            self.ask("PUT", "/photos/key", (), {"x-amz-copy-source": "new/key"}),
        ):
            self.assertEqual((got.status, got.code), (404, "NoSuchBucket"))
        self.assertEqual(self.ask("PUT", "/.hidden").code, "InvalidBucketName")
        self.assertEqual(self.ask("PUT", "/写真\n").headers["location"], "/%E5%86%99%E7%9C%9F%0A")

    def test_emptied_bucket(self) -> None:
        """A bucket can be deleted once it has no keys, even if it still contains empty folders."""
        self.patch(keys_of_heads, "MAX_SKIPPED_FOLDERS", 3)
        for number in range(8):
            self.run_(self.client.mkdir(f"/photos/a/{number}/b", parents=True))
        self.store("made/", b"")
        self.store("made/in/x=1/object")
        self.ask("POST", "/photos/never-completed", [("uploads", "")])
        for key in self.keys():
            self.assertEqual(self.ask("DELETE", "/photos").code, "BucketNotEmpty")
            self.assertEqual(self.ask("DELETE", f"/photos/{key}").status, 204)
        self.assertEqual(self.ask("DELETE", "/photos").status, 204)
        self.assertEqual(self.ask("HEAD", "/photos").status, 404)

    def test_not_there(self) -> None:
        """Unsupported features get NotImplemented, and unauthenticated requests are rejected."""
        for method, path, name in [
            ("GET", "/photos/k", "acl"),
            ("PUT", "/photos", "policy"),
            ("PUT", "/photos/k", "tagging"),
        ]:
            got = self.ask(method, path, [(name, "")])
            self.assertEqual((got.status, got.code), (501, "NotImplemented"))
            self.assertIn(name, got.text("Message"))
        got = self.ask("PUT", "/photos/k", (), {"x-amz-acl": "public-read"}, b"1")
        self.assertEqual(got.status, 501)
        self.assertEqual(self.send(Request(method="GET", target=b"/photos")).code, "AccessDenied")
        self.assertEqual(self.ask("GET", "/", secret_key="other").code, "SignatureDoesNotMatch")
        self.assertEqual(self.ask("GET", "/", access_key="NOBODY").code, "InvalidAccessKeyId")
