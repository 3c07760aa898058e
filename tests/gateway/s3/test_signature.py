"""Tests for Signature Version 4 verification, using requests signed by botocore."""

from __future__ import annotations

from dataclasses import replace
from urllib.parse import quote

from hypothesis import assume, given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.auth.access_keys import signing_key
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.signature import read_claim
from filegrid.gateway.s3.target import read_target
from filegrid.http.messages import Headers, Request
from tests.gateway.s3.signed import ACCESS_KEY, NOW, SECRET_KEY, signed

ARABIC = "\u0662\u0660\u0662\u0663\u0661\u0661\u0661\u0664T221320Z"
"""A date in Arabic-Indic digits, which Python accepts as digits but AWS does not."""

TEXTS = st.text(st.characters(exclude_categories=["Cs"]), max_size=12)
ODD = st.text("ab+ /%&=;~*'()!$,:@?#\"\\ü\u00a0\U0001f600.-_", max_size=12)
PATHS = (TEXTS | ODD).map(lambda key: f"/bucket/{key}")
QUERIES = st.lists(st.tuples(ODD | TEXTS, ODD | TEXTS), max_size=4)
VALUES = st.text("ab \t+;,=/\"'", max_size=12)
HEADERS = st.dictionaries(
    st.sampled_from(["x-amz-meta-a", "x-amz-acl", "range", "if-match"]), VALUES
)


def check(request: Request, now: float = NOW) -> None:
    claim = read_claim(request, read_target(request.target), now)
    if claim is None:
        raise S3Error("AccessDenied", "it says nothing of its sender any more")
    assert claim.access_key == ACCESS_KEY
    claim.prove(signing_key(SECRET_KEY, claim.date, claim.region, "s3"))


