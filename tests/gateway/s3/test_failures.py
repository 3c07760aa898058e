"""Tests for S3 requests during leader failover and on a full grid."""

from __future__ import annotations

from filegrid.errors import NoSuchPath
from filegrid.gateway.s3 import complete_upload
from filegrid.http.messages import Request
from tests.gateway.s3.case import Got, S3Case
from tests.grid.case import CHUNK, content


class LeaderDies(S3Case):
    settings = {"chunk_bytes": CHUNK}
    heads = 3
    health = 3

    def suffer(self, request: Request, after_seconds: float) -> Got:
        """Kill the leader during a request, and return the response."""
        asking = self.begin(self._send(request))
        self.grid.advance(after_seconds)
        leader = self.grid.leader()
        assert leader is not None
        self.assertFalse(asking.called)
        leader.kill()
        got = self.grid.wait(asking)
        self.grid.wait(leader.start())
        self.grid.advance(5)
        return got

    def test_each_phase(self) -> None:
        """A multipart upload succeeds even if the leader dies during each of its requests."""
        self.patch(complete_upload, "MIN_PART_BYTES", CHUNK)
        data = content(5 * CHUNK)
        begun = self.suffer(self.sign("POST", "/photos/k", [("uploads", "")]), 0.0)
        upload = ("uploadId", begun.text("UploadId"))
        parts = []
        for number, after in ((1, 0.0), (2, 0.004)):
            piece = data[: 3 * CHUNK] if number == 1 else data[3 * CHUNK :]
            query = [("partNumber", str(number)), upload]
            got = self.suffer(self.sign("PUT", "/photos/k", query, {}, piece), after)
            self.assertEqual(got.status, 200, got.body)
            etag = got.headers["etag"]
            parts.append(f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
        body = f"<CompleteMultipartUpload>{''.join(parts)}</CompleteMultipartUpload>".encode()
        got = self.suffer(self.sign("POST", "/photos/k", [upload], {}, body), 0.002)
        self.assertEqual(got.status, 200, got.body)
        self.assertEqual(self.ask("GET", "/photos/k").body, data)


class Full(S3Case):
    settings = {"chunk_bytes": CHUNK}

    def test_full(self) -> None:
        """An upload that exceeds the quota gets InsufficientStorage and stores nothing."""
        self.run_(self.operator.set_policy("/photos", quota_bytes=3 * CHUNK))
        for pieces in ((content(4 * CHUNK),), (content(CHUNK), content(3 * CHUNK))):
            size = sum(map(len, pieces))
            got = self.ask("PUT", "/photos/x", (), {}, *pieces)
            self.assertEqual((got.status, got.code), (507, "InsufficientStorage"), size)
            with self.assertRaises(NoSuchPath):
                self.run_(self.client.stat("/photos/x"))

    def test_longest_key(self) -> None:
        """Keys can be up to 1,024 bytes long, as in S3."""
        key = "/".join(["n" * 204] * 5)
        self.assertEqual(len(key), 1024)
        self.store(key)
        self.assertEqual(self.ask("GET", "/photos").texts("Contents/Key"), [key])
        self.assertEqual(self.ask("PUT", f"/photos/{key}n", (), {}, b"1").code, "KeyTooLongError")
