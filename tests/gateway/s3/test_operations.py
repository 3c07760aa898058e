"""Routing, checked against every operation and input member in botocore's model of S3."""

from __future__ import annotations

from base64 import b64encode
from datetime import datetime, timedelta, timezone
from hashlib import md5

from botocore import xform_name
from botocore.exceptions import ClientError

from filegrid.gateway.s3.operations import DEFAULTS, OPERATIONS
from filegrid.gateway.s3.properties import STORED_HEADERS
from tests.gateway.s3.sdk import SdkCase

IMPLEMENTED = {operation.name: operation for operation in OPERATIONS}

OTHER_SERVICES = {"ListDirectoryBuckets", "WriteGetObjectResponse"}
"""These are signed for another service, and so are rejected before they are routed."""

STANDARD_HEADERS = {*STORED_HEADERS, "content-type", "content-length", "content-md5", "range"}
"""HTTP headers that the handlers implement and the router does not check."""

LONG_AGO = datetime(2001, 1, 1, tzinfo=timezone.utc)


def example(shape):
    """Return a valid value for a shape of the model."""
    if shape.type_name == "structure":
        names = list(shape.members)[:1] if shape.is_tagged_union else shape.required_members
        return {name: example(shape.members[name]) for name in names}
    if shape.type_name == "list":
        return [example(shape.member)]
    if shape.type_name == "string":
        return shape.enum[0] if shape.enum else "x" * max(1, shape.metadata.get("min", 1))
    return {"blob": b"x", "boolean": True, "timestamp": LONG_AGO, "map": {}}.get(shape.type_name, 1)


class Model(SdkCase):
    def setUp(self):
        super().setUp()
        self.store("k")
        self.run_(self.client.mkdir("/empty"))
        self.model = self.sdk.meta.service_model

    def status(self, name, bucket="photos", **more):
        arguments = example(self.model.operation_model(name).input_shape)
        known = {"Bucket": bucket, "Key": "k", "CopySource": "photos/k"}
        arguments |= {member: known[member] for member in known if member in arguments}
        try:
            response = getattr(self.sdk, xform_name(name))(**arguments | more)
        except ClientError as error:
            response = error.response
        return response["ResponseMetadata"]["HTTPStatusCode"]

    def test_other_operations(self):
        """An operation that is not in the table gets 501 and changes nothing."""
        self.assertLessEqual(set(IMPLEMENTED), set(self.model.operation_names))
        before = self.snapshot()
        for name in set(self.model.operation_names) - set(IMPLEMENTED):
            for bucket in ("photos", "empty", "missing"):
                expected = (400, 501) if name in OTHER_SERVICES else (501,)
                self.assertIn(self.status(name, bucket), expected, name)
        self.assertEqual(self.snapshot(), before)

    def test_other_members(self):
        """An input member that its operation does not list gets 501 and changes nothing."""
        before, rejected = self.snapshot(), set()
        for name, operation in IMPLEMENTED.items():
            listed = {operation.selector, *operation.parameters, *operation.headers}
            listed |= {*STANDARD_HEADERS, "x-amz-expected-bucket-owner"}
            for member, shape in self.model.operation_model(name).input_shape.members.items():
                wire_name = shape.serialization.get("name")
                if shape.serialization.get("location") in (None, "uri"):
                    continue
                if wire_name in listed or wire_name.lower() in listed:
                    continue
                values = shape.enum if shape.type_name == "string" else ()
                for value in values or [example(shape)]:
                    text = str(value[0] if isinstance(value, list) else value).lower()
                    if text not in DEFAULTS.get(wire_name, ()):
                        self.assertEqual(self.status(name, **{member: value}), 501, (name, member))
                        rejected.add(member)
        self.assertLessEqual({"ACL", "ObjectLockRetainUntilDate", "SSECustomerKey"}, rejected)
        self.assertEqual(self.snapshot(), before)

    def test_expected_owner(self):
        """Every operation that can name the bucket's owner checks it."""
        before = self.snapshot()
        for name in IMPLEMENTED:
            for member in self.model.operation_model(name).input_shape.members:
                if member.endswith("BucketOwner"):
                    self.assertEqual(self.status(name, **{member: "123456789012"}), 403, name)
        self.assertEqual(self.snapshot(), before)
        self.assertEqual(self.status("HeadObject", ExpectedBucketOwner="filegrid"), 200)


