"""Tests for paginated object listings."""

from __future__ import annotations

from urllib.parse import unquote

from tests.gateway.s3.case import S3Case


class Listings(S3Case):
    keys = ("a b", "a&<", "a+b/c", "a-b", "a/b", "a/c/d", "a0", "z\u0001\u00fc")

    def setUp(self) -> None:
        super().setUp()
        for key in self.keys:
            self.store(key, b"1")

    def test_pages(self) -> None:
        """All three listing operations return every key in order, for any page size."""
        for kind, begin, following in [
            ([("list-type", "2")], "continuation-token", "NextContinuationToken"),
            ([], "marker", "NextMarker"),
            ([("versions", "")], "key-marker", "NextKeyMarker"),
        ]:
            for size in (1, 3, 1000):
                found: list[str] = []
                token = ""
                while True:
                    query = [*kind, ("max-keys", str(size)), ("encoding-type", "url")]
                    page = self.ask("GET", "/photos", [*query, (begin, token)] if token else query)
                    self.assertEqual(page.status, 200, page.body)
                    names = page.texts("Contents/Key") + page.texts("Version/Key")
                    self.assertLessEqual(len(names), size)
                    found += map(unquote, names)
                    if page.text("IsTruncated") == "false":
                        break
                    token = page.text(following)
                    token = token if "continuation" in begin else unquote(token)
                self.assertEqual(found, sorted(self.keys), (kind, size))

    def test_groups(self) -> None:
        """With a delimiter, each common prefix appears once, even across pages."""
        for size in ("1", "2", "1000"):
            groups: list[str] = []
            keys: list[str] = []
            after: list[tuple[str, str]] = []
            while True:
                query = [
                    ("list-type", "2"),
                    ("prefix", "a"),
                    ("delimiter", "/"),
                    ("max-keys", size),
                ]
                page = self.ask("GET", "/photos", [*query, *after])
                groups += page.texts("CommonPrefixes/Prefix")
                keys += page.texts("Contents/Key")
                if page.text("IsTruncated") == "false":
                    break
                after = [("continuation-token", page.text("NextContinuationToken"))]
            self.assertEqual(groups, ["a+b/", "a/"])
            self.assertEqual(keys, ["a b", "a&<", "a-b", "a0"])

    def test_odd_requests(self) -> None:
        """Listings handle max-keys=0, invalid arguments, start-after and control characters."""
        page = self.ask("GET", "/photos", [("max-keys", "0")])
        self.assertEqual((page.text("IsTruncated"), page.texts("Contents/Key")), ("false", []))
        for query in (("max-keys", "-1"), ("max-keys", "x"), ("encoding-type", "x")):
            self.assertEqual(self.ask("GET", "/photos", [query]).code, "InvalidArgument")
        odd = [("list-type", "2"), ("continuation-token", "\u00fc")]
        self.assertEqual(self.ask("GET", "/photos", odd).code, "InvalidArgument")
        page = self.ask("GET", "/photos", [("list-type", "2"), ("start-after", "a/b")])
        self.assertEqual(page.texts("Contents/Key")[:2], ["a/c/d", "a0"])
        self.assertNotIn(b"\x01", page.body)

    def test_uploads_are_hidden(self) -> None:
        """Incomplete multipart uploads are not listed and do not shorten a page."""
        for number in range(3):
            self.ask("POST", f"/photos/u{number}", [("uploads", "")])
        page = self.ask("GET", "/photos", [("max-keys", "2")])
        self.assertEqual(page.texts("Contents/Key"), ["a b", "a&<"])
        page = self.ask("GET", "/photos", [("delimiter", "/")])
        self.assertEqual(page.texts("CommonPrefixes/Prefix"), ["a+b/", "a/"])
