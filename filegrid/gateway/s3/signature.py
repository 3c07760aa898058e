"""Verify AWS Signature Version 4, in the Authorization header or in a presigned URL.

This module does no I/O. The caller parses a :class:`Claim`, looks up the key that it names, and
then verifies it. See
https://docs.aws.amazon.com/AmazonS3/latest/API/sig-v4-authenticating-requests.html
"""

from __future__ import annotations

import hmac
import re
from calendar import timegm
from collections.abc import Mapping
from dataclasses import dataclass
from email.utils import parsedate
from functools import lru_cache
from hashlib import sha256
from time import gmtime, strftime, strptime

from filegrid.gateway.s3.errors import S3Error, not_implemented
from filegrid.gateway.s3.target import Target, encoded
from filegrid.http.messages import Headers, Request

ALGORITHM = "AWS4-HMAC-SHA256"

MAX_SKEW_SECONDS = 15 * 60
"""S3's limit on clock skew. It also bounds how long a captured request can be replayed."""
MAX_EXPIRES_SECONDS = 7 * 24 * 3600
"""S3's maximum lifetime of a presigned URL."""

UNSIGNED = "UNSIGNED-PAYLOAD"
EMPTY_SHA256 = sha256(b"").hexdigest()

_TIME = "%Y%m%dT%H%M%SZ"
_SHA256 = re.compile(r"[0-9a-f]{64}")
_CREDENTIAL = re.compile(r"([^/\s]{1,128})/([0-9]{8})/([^/\s]{1,64})/([^/\s]{1,32})/aws4_request")


@dataclass(frozen=True, slots=True, kw_only=True)
class Framing:
    """A variant of the `aws-chunked` encoding.

    :ivar signed: whether each chunk has a signature, chained to that of the previous chunk.
    :ivar trailer: whether headers follow the last chunk.
    """

    signed: bool
    trailer: bool