class Options(SdkCase):
    def test_stray_options(self):
        """An option of one operation does not pass with another."""
        self.store("k")
        before = self.snapshot()
        for method, query, headers in [
            ("PUT", [("partNumber", "2")], {}),
            ("PUT", [("uploads", "")], {}),
            ("PUT", [], {"content-range": "bytes 4-4/5"}),
            ("PUT", [], {"if-unmodified-since": "Sat, 01 Jan 2000 00:00:00 GMT"}),
            ("PUT", [], {"x-amz-copy-source-range": "bytes=0-1"}),
            ("DELETE", [("uploadid", "1")], {}),
            ("DELETE", [("versionId", "7")], {}),
            ("DELETE", [], {"if-none-match": "*"}),
            ("DELETE", [], {"x-amz-copy-source": "photos/k"}),
        ]:
            got = self.ask(method, "/photos/k", query, headers, b"x")
            self.assertEqual(got.code, "NotImplemented", (method, query, headers))
        self.assertEqual(self.snapshot(), before)

    def test_defaults(self):
        """Options that ask for what a grid does anyway are accepted."""
        headers = {
            "x-amz-acl": "private",
            "x-amz-storage-class": "STANDARD",
            "x-amz-tagging": "",
            "x-amz-user-agent": "aws-sdk-js",
        }
        self.assertEqual(self.ask("PUT", "/photos/k", [("x-id", "PutObject")], headers).status, 200)
        self.assertEqual(self.sdk.get_object_tagging(Bucket="photos", Key="k")["TagSet"], [])
        self.assertEqual(self.outcome(self.sdk.get_object_tagging, Key="missing"), "NoSuchKey")

    def test_bucket_configuration(self):
        """CreateBucket accepts a region in its body, and nothing else."""
        for configuration, code in [
            ({"Tags": [{"Key": "a", "Value": "b"}]}, "NotImplemented"),
            ({"Bucket": {"Type": "Directory"}}, "NotImplemented"),
            ({"LocationConstraint": "eu-west-1"}, "ok"),
        ]:
            arguments = {"Bucket": "new", "CreateBucketConfiguration": configuration}
            self.assertEqual(self.outcome(self.sdk.create_bucket, **arguments), code)
        self.assertEqual(self.ask("PUT", "/report.pdf", (), {}, b"%PDF").code, "MalformedXML")
        self.assertEqual(set(self.snapshot()), {"/new", "/photos"})

    def test_bucket_in_host(self):
        """A bucket in the host name is rejected; the name of a proxy is not mistaken for one."""
        self.run_(self.client.mkdir("/other"))
        before = self.snapshot()
        for host in ("grid.example:8443", "localhost"):
            hosted = self.new_sdk(host, "virtual")
            for key in ("report.pdf", "other/x"):
                self.assertEqual(self.outcome(hosted.put_object, Key=key), "NotImplemented")
        self.assertEqual(self.snapshot(), before)
        for host in ("s3.grid.example", "photos.proxy.example"):
            self.assertEqual(self.outcome(self.new_sdk(host).put_object, Key="k"), "ok")

    def test_presigned_headers(self):
        """Headers in the query of a presigned URL count as headers."""
        wrong_md5 = b64encode(md5(b"other").digest()).decode()
        for parameter, code in [
            (("x-amz-acl", "public-read"), "NotImplemented"),
            (("X-Amz-Server-Side-Encryption", "AES256"), "NotImplemented"),
            (("x-amz-checksum-crc32", "AAAAAQ=="), "BadDigest"),
            (("Content-MD5", wrong_md5), "BadDigest"),
            (("x-amz-meta-s3:sums", "size=1"), "InvalidArgument"),
        ]:
            self.assertEqual(
                self.ask("PUT", "/photos/k", [parameter], {}, b"x", expires=60).code, code
            )
        javascript = [
            ("X-Amz-Content-Sha256", "UNSIGNED-PAYLOAD"),
            ("x-amz-checksum-crc32", "AAAAAA=="),
            ("x-amz-meta-camera", "old"),
            ("x-amz-sdk-checksum-algorithm", "CRC32"),
            ("x-id", "PutObject"),
        ]
        self.assertEqual(self.ask("PUT", "/photos/k", javascript, {}, b"x", expires=60).status, 200)
        source = [("x-amz-copy-source", "photos/k")]
        self.assertEqual(self.ask("PUT", "/photos/copy", source, expires=60).status, 200)
        got = self.ask("GET", "/photos/copy", [("x-amz-checksum-mode", "ENABLED")], expires=60)
        self.assertEqual((got.body, got.headers["x-amz-meta-camera"]), (b"x", "old"))
        self.assertEqual(got.headers["x-amz-checksum-crc32"], "jNwWgw==")

    def test_conditional_deletion(self):
        """Size and modification time guard DeleteObject and each entry of DeleteObjects."""
        for key in ("one", "many"):
            self.store(key)
        one, many = (self.sdk.head_object(Bucket="photos", Key=key) for key in ("one", "many"))
        for conditions, code in [
            ({"IfMatchSize": 0}, "PreconditionFailed"),
            ({"IfMatchSize": 4, "IfMatchLastModifiedTime": LONG_AGO}, "PreconditionFailed"),
            ({"IfMatchSize": 4, "IfMatchLastModifiedTime": one["LastModified"]}, "ok"),
        ]:
            self.assertEqual(self.outcome(self.sdk.delete_object, Key="one", **conditions), code)
        for conditions, codes in [
            ({"Size": 5}, ["PreconditionFailed"]),
            ({"LastModifiedTime": many["LastModified"] + timedelta(1)}, ["PreconditionFailed"]),
            ({"Size": 4, "LastModifiedTime": many["LastModified"]}, []),
        ]:
            delete = {"Objects": [{"Key": "many", **conditions}]}
            result = self.sdk.delete_objects(Bucket="photos", Delete=delete)
            self.assertEqual([error["Code"] for error in result.get("Errors", [])], codes)
        self.assertEqual(set(self.snapshot()), {"/photos"})

    def test_conditions_on_folders(self):
        """A key that ends with a slash obeys conditions like any other key."""
        self.store("a/below")
        for conditions, code in [
            ({"IfMatch": "*"}, "NoSuchKey"),
            ({"IfNoneMatch": "*"}, "ok"),
            ({"IfNoneMatch": "*"}, "PreconditionFailed"),
            ({"IfMatch": '"other"'}, "PreconditionFailed"),
            ({"IfMatch": md5().hexdigest()}, "ok"),
        ]:
            self.assertEqual(self.outcome(self.sdk.put_object, Key="a/", **conditions), code)
        copy = {"Key": "a/", "CopySource": "photos/a/", "IfNoneMatch": "*"}
        self.assertEqual(self.outcome(self.sdk.copy_object, **copy), "PreconditionFailed")