class Signatures(SynchronousTestCase):
    def refused(self, request: Request, now: float = NOW) -> S3Error:
        error: S3Error = self.assertRaises(S3Error, check, request, now)
        return error

    @given(PATHS, QUERIES, HEADERS, st.sampled_from(["GET", "PUT", "DELETE"]))
    def test_header(
        self, path: str, query: list[tuple[str, str]], headers: dict[str, str], method: str
    ) -> None:
        """The gateway verifies any key, parameters and headers that botocore signs."""
        assume(all(name for name, _ in query))
        check(signed(method, path, query, headers))

    @given(PATHS, HEADERS, st.integers(1, 604800))
    def test_presigned_url(self, path: str, headers: dict[str, str], expires: int) -> None:
        """A presigned URL is valid until its last second, and no longer."""
        request = signed("GET", path, (), headers, expires=expires)
        check(request, NOW + expires)
        self.assertEqual(self.refused(request, NOW + expires + 1).code, "AccessDenied")

    @given(st.data(), st.booleans())
    def test_mutations(self, data: st.DataObject, link: bool) -> None:
        """Any modification of a signed request is rejected."""
        query = [("prefix", "a b"), ("max-keys", "7")]
        meta = {"x-amz-meta-a": "1", "range": "bytes=0-5"}
        request = signed("GET", "/bucket/some/key", query, meta, expires=60 if link else None)
        kind = data.draw(st.sampled_from(["method", "path", "query", "header", "new", "scope"]))
        fields = [*request.headers]
        if kind == "method":
            changed = replace(request, method=data.draw(st.sampled_from(["PUT", "HEAD", "POST"])))
        elif kind == "path":
            key = data.draw(PATHS.filter(lambda path: path != "/bucket/some/key"))
            changed = replace(request, target=quote(key).encode() + b"?" + request.query)
        elif kind == "query":
            pairs = request.query.split(b"&")
            at = data.draw(st.integers(0, len(pairs) - 1))
            changes = [[], [pairs[at] + b"0"]]
            if not pairs[at].startswith(b"X-Amz-Signature"):
                changes.append([pairs[at]] * 2)
            pairs[at : at + 1] = data.draw(st.sampled_from(changes))
            changed = replace(request, target=request.path + b"?" + b"&".join(pairs))
        elif kind == "header":
            names = [at for at, (name, _) in enumerate(fields) if name != "authorization"]
            at = data.draw(st.sampled_from(names))
            name, value = fields[at]
            fields[at : at + 1] = data.draw(st.sampled_from([[], [(name, value + "0")]]))
            changed = replace(request, headers=Headers(fields))
        elif kind == "new":
            fields.append(("x-amz-copy-source", "/other/key"))
            changed = replace(request, headers=Headers(fields))
        else:
            old, new = data.draw(st.sampled_from([("us-east-1", "eu-west-1"), ("host", "date")]))
            fields = [(name, value.replace(old, new)) for name, value in fields]
            target = request.target.replace(old.encode(), new.encode())
            changed = replace(request, headers=Headers(fields), target=target)
        self.refused(changed)

    def test_clock(self) -> None:
        """A clock skew of twenty minutes is rejected with an error that gives the gateway's
        time.
        """
        for minutes in (-20, 20):
            error = self.refused(signed("GET", "/"), NOW + 60 * minutes)
            self.assertEqual((error.code, error.status), ("RequestTimeTooSkewed", 403))
            self.assertIn("20 minutes apart", error.message)
            self.assertIn("ServerTime", error.details)
        check(signed("GET", "/"), NOW + 14 * 60)

    def test_date(self) -> None:
        """The Date header can be signed instead of x-amz-date."""
        request = signed("GET", "/", headers={"Date": "any"})
        self.assertNotIn("x-amz-date", request.headers)
        check(request)
        for odd in (
            "Thu, 32 Jan 2026 00:00:00 GMT",
            "Thu, 1 Jan 99999999999999999999 00:00:00 GMT",
        ):
            fields = [(name, odd if name == "date" else value) for name, value in request.headers]
            error = self.refused(replace(request, headers=Headers(fields)))
            self.assertEqual(error.code, "AccessDenied")

    def test_other_secret(self) -> None:
        """A wrong secret key is rejected without revealing the correct signature."""
        error = self.refused(signed("GET", "/", secret_key="another"))
        self.assertEqual(error.code, "SignatureDoesNotMatch")
        self.assertNotIn("SignatureProvided", error.details)

    def test_unknown(self) -> None:
        """Other signature algorithms get NotImplemented, and an unsigned request has no claim."""
        for header in ("AWS4-ECDSA-P256-SHA256 Credential=a", "AWS key:signature"):
            request = Request(
                method="GET", target=b"/", headers=Headers([("authorization", header)])
            )
            self.assertEqual(self.refused(request).code, "NotImplemented")
        for target in (b"/?X-Amz-Algorithm=AWS4-ECDSA-P256-SHA256", b"/?AWSAccessKeyId=a"):
            self.assertEqual(self.refused(Request(method="GET", target=target)).status, 501)
        request = Request(method="GET", target=b"/")
        self.assertIsNone(read_claim(request, read_target(request.target), NOW))

    def test_malformed(self) -> None:
        """A malformed signature causes a client error, never a server error."""
        good = signed("GET", "/")
        header = good.headers.get("authorization") or ""
        for old, new in [
            ("Credential=", "Credential"),
            ("/s3/", "/ec2/"),
            ("SignedHeaders=", "SignedHeaders=;;\u00e9;"),
            ("Signature=", "Signature=\u00e9"),
            (", ", ""),
            ("us-east-1", ""),
        ]:
            fields = [one for one in good.headers if one[0] != "authorization"]
            fields.append(("authorization", header.replace(old, new)))
            self.assertLess(self.refused(replace(good, headers=Headers(fields))).status, 500)
        for date in ("", "20231114", "20231399T000000Z", "2023-11-14T22:13Z", ARABIC):
            fields = [(name, date if name == "x-amz-date" else text) for name, text in good.headers]
            self.assertLess(self.refused(replace(good, headers=Headers(fields))).status, 500)
