"""Tests for `aws-chunked` request bodies and their checksums."""

from __future__ import annotations

import hmac
import io
import zlib
from base64 import b64encode
from hashlib import sha256
from itertools import pairwise

from botocore.httpchecksum import AwsChunkedWrapper, Crc32Checksum
from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from filegrid.auth.access_keys import signing_key
from filegrid.gateway.s3 import checksums
from filegrid.gateway.s3.chunked import MAX_LINE_BYTES, ChunkedBody
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.signature import ALGORITHM, EMPTY_SHA256, SignatureChain

# The example of AWS's documentation for signed chunks (sigv4-streaming.html).
KEY = "wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY"
SIGNED_AT, SCOPE = "20130524T000000Z", "20130524/us-east-1/s3/aws4_request"
SEED = "4f232c4386841ef735655705268965c44a0e4690baa4adea153f7db9fa80a0a9"
SIGNATURES = (
    "ad80c730a21e5b8d04586a2213dd63b9a0e99e0e2307b0ade35a65485a288648",
    "0055627c9e194cb4542bae2aa5492e3c1575bbb81b612b7d234b86a503ef5497",
    "b6c6ea8a5354eaf15b3cb7646744f4275b71ea724fed81ceb9323e279d449df9",
)


def chain() -> SignatureChain:
    return SignatureChain(signing_key(KEY, "20130524", "us-east-1", "s3"), SIGNED_AT, SCOPE, SEED)


def example() -> bytes:
    parts = []
    for size, signature in zip((65536, 1024, 0), SIGNATURES, strict=True):
        parts.append(b"%x;chunk-signature=%s\r\n%s\r\n" % (size, signature.encode(), b"a" * size))
    return b"".join(parts)


def decode(data: bytes, cuts: list[int], body: ChunkedBody) -> bytes:
    places = [0, *sorted(cut % (len(data) + 1) for cut in cuts), len(data)]
    found = b""
    for start, end in pairwise(places):
        found += b"".join(body.feed(data[start:end]))
    return found


class Chunks(SynchronousTestCase):
    @given(st.lists(st.integers(0, 70000), max_size=5))
    def test_signed(self, cuts: list[int]) -> None:
        """AWS's documented example decodes correctly, however the input is split."""
        body = ChunkedBody(chain(), trailer=False)
        self.assertEqual(decode(example(), cuts, body), b"a" * 66560)
        self.assertTrue(body.is_whole)

    def test_changed(self) -> None:
        """A flipped bit in a signed chunk's data, size or signature is detected."""
        for at in (0, 20, 200, 65700, 66000, len(example()) - 20):
            data = bytearray(example())
            data[at] ^= 1
            self.assertRaises(S3Error, decode, bytes(data), [], ChunkedBody(chain(), trailer=False))

    @given(st.binary(max_size=300), st.lists(st.integers(0, 1000), max_size=8), st.integers(1, 99))
    def test_trailer(self, data: bytes, cuts: list[int], size: int) -> None:
        """A body framed by botocore decodes with its trailing checksum, however it is split."""
        wrapper = AwsChunkedWrapper(io.BytesIO(data), Crc32Checksum, "x-amz-checksum-crc32", size)
        body = ChunkedBody(None, trailer=True)
        self.assertEqual(decode(wrapper.read(), cuts, body), data)
        self.assertTrue(body.is_whole)
        expected = b64encode(zlib.crc32(data).to_bytes(4, "big")).decode()
        self.assertEqual(body.fields, {"x-amz-checksum-crc32": expected})

    @given(st.lists(st.integers(0, 1000), max_size=8))
    def test_go_trailer_line_endings(self, cuts: list[int]) -> None:
        """The nonstandard trailer line endings sent by Go clients are accepted."""
        body = ChunkedBody(None, trailer=True)
        data = b"3\r\nabc\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\n\r\n\r\n"
        self.assertEqual(decode(data, cuts, body), b"abc")
        self.assertTrue(body.is_whole)
        self.assertEqual(body.fields, {"x-amz-checksum-crc32": "AAAAAA=="})

    def test_signed_trailer(self) -> None:
        """If the chunks are signed, the trailer's signature is verified too."""
        key, last, text = signing_key(KEY, "20130524", "us-east-1", "s3"), SEED, ""
        line = b"x-amz-checksum-crc32:AAAAAA=="
        for kind, digests in [
            ("PAYLOAD", f"{EMPTY_SHA256}\n{EMPTY_SHA256}"),
            ("TRAILER", sha256(line + b"\n").hexdigest()),
        ]:
            signing = f"{ALGORITHM}-{kind}\n{SIGNED_AT}\n{SCOPE}\n{last}\n{digests}"
            last = hmac.digest(key, signing.encode(), "sha256").hex()
            text += f"0;chunk-signature={last}\r\n" if not text else ""
        for end in (line + b"\r\n", line + b"\n\r\n"):
            data = text.encode() + end + f"x-amz-trailer-signature:{last}\r\n\r\n".encode()
            body = ChunkedBody(chain(), trailer=True)
            self.assertEqual(decode(data, [], body), b"")
            self.assertTrue(body.is_whole)
            for changed in (data.replace(b"AAAA", b"AAAB"), data.replace(b"trailer-s", b"s")):
                body = ChunkedBody(chain(), trailer=True)
                self.assertRaises(S3Error, decode, changed, [], body)

    def test_malformed(self) -> None:
        """Malformed or oversized framing is rejected, and a truncated body is reported as
        incomplete.
        """
        for data in (
            b"abc",
            b"zz\r\n",
            b"3\nabc\r\n",
            b"3\r\nabcd\r\n",
            b"0\r\nname\r\n",
            b"0\r\n\r\n0\r\n",
            b"0\r\na:1\r\na:2\r\n",
            b"1" * MAX_LINE_BYTES,
            b"0\r\n" + b"a:1\r\n" * 17,
        ):
            body = ChunkedBody(None, trailer=True)
            if data == b"abc":
                decode(data, [], body)
                self.assertFalse(body.is_whole)
            else:
                self.assertRaises(S3Error, decode, data, [], body)
        self.assertRaises(S3Error, decode, b"0\r\na:1\r\n", [], ChunkedBody(None, trailer=False))


class Sums(SynchronousTestCase):
    def test_known(self) -> None:
        """Each algorithm produces the published check value for "123456789"."""
        known = {
            "crc32": "cbf43926",
            "crc32c": "e3069283",
            "crc64nvme": "ae8b14860a799888",
            "md5": "25f9e794323b453885f5181f1b624d0b",
            "sha1": "f7c3bc1d808e04732adf679965ccc34ca7ae3441",
        }
        sums = checksums.Checksums([*known, "sha256", "sha512"])
        sums.update([b"1234", memoryview(b"56789")])
        self.assertEqual({name: sums.digest(name).hex() for name in known}, known)
        self.assertEqual(sums.size, 9)
        for name in known:
            sums.check(name, checksums.encoded(bytes.fromhex(known[name])))

    def test_wrong(self) -> None:
        """Mismatched, malformed and unsupported checksums produce different errors."""
        sums = checksums.Checksums(["crc32"])
        for text, code in [
            ("AAAAAQ==", "BadDigest"),
            ("AAAA", "InvalidDigest"),
            ("é", "InvalidDigest"),
        ]:
            self.assertEqual(self.assertRaises(S3Error, sums.check, "crc32", text).code, code)
        self.assertEqual(self.assertRaises(S3Error, checksums.new_hasher, "xxhash3").status, 501)