FRAMINGS: Mapping[str, Framing] = {
    "STREAMING-AWS4-HMAC-SHA256-PAYLOAD": Framing(signed=True, trailer=False),
    "STREAMING-AWS4-HMAC-SHA256-PAYLOAD-TRAILER": Framing(signed=True, trailer=True),
    "STREAMING-UNSIGNED-PAYLOAD-TRAILER": Framing(signed=False, trailer=True),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class Claim:
    """The signature fields of a request. They are untrusted until :meth:`prove` succeeds.

    :ivar date: the date of the signing key, as YYYYMMDD.
    :ivar region: the region of the signing key.
    :ivar signed_at: the request's timestamp, as it was sent.
    :ivar payload: the payload hash: a SHA-256, :data:`UNSIGNED`, or a key of :data:`FRAMINGS`.
    """

    access_key: str
    date: str
    region: str
    signed_at: str
    payload: str
    signature: str
    canonical: bytes

    @property
    def scope(self) -> str:
        return f"{self.date}/{self.region}/s3/aws4_request"

    def prove(self, signing_key: bytes) -> SignatureChain:
        """Verify the request's signature.

        :param signing_key: see :func:`filegrid.auth.access_keys.signing_key`.
        :returns: the verifier for the signatures of the body's chunks.
        :raises S3Error: if the request was signed with another key, or was modified after signing.
        """
        text = "\n".join(
            (ALGORITHM, self.signed_at, self.scope, sha256(self.canonical).hexdigest())
        )
        if not _is_signed(signing_key, text, self.signature):
            raise S3Error(
                "SignatureDoesNotMatch",
                "the signature does not match the request; check the secret key, and that no "
                "proxy modifies requests",
                {"AWSAccessKeyId": self.access_key, "StringToSign": text},
            )
        return SignatureChain(signing_key, self.signed_at, self.scope, self.signature)


class SignatureChain:
    """Verifies the signatures of a body's chunks. Each signature covers the previous one."""

    def __init__(self, signing_key: bytes, signed_at: str, scope: str, seed: str) -> None:
        self._signing_key = signing_key
        self._of_all = f"{signed_at}\n{scope}"
        self._last = seed

    def check_chunk(self, digest: str, signature: str) -> None:
        """Verify the signature of the next chunk.

        :param digest: the SHA-256 of the chunk.
        :raises S3Error: if the signature does not match.
        """
        self._check("PAYLOAD", f"{EMPTY_SHA256}\n{digest}", signature)

    def check_trailer(self, digest: str, signature: str) -> None:
        """Verify the signature of the trailing headers, whose SHA-256 is `digest`."""
        self._check("TRAILER", digest, signature)

    def _check(self, kind: str, digests: str, signature: str) -> None:
        text = f"{ALGORITHM}-{kind}\n{self._of_all}\n{self._last}\n{digests}"
        if not _is_signed(self._signing_key, text, signature):
            raise S3Error(
                "SignatureDoesNotMatch", "a chunk of the body does not match its signature"
            )
        self._last = signature


def _is_signed(signing_key: bytes, text: str, signature: str) -> bool:
    expected = hmac.digest(signing_key, text.encode(), "sha256").hex()
    return hmac.compare_digest(expected.encode(), signature.encode())


def read_claim(request: Request, target: Target, now: float) -> Claim | None:
    """Parse a request's signature, or return None if the request is unsigned.

    :param now: the current time, in seconds since 1970.
    :raises S3Error: if the signature is malformed, not yet valid, or expired.
    """
    header = request.headers.get("authorization")
    if header is not None and header.startswith("AWS4-"):
        return _claim_from_header(request, target, header, now)
    if "X-Amz-Algorithm" in target:
        return _claim_from_query(request, target, now)
    if (header is not None and header.startswith("AWS ")) or "AWSAccessKeyId" in target:
        raise not_implemented(
            "signature version 2 (for version 4 in boto3, use Config(signature_version='s3v4'))"
        )
    return None


def _claim_from_header(request: Request, target: Target, header: str, now: float) -> Claim:
    algorithm, _, rest = header.partition(" ")
    if algorithm != ALGORITHM:
        raise not_implemented(f"the signature algorithm {algorithm[:40]}")
    fields = dict(field.strip().partition("=")[::2] for field in rest.split(","))
    credential = _CREDENTIAL.fullmatch(fields.get("Credential", ""))
    if credential is None or credential[4] != "s3":
        raise S3Error(
            "AuthorizationHeaderMalformed",
            "Credential must be ACCESS_KEY/YYYYMMDD/REGION/s3/aws4_request",
        )
    payload = request.headers.get("x-amz-content-sha256")
    if payload is None:
        raise S3Error("InvalidRequest", "the header x-amz-content-sha256 is missing")
    signed_at = request.headers.get("x-amz-date") or _amz_date(request.headers.get("date"))
    skew_seconds = abs(now - _seconds(signed_at, credential[2]))
    if skew_seconds > MAX_SKEW_SECONDS:
        raise S3Error(
            "RequestTimeTooSkewed",
            f"the clocks of the client and the gateway are {skew_seconds / 60:.0f} minutes "
            "apart; correct the one that is wrong",
            {
                "RequestTime": signed_at,
                "ServerTime": _iso(now),
                "MaxAllowedSkewMilliseconds": str(MAX_SKEW_SECONDS * 1000),
            },
        )
    return _claim(request, target, credential, fields, signed_at, payload)


def _claim_from_query(request: Request, target: Target, now: float) -> Claim:
    def wrong(what: str) -> S3Error:
        return S3Error("AuthorizationQueryParametersError", what)

    algorithm = target.get("X-Amz-Algorithm")
    if algorithm != ALGORITHM:
        raise not_implemented(f"the signature algorithm {algorithm[:40]}")
    fields = {
        name: target.get(f"X-Amz-{name}") for name in ("Credential", "SignedHeaders", "Signature")
    }
    credential = _CREDENTIAL.fullmatch(fields["Credential"])
    if credential is None or credential[4] != "s3":
        raise wrong("X-Amz-Credential must be ACCESS_KEY/YYYYMMDD/REGION/s3/aws4_request")
    expires = target.get("X-Amz-Expires")
    if not re.fullmatch("[0-9]{1,6}", expires) or not 0 < int(expires) <= MAX_EXPIRES_SECONDS:
        raise wrong(f"X-Amz-Expires must be between 1 and {MAX_EXPIRES_SECONDS} seconds")
    signed_at = target.get("X-Amz-Date")
    since = _seconds(signed_at, credential[2])
    if now < since - MAX_SKEW_SECONDS:
        raise S3Error(
            "AccessDenied", "the presigned URL is not valid yet", {"ServerTime": _iso(now)}
        )
    if now > since + int(expires):
        details = {"Expires": _iso(since + int(expires)), "ServerTime": _iso(now)}
        raise S3Error("AccessDenied", "the presigned URL has expired", details)
    payload = request.headers.get("x-amz-content-sha256")
    return _claim(request, target, credential, fields, signed_at, payload or UNSIGNED)


def _claim(
    request: Request,
    target: Target,
    credential: re.Match[str],
    fields: Mapping[str, str],
    signed_at: str,
    payload: str,
) -> Claim:
    if payload != UNSIGNED and payload not in FRAMINGS and not _SHA256.fullmatch(payload):
        if payload.startswith("STREAMING-"):
            raise not_implemented(payload[:80])
        raise S3Error("InvalidArgument", f"x-amz-content-sha256 must be a SHA-256 or {UNSIGNED}")
    names = fields.get("SignedHeaders", "").split(";")
    if len(set(names)) < len(names):  # each repetition would copy the header's value again
        raise S3Error("AuthorizationHeaderMalformed", "SignedHeaders lists a header more than once")
    _check_signed(request.headers, names)
    return Claim(
        access_key=credential[1],
        date=credential[2],
        region=credential[3],
        signed_at=signed_at,
        payload=payload,
        signature=fields.get("Signature", ""),
        canonical=_canonical(request, target, names, payload),
    )


def _check_signed(headers: Headers, names: list[str]) -> None:
    """Require that Host and all ``x-amz-`` headers are signed.

    Otherwise a captured request could be replayed to another host or with other headers.

    :raises S3Error: listing the unsigned headers.
    """
    wanted = {name for name, _ in headers if name.startswith("x-amz-")} | {"host"}
    if missing := sorted(wanted.difference(names)):
        raise S3Error(
            "AccessDenied",
            "the request has headers that must be signed, but are not",
            {"HeadersNotSigned": ", ".join(missing)},
        )


def _canonical(request: Request, target: Target, names: list[str], payload: str) -> bytes:
    """Build the canonical request, which does not depend on how the URL was percent-encoded."""
    pairs = sorted(
        (encoded(name), encoded(value))
        for name, value in target.parameters
        if name != b"X-Amz-Signature"
    )
    headers = [
        b"%s:%s" % (name.encode("latin-1", "replace"), _value(request.headers, name))
        for name in names
    ]
    return b"\n".join(
        (
            request.method.encode(),
            encoded(target.raw_path, "/").encode(),
            "&".join(f"{name}={value}" for name, value in pairs).encode(),
            *headers,
            b"",
            ";".join(names).encode("latin-1", "replace"),
            payload.encode(),
        )
    )


def _value(headers: Headers, name: str) -> bytes:
    values = [b" ".join(value.encode("latin-1").split()) for value in headers.all(name)]
    return b",".join(values)


@lru_cache(maxsize=16)  # parsing is slow, and many requests share a timestamp
def _seconds(signed_at: str, date: str) -> int:
    """Parse a request's timestamp into seconds since 1970.

    :raises S3Error: if it is malformed, or is not on `date`.
    """
    try:
        if len(signed_at) != len("YYYYMMDDThhmmssZ"):
            raise ValueError
        seconds = timegm(strptime(signed_at, _TIME))
    except ValueError:
        raise S3Error("AccessDenied", "X-Amz-Date must have the form YYYYMMDDThhmmssZ") from None
    if not signed_at.startswith(date):
        raise S3Error("AccessDenied", "X-Amz-Date does not match the date in the credential")
    return seconds


def _amz_date(date: str | None) -> str:
    """Convert the Date header, which some clients sign, to X-Amz-Date's format. Return "" if it is
    invalid.
    """
    parsed = parsedate(date) if date else None
    try:
        return strftime(_TIME, parsed) if parsed else ""
    except (ValueError, OverflowError):  # for example, day 32
        return ""


def _iso(seconds: float) -> str:
    return strftime("%Y-%m-%dT%H:%M:%SZ", gmtime(seconds))
