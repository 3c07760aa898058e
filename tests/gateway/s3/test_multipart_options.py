"""The options of multipart uploads and copies, as botocore sends them."""

from __future__ import annotations

import zlib
from base64 import b64encode
from datetime import timedelta
from hashlib import sha256

from filegrid.gateway.s3 import complete_upload
from tests.gateway.s3.sdk import SdkCase


def base64(digest):
    return b64encode(digest).decode()


def composite_sha256(*parts):
    digests = b"".join(sha256(part).digest() for part in parts)
    return f"{base64(sha256(digests).digest())}-{len(parts)}"


class Multipart(SdkCase):
    def setUp(self):
        super().setUp()
        self.patch(complete_upload, "MIN_PART_BYTES", 1)
        self.store("source", b"0123456789")

    def create(self, **options):
        self.created = self.sdk.create_multipart_upload(Bucket="photos", Key="k", **options)
        return {"Bucket": "photos", "Key": "k", "UploadId": self.created["UploadId"]}

    def part(self, upload, number, data):
        sent = self.sdk.upload_part(**upload, PartNumber=number, Body=data)
        return {"PartNumber": number, "ETag": sent["ETag"]}

    def complete(self, upload, parts, **options):
        complete = self.sdk.complete_multipart_upload
        return self.outcome(complete, **upload, MultipartUpload={"Parts": parts}, **options)

    def checksum(self, key, name):
        head = self.sdk.head_object(Bucket="photos", Key=key, ChecksumMode="ENABLED")
        return head[f"Checksum{name}"]

    def test_other_key(self):
        """An upload id is valid only with the key that it was created for."""
        upload = self.create()
        parts = [self.part(upload, 1, b"new")]
        other, before = {**upload, "Key": "source"}, self.snapshot()
        for method, arguments in [
            (self.sdk.upload_part, {"PartNumber": 1, "Body": b"x"}),
            (self.sdk.upload_part_copy, {"PartNumber": 1, "CopySource": "photos/source"}),
            (self.sdk.list_parts, {}),
            (self.sdk.complete_multipart_upload, {"MultipartUpload": {"Parts": parts}}),
            (self.sdk.abort_multipart_upload, {}),
        ]:
            self.assertEqual(self.outcome(method, **other, **arguments), "NoSuchUpload")
        self.assertEqual(self.snapshot(), before)

    def test_algorithm_of_upload(self):
        """The upload's algorithm applies to every part, however the part arrives."""
        upload = self.create(ChecksumAlgorithm="SHA256")
        for response in (self.created, self.sdk.list_parts(**upload)):
            choice = response["ChecksumAlgorithm"], response["ChecksumType"]
            self.assertEqual(choice, ("SHA256", "COMPOSITE"))
        parts = [self.part(upload, 1, b"sent with CRC32")]
        for number, span in ((2, {}), (3, {"CopySourceRange": "bytes=2-4"})):
            copied = self.sdk.upload_part_copy(
                **upload, PartNumber=number, CopySource="photos/source", **span
            )["CopyPartResult"]
            names = ("ETag", "ChecksumSHA256")
            parts.append({"PartNumber": number, **{name: copied[name] for name in names}})
        self.assertEqual(self.complete(upload, parts), "ok")
        expected = composite_sha256(b"sent with CRC32", b"0123456789", b"234")
        self.assertEqual(self.checksum("k", "SHA256"), expected)

    def test_expected_checksums(self):
        """CompleteMultipartUpload verifies every checksum that it is given."""
        upload = self.create(ChecksumAlgorithm="CRC32", ChecksumType="FULL_OBJECT")
        parts = [self.part(upload, 1, b"ab"), self.part(upload, 2, b"cd")]
        crc32 = base64(zlib.crc32(b"abcd").to_bytes(4, "big"))
        of_first = base64(sha256(b"ab").digest())
        for options, code in [
            ({"ChecksumCRC32": "AAAAAQ=="}, "BadDigest"),
            ({"ChecksumType": "COMPOSITE"}, "BadDigest"),
            ({"ChecksumSHA256": of_first}, "InvalidRequest"),
            ({"MpuObjectSize": 5}, "InvalidRequest"),
        ]:
            self.assertEqual(self.complete(upload, parts, **options), code, options)
        wrong = [parts[0], {**parts[1], "ChecksumSHA256": of_first}]
        self.assertEqual(self.complete(upload, wrong), "InvalidPart")
        parts[0]["ChecksumSHA256"] = of_first
        self.assertEqual(self.complete(upload, parts, ChecksumCRC32=crc32), "ok")
        self.assertEqual(self.checksum("k", "CRC32"), crc32)

    def test_impossible_checksums(self):
        for options, code in [
            ({"ChecksumAlgorithm": "SHA256", "ChecksumType": "FULL_OBJECT"}, "InvalidRequest"),
            ({"ChecksumAlgorithm": "XXHASH3"}, "NotImplemented"),
        ]:
            create = self.sdk.create_multipart_upload
            self.assertEqual(self.outcome(create, Key="k", **options), code)

    def test_algorithm_of_copy(self):
        """CopyObject computes the requested checksum, also for a copy onto itself."""
        expected = base64(sha256(b"0123456789").digest())
        for key in ("copy", "source"):
            result = self.sdk.copy_object(
                Bucket="photos", Key=key, CopySource="photos/source", ChecksumAlgorithm="SHA256"
            )["CopyObjectResult"]
            self.assertEqual(result["ChecksumSHA256"], expected)
            self.assertEqual(self.checksum(key, "SHA256"), expected)

    def test_copy_range(self):
        """The range of a copied part must lie within its source."""
        part = {**self.create(), "PartNumber": 1, "CopySource": "photos/source"}
        for span, code in [
            ("bytes=0-10", "InvalidRange"),
            ("bytes=10-11", "InvalidRange"),
            ("bytes=5-2", "InvalidArgument"),
            ("bytes=0-9", "ok"),
        ]:
            copy = self.sdk.upload_part_copy
            self.assertEqual(self.outcome(copy, **part, CopySourceRange=span), code, span)

    def test_conditional_abort(self):
        upload = self.create()
        began = self.sdk.list_multipart_uploads(Bucket="photos")["Uploads"][0]["Initiated"]
        abort = self.sdk.abort_multipart_upload
        for time, code in ((began - timedelta(1), "PreconditionFailed"), (began, "ok")):
            self.assertEqual(self.outcome(abort, **upload, IfMatchInitiatedTime=time), code)

    def test_longest_part_list(self):
        """A list of 10,000 parts with SHA-512 checksums is read to its end."""
        part = (
            f"<Part><ETag>&quot;{'0' * 32}&quot;</ETag><PartNumber>%d</PartNumber>"
            f"<ChecksumSHA512>{base64(bytes(64))}</ChecksumSHA512></Part>"
        )
        parts = "".join(part % number for number in range(1, 10_001))
        body = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()
        query = [("uploadId", self.create()["UploadId"])]
        self.assertEqual(self.ask("POST", "/photos/k", query, {}, body).code, "InvalidPart")
