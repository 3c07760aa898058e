"""Tests for multipart uploads."""

from __future__ import annotations

from collections.abc import Sequence
from hashlib import md5

from filegrid.client import GridClient
from filegrid.client.write.concat import Concatenation
from filegrid.gateway import upload_expiry
from filegrid.gateway.s3 import complete_upload, long_requests
from filegrid.gateway.s3.parts import even_chunk_bytes
from filegrid.model import DEFAULT_CHUNK_BYTES, UPLOADS
from tests.gateway.s3.case import Got, S3Case
from tests.grid.case import content

PART = 1024 * 1024


class Uploads(S3Case):
    settings = {"chunk_bytes": PART}

    def setUp(self) -> None:
        super().setUp()
        self.patch(complete_upload, "MIN_PART_BYTES", PART)  # keeps the tests fast

    def begin_upload(self, key: str, **headers: str) -> str:
        got = self.ask("POST", f"/photos/{key}", [("uploads", "")], headers)
        self.assertEqual(got.status, 200, got.body)
        return got.text("UploadId")

    def send_part(self, key: str, upload: str, number: int, data: bytes) -> str:
        query = [("partNumber", str(number)), ("uploadId", upload)]
        got = self.ask("PUT", f"/photos/{key}", query, {}, data)
        self.assertEqual(got.status, 200, got.body)
        return got.headers["etag"]

    def complete(self, key: str, upload: str, etags: Sequence[tuple[int, str]]) -> Got:
        parts = "".join(
            f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"
            for number, etag in etags
        )
        body = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()
        return self.ask("POST", f"/photos/{key}", [("uploadId", upload)], {}, body)

    def test_whole(self) -> None:
        """Parts sent in any order form one object with the standard multipart ETag, without
        copying.

        Completion is idempotent and leaves no parts behind.
        """
        data = [content(PART, 1), content(PART, 2), content(777, 3)]
        upload = self.begin_upload("deep/big", **{"content-type": "video/mp4", "x-amz-meta-a": "1"})
        etags = {
            number: self.send_part("deep/big", upload, number, data[number - 1])
            for number in (3, 1, 2)
        }
        found = self.ask("GET", "/photos/deep/big", [("uploadId", upload)])
        self.assertEqual(found.texts("Part/PartNumber"), ["1", "2", "3"])
        found = self.ask("GET", "/photos", [("uploads", "")])
        self.assertEqual(
            (found.text("Upload/Key"), found.text("Upload/UploadId")), ("deep/big", upload)
        )
        self.assertEqual(self.ask("GET", "/photos").texts("Contents/Key"), [])
        whole = md5(b"".join(md5(one).digest() for one in data)).hexdigest()
        for _ in range(2):
            got = self.complete("deep/big", upload, sorted(etags.items()))
            self.assertEqual((got.status, got.text("ETag")), (200, f'"{whole}-3"'), got.body)
        got = self.ask("GET", "/photos/deep/big")
        self.assertEqual(got.body, b"".join(data))
        self.assertEqual(got.headers["content-type"], "video/mp4")
        self.assertEqual(got.headers["x-amz-meta-a"], "1")
        self.assertEqual(got.headers["etag"], f'"{whole}-3"')
        stat = self.run_(self.client.stat("/photos/deep/big"))
        self.assertEqual((stat.chunk_count, stat.chunk_bytes), (3, PART))
        names = [one.name for one in self.run_(self.client.list_page("/photos"))[0]]
        self.assertEqual(names, ["deep"])

    def test_many_parts(self) -> None:
        """Completion does not stat each part, since an upload can have 10,000."""
        upload = self.begin_upload("many")
        etags = [(number, self.send_part("many", upload, number, b"x" * PART)) for number in (1, 2)]
        self.patch(Concatenation, "_stat_file", None)
        self.assertEqual(self.complete("many", upload, etags).status, 200)

    def test_uneven(self) -> None:
        """Parts that are not aligned to the chunk size also form the correct object."""
        data = [content(PART + 5, 1), content(2 * PART, 2), content(3, 3)]
        upload = self.begin_upload("odd")
        etags = [(at, self.send_part("odd", upload, at, one)) for at, one in enumerate(data, 1)]
        self.assertEqual(self.complete("odd", upload, etags).status, 200)
        self.assertEqual(self.ask("GET", "/photos/odd").body, b"".join(data))

    def test_quota(self) -> None:
        """An upload counts against a quota once, whether its chunks are shared or rewritten."""
        for first in (PART, PART + 5):
            self.run_(self.operator.set_policy("/photos", quota_bytes=first + 7))
            upload = self.begin_upload("k")
            data = [content(first), b"the end"]
            etags = [(at, self.send_part("k", upload, at, one)) for at, one in enumerate(data, 1)]
            query = [("partNumber", "3"), ("uploadId", upload)]
            got = self.ask("PUT", "/photos/k", query, {}, b"x")
            self.assertEqual(got.code, "InsufficientStorage")
            self.assertEqual(self.complete("k", upload, etags).status, 200)
            self.grid.advance(30)  # the parts are purged
            self.assertEqual(self.ask("GET", "/photos/k").body, b"".join(data))
            self.assertEqual(self.ask("PUT", "/photos/l", (), {}, b"x").code, "InsufficientStorage")
            self.assertEqual(self.ask("DELETE", "/photos/k").status, 204)

    def test_older_heads(self) -> None:
        """An upload is completed in two steps while some head cannot do it in one."""

        async def supports_level(client, level):
            return False

        self.patch(GridClient, "supports_level", supports_level)
        upload = self.begin_upload("k")
        etag = self.send_part("k", upload, 1, b"data")
        self.assertEqual(self.complete("k", upload, [(1, etag)]).status, 200)
        self.assertEqual(
            [one.name for one in self.run_(self.client.list_page("/photos"))[0]], ["k"]
        )

    def test_creation_is_bounded(self) -> None:
        """Creating an upload looks only at the oldest of the open ones."""
        self.patch(upload_expiry, "EXPIRED_PER_UPLOAD", 2)
        self.patch(upload_expiry, "KEEP_SECONDS", 30.0)
        old = []
        for _ in range(4):
            old.append(self.begin_upload("old"))
            self.grid.advance(1)
        self.grid.advance(31)
        new = self.begin_upload("new")
        found, _ = self.run_(self.client.list_page(f"/photos/{UPLOADS}"))
        self.assertEqual([one.name for one in found], [*old[2:], new])

    def test_slow(self) -> None:
        """A slow completion sends keepalive whitespace, and then the result or error with status
        200.
        """
        self.patch(long_requests, "KEEPALIVE_SECONDS", 0.0001)
        upload = self.begin_upload("slow")
        etag = self.send_part("slow", upload, 1, b"data")
        got = self.complete("slow", upload, [(1, etag)])
        self.assertTrue(got.body.startswith(b"<?xml version"))
        self.assertEqual(got.text("Key"), "slow")
        upload = self.begin_upload("slow")
        got = self.complete("slow", upload, [(1, etag)])
        self.assertEqual((got.status, got.code), (200, "InvalidPart"))

    def test_refused(self) -> None:
        """Completion is rejected if parts are missing, mismatched, too small or out of order."""
        upload = self.begin_upload("k")
        first = self.send_part("k", upload, 1, b"short")
        second = self.send_part("k", upload, 2, b"end")
        for etags, code in [
            ([(1, first), (2, second)], "EntityTooSmall"),
            ([(2, second), (1, first)], "InvalidPartOrder"),
            ([(1, second)], "InvalidPart"),
            ([(3, first)], "InvalidPart"),
            ([], "MalformedXML"),
        ]:
            self.assertEqual(self.complete("k", upload, etags).code, code)
        self.assertEqual(self.ask("GET", "/photos/k").code, "NoSuchKey")
        query = [("partNumber", "10001"), ("uploadId", upload)]
        self.assertEqual(self.ask("PUT", "/photos/k", query, {}, b"1").code, "InvalidArgument")

    def test_given_up(self) -> None:
        """An aborted upload leaves nothing behind and accepts no more parts."""
        upload = self.begin_upload("k")
        self.send_part("k", upload, 1, b"1")
        query = [("uploadId", upload)]
        self.assertEqual(self.ask("DELETE", "/photos/k", query).status, 204)
        for method in ("DELETE", "GET"):
            self.assertEqual(self.ask(method, "/photos/k", query).code, "NoSuchUpload")
        part = [("partNumber", "1"), *query]
        for size in (1, 2 * PART):
            self.assertEqual(
                self.ask("PUT", "/photos/k", part, {}, content(size)).code, "NoSuchUpload"
            )
        for odd in ("", "1-x", "../../photos", "9-" + "0" * 24):
            got = self.ask("PUT", "/photos/k", [("partNumber", "1"), ("uploadId", odd)], {}, b"1")
            self.assertEqual(got.code, "NoSuchUpload")
        self.assertEqual(self.run_(self.client.list_page("/photos"))[0], [])

    def test_listed_in_pages(self) -> None:
        """Pages of any size list every upload, and each common prefix once."""
        for key in ("a", "b/1", "b/2", "b/2", "c"):
            self.begin_upload(key)
        for delimiter, expected in (("", ["a", "b/1", "b/2", "b/2", "c"]), ("/", ["a", "b/", "c"])):
            for size in ("1", "2", "9"):
                found: list[str] = []
                marker: list[tuple[str, str]] = []
                more = True
                while more:
                    query = [("uploads", ""), ("delimiter", delimiter), ("max-uploads", size)]
                    page = self.ask("GET", "/photos", [*query, *marker])
                    names = page.texts("Upload/Key") + page.texts("CommonPrefixes/Prefix")
                    self.assertLessEqual(len(names), int(size))
                    found += sorted(names)
                    more = page.text("IsTruncated") == "true"
                    marker = [
                        ("key-marker", page.text("NextKeyMarker")),
                        ("upload-id-marker", page.text("NextUploadIdMarker")),
                    ]
                self.assertEqual(found, expected, (delimiter, size))

    def test_bucket_in_use(self) -> None:
        """A rejected bucket deletion leaves the bucket's uploads intact."""
        self.store("stays")
        upload = self.begin_upload("k")
        etag = self.send_part("k", upload, 1, b"1")
        self.assertEqual(self.ask("DELETE", "/photos").code, "BucketNotEmpty")
        self.assertEqual(self.complete("k", upload, [(1, etag)]).status, 200)

    def test_forgotten(self) -> None:
        """An upload that is never completed is deleted when it expires."""
        self.patch(upload_expiry, "KEEP_SECONDS", 30.0)
        self.patch(upload_expiry, "SCAN_SECONDS", 5.0)
        old = self.begin_upload("old")
        self.send_part("old", old, 1, b"1")
        self.grid.advance(31)
        new = self.begin_upload("new")
        found, _ = self.run_(self.client.list_page(f"/photos/{UPLOADS}"))
        self.assertEqual([one.name for one in found], [new])
        self.grid.advance(31)
        self.ask("GET", "/photos/any")
        self.assertEqual(self.run_(self.client.list_page("/photos"))[0], [])

    def copy_part(self, key: str, upload: str, number: int, span: str = "") -> tuple[int, str]:
        headers = {"x-amz-copy-source": "photos/source"}
        if span:
            headers["x-amz-copy-source-range"] = f"bytes={span}"
        query = [("partNumber", str(number)), ("uploadId", upload)]
        got = self.ask("PUT", f"/photos/{key}", query, headers)
        self.assertEqual(got.status, 200, got.body)
        return number, got.text("ETag")

    def test_copied_parts(self) -> None:
        """Parts copied from an object or a range of it survive replacement of the source."""
        data = content(2 * PART + 9)
        self.store("source", data)
        upload = self.begin_upload("k")
        etags = [self.copy_part("k", upload, 1), self.copy_part("k", upload, 2, f"5-{PART + 20}")]
        self.store("source", b"another")
        found = self.ask("GET", "/photos/k", [("uploadId", upload)])
        self.assertEqual(found.texts("Part/Size"), [str(len(data)), str(PART + 16)])
        got = self.complete("k", upload, etags)
        digests = [bytes.fromhex(etag.strip('"')) for _, etag in etags]
        self.assertEqual(got.text("ETag"), f'"{md5(b"".join(digests)).hexdigest()}-2"')
        self.assertEqual(self.ask("GET", "/photos/k").body, data + data[5 : PART + 21])

    def test_copied_in_ranges(self) -> None:
        """An object copied range by range still shares its chunks with the source."""
        data = content(3 * PART + 9)
        self.store("source", data)
        stored = self.all_stored()
        upload = self.begin_upload("k", **{"x-amz-meta-a": "1"})
        half = PART + PART // 2
        spans = (f"0-{half - 1}", f"{half}-{3 * PART + 8}")
        etags = [self.copy_part("k", upload, at, one) for at, one in enumerate(spans, 1)]
        self.assertEqual(self.complete("k", upload, etags).status, 200)
        self.assertEqual(self.all_stored(), stored)
        got = self.ask("GET", "/photos/k")
        self.assertEqual((got.body, got.headers["x-amz-meta-a"]), (data, "1"))

    def test_chunks_of_parts(self) -> None:
        """Large parts are split into equal chunks if their length allows it."""
        mib = 1024 * 1024
        self.assertIsNone(even_chunk_bytes(8 * mib))
        self.assertEqual(even_chunk_bytes(100 * mib), 50 * mib)
        self.assertIsNone(even_chunk_bytes(100 * mib + 1))
        for length in (65, 70, 75, 96, 100, 128, 150, 200, 256, 500, 512, 1000, 1024, 5000, 5120):
            size = length * mib
            chunk = even_chunk_bytes(size)
            assert chunk is not None
            self.assertEqual((size % chunk, chunk % 65536), (0, 0))
            self.assertLessEqual(chunk, DEFAULT_CHUNK_BYTES)
