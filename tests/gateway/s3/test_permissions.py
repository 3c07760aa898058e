"""Tests that S3 access keys are limited to their grants."""

from __future__ import annotations

from filegrid.errors import NoSuchPath
from filegrid.gateway import upload_expiry
from filegrid.gateway.s3 import complete_upload
from filegrid.model import UPLOADS
from tests.gateway.s3.case import S3Case


class Rights(S3Case):
    def grant(self, level: str, path: str) -> None:
        self.run_(self.operator.grant("tester", level, path))

    def upload(self, key: str) -> int:
        """Upload an object in two parts, and return the last status, or 0 if completion failed."""
        began = self.ask("POST", f"/photos/{key}", [("uploads", "")])
        if began.status != 200:
            return began.status
        upload = ("uploadId", began.text("UploadId"))
        parts = ""
        for number in ("1", "2"):
            query = [("partNumber", number), upload]
            etag = self.ask("PUT", f"/photos/{key}", query, {}, b"part").headers["etag"]
            parts += f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>"
        body = f"<CompleteMultipartUpload>{parts}</CompleteMultipartUpload>".encode()
        got = self.ask("POST", f"/photos/{key}", [upload], {}, body)
        return got.status if got.texts("ETag") else 0

    def test_one_folder(self) -> None:
        """A grant on a folder allows every operation in it, including multipart, and none outside
        it.
        """
        self.patch(complete_upload, "MIN_PART_BYTES", 1)
        self.store("bob/secret")
        self.store("ada/own")
        self.grant("change", "/photos/ada")
        self.assertEqual(self.ask("GET", "/").texts("Buckets/Bucket/Name"), ["photos"])
        self.assertEqual(self.ask("GET", "/photos").texts("Contents/Key"), ["ada/own"])
        for method in ("GET", "PUT", "DELETE"):
            self.assertEqual(self.ask(method, "/photos/bob/secret").code, "AccessDenied", method)
        source = {"x-amz-copy-source": "photos/bob/secret"}
        self.assertEqual(self.ask("PUT", "/photos/ada/copy", (), source).code, "AccessDenied")
        self.assertEqual(self.upload("bob/new"), 403)
        self.assertEqual(self.upload("ada/deep/new"), 200)
        self.assertEqual(self.ask("GET", "/photos/ada/deep/new").body, b"partpart")
        self.assertEqual(self.ask("DELETE", "/photos/ada/own").status, 204)
        self.assertEqual(self.ask("GET", "/photos").texts("Contents/Key"), ["ada/deep/new"])

    def test_add_only(self) -> None:
        """An add-only key can create objects, even by multipart, but cannot replace or delete
        them.
        """
        self.patch(complete_upload, "MIN_PART_BYTES", 1)
        self.store("old")
        self.grant("add", "/photos")
        self.store("new")
        self.assertEqual(self.upload("big"), 200)
        self.assertEqual(self.run_(self.operator.list_page(f"/photos/{UPLOADS}"))[0], [])
        self.assertEqual(self.ask("PUT", "/photos/old", (), {}, b"x").code, "AccessDenied")
        self.assertEqual(self.ask("DELETE", "/photos/old").code, "AccessDenied")
        self.assertEqual(self.upload("old"), 0)
        self.assertEqual(self.ask("GET", "/photos").texts("Contents/Key"), ["big", "new", "old"])
        self.assertEqual(self.ask("GET", "/photos/old").body, b"data")

    def test_add_only_owns_its_uploads(self) -> None:
        """With `add`, a key can resend a part and abort an upload, but only its own."""
        other = self.run_(self.operator.accounts.add_key("other"))
        as_other = {"access_key": other.access_key, "secret_key": other.secret_key}
        self.run_(self.operator.grant("*", "add", "/photos"))
        upload = ("uploadId", self.ask("POST", "/photos/k", [("uploads", "")]).text("UploadId"))
        part = [("partNumber", "1"), upload]
        for _ in range(2):
            self.assertEqual(self.ask("PUT", "/photos/k", part, {}, b"x").status, 200)
        self.assertEqual(self.ask("PUT", "/photos/k", part, {}, b"y", **as_other).status, 403)
        self.assertEqual(self.ask("DELETE", "/photos/k", [upload], **as_other).status, 403)
        self.assertEqual(self.ask("DELETE", "/photos/k", [upload]).status, 204)

    def test_bucket_with_uploads(self) -> None:
        """Deleting a bucket aborts its uploads in any folder; a denied deletion aborts none."""
        self.store("ada/own")
        self.grant("change", "/photos/ada")
        upload = ("uploadId", self.ask("POST", "/photos/ada/x", [("uploads", "")]).text("UploadId"))
        query = [("partNumber", "1"), upload]
        self.assertEqual(self.ask("PUT", "/photos/ada/x", query, {}, b"part").status, 200)
        self.assertEqual(self.ask("DELETE", "/photos/ada/own").status, 204)
        self.grant("change", "/photos")
        self.assertEqual(self.ask("DELETE", "/photos").code, "AccessDenied")
        self.assertEqual(self.ask("GET", "/photos/ada/x", [upload]).texts("Part/PartNumber"), ["1"])
        self.grant("change", "/")
        self.assertEqual(self.ask("DELETE", "/photos").status, 204)

    def test_forgotten_upload(self) -> None:
        """An abandoned upload expires even if its access key is limited to one folder."""
        self.patch(upload_expiry, "KEEP_SECONDS", 30.0)
        self.patch(upload_expiry, "SCAN_SECONDS", 5.0)
        self.store("ada/own")
        self.grant("change", "/photos/ada")
        self.assertEqual(self.ask("POST", "/photos/ada/x", [("uploads", "")]).status, 200)
        place = f"/photos/ada/{UPLOADS}"
        self.assertEqual(len(self.run_(self.operator.list_page(place))[0]), 1)
        self.grid.advance(31)
        self.ask("GET", "/photos")
        self.ask("GET", "/photos/ada/own")
        self.assertRaises(NoSuchPath, self.run_, self.operator.list_page(place))

    def test_removed(self) -> None:
        """A removed access key stops working within seconds."""
        self.store("k")
        self.run_(self.operator.accounts.remove_key("tester"))
        self.grid.advance(6)
        self.assertEqual(self.ask("GET", "/photos/k").code, "InvalidAccessKeyId")
