"""Whose request this is: Signature version 4 of AWS, by header or by query.

Pure. A claim is read first; whoever keeps the keys finds the one that it names; then it is proved.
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

from filegrid.gateway.s3.errors import S3Error, not_there
from filegrid.gateway.s3.target import Target, encoded
from filegrid.http.messages import Headers, Request

ALGORITHM = "AWS4-HMAC-SHA256"

MAX_SKEW_SECONDS = 15 * 60
"""As S3 has it: for so long a request that somebody saw could be sent once more."""
MAX_EXPIRES_SECONDS = 7 * 24 * 3600
"""As S3 has it, of links."""

UNSIGNED = "UNSIGNED-PAYLOAD"
EMPTY_SHA256 = sha256(b"").hexdigest()

_TIME = "%Y%m%dT%H%M%SZ"
_SHA256 = re.compile(r"[0-9a-f]{64}")
_CREDENTIAL = re.compile(r"([^/\s]{1,128})/([0-9]{8})/([^/\s]{1,64})/([^/\s]{1,32})/aws4_request")


@dataclass(frozen=True, slots=True, kw_only=True)
class Framing:
    """How a body is sent in the chunks of `aws-chunked`.

    :ivar signed: whether each chunk has a signature, which goes on from that of the one before.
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
    """What a request says of its sender. Nothing of it is proved before :meth:`prove`.

    :ivar date: and `region`: of the key that signs; the first as YYYYMMDD.
    :ivar signed_at: as it was sent.
    :ivar payload: what it says of its body: an SHA-256, :data:`UNSIGNED`, or a name of
        :data:`FRAMINGS`.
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

    def prove(self, signing_key: bytes) -> Chain:
        """:param signing_key: see :func:`filegrid.auth.access_keys.signing_key`.
        :returns: what the signatures of the body's chunks go on from.
        :raises S3Error: where the request was signed with another, or changed since.
        """
        text = "\n".join(
            (ALGORITHM, self.signed_at, self.scope, sha256(self.canonical).hexdigest())
        )
        if not _is_signed(signing_key, text, self.signature):
            raise S3Error(
                "SignatureDoesNotMatch",
                "the signature is not that of this request and key; check the secret key, and"
                " whether something on the way changes requests",
                {"AWSAccessKeyId": self.access_key, "StringToSign": text},
            )
        return Chain(signing_key, self.signed_at, self.scope, self.signature)


class Chain:
    """The signatures of a body's chunks, each made over the one before."""

    def __init__(self, signing_key: bytes, signed_at: str, scope: str, seed: str) -> None:
        self._signing_key = signing_key
        self._of_all = f"{signed_at}\n{scope}"
        self._last = seed

    def check_chunk(self, digest: str, signature: str) -> None:
        """:param digest: SHA-256 of the chunk.
        :raises S3Error: where the signature is not the next one.
        """
        self._check("PAYLOAD", f"{EMPTY_SHA256}\n{digest}", signature)

    def check_trailer(self, digest: str, signature: str) -> None:
        """:param digest: SHA-256 of the headers behind the last chunk."""
        self._check("TRAILER", digest, signature)

    def _check(self, kind: str, digests: str, signature: str) -> None:
        text = f"{ALGORITHM}-{kind}\n{self._of_all}\n{self._last}\n{digests}"
        if not _is_signed(self._signing_key, text, signature):
            raise S3Error("SignatureDoesNotMatch", "a chunk of the body is not as it was signed")
        self._last = signature


def _is_signed(signing_key: bytes, text: str, signature: str) -> bool:
    expected = hmac.digest(signing_key, text.encode(), "sha256").hex()
    return hmac.compare_digest(expected.encode(), signature.encode())


def read_claim(request: Request, target: Target, now: float) -> Claim | None:
    """Whom a request says it is of; None where it says nothing in this way.

    :param now: seconds since 1970.
    :raises S3Error: where it says it badly, too early or too late.
    """
    header = request.headers.get("authorization")
    if header is not None and header.startswith("AWS4-"):
        return _by_header(request, target, header, now)
    if "X-Amz-Algorithm" in target:
        return _by_query(request, target, now)
    if (header is not None and header.startswith("AWS ")) or "AWSAccessKeyId" in target:
        raise not_there("signature version 2 (in boto3, Config(signature_version='s3v4') is 4)")
    return None


def _by_header(request: Request, target: Target, header: str, now: float) -> Claim:
    algorithm, _, rest = header.partition(" ")
    if algorithm != ALGORITHM:
        raise not_there(f"the signature {algorithm[:40]}")
    fields = dict(field.strip().partition("=")[::2] for field in rest.split(","))
    credential = _CREDENTIAL.fullmatch(fields.get("Credential", ""))
    if credential is None or credential[4] != "s3":
        raise S3Error(
            "AuthorizationHeaderMalformed",
            "Credential is ACCESS_KEY/YYYYMMDD/REGION/s3/aws4_request",
        )
    payload = request.headers.get("x-amz-content-sha256")
    if payload is None:
        raise S3Error("InvalidRequest", "the header x-amz-content-sha256 is missing")
    signed_at = request.headers.get("x-amz-date") or _of_date(request.headers.get("date"))
    skew_seconds = abs(now - _seconds(signed_at, credential[2]))
    if skew_seconds > MAX_SKEW_SECONDS:
        raise S3Error(
            "RequestTimeTooSkewed",
            f"the clocks of sender and gateway are {skew_seconds / 60:.0f} minutes apart; set the"
            " one that is wrong",
            {
                "RequestTime": signed_at,
                "ServerTime": _iso(now),
                "MaxAllowedSkewMilliseconds": str(MAX_SKEW_SECONDS * 1000),
            },
        )
    return _claim(request, target, credential, fields, signed_at, payload)


def _by_query(request: Request, target: Target, now: float) -> Claim:
    def wrong(what: str) -> S3Error:
        return S3Error("AuthorizationQueryParametersError", what)

    algorithm = target.get("X-Amz-Algorithm")
    if algorithm != ALGORITHM:
        raise not_there(f"the signature {algorithm[:40]}")
    fields = {
        name: target.get(f"X-Amz-{name}") for name in ("Credential", "SignedHeaders", "Signature")
    }
    credential = _CREDENTIAL.fullmatch(fields["Credential"])
    if credential is None or credential[4] != "s3":
        raise wrong("X-Amz-Credential is ACCESS_KEY/YYYYMMDD/REGION/s3/aws4_request")
    expires = target.get("X-Amz-Expires")
    if not re.fullmatch("[0-9]{1,6}", expires) or not 0 < int(expires) <= MAX_EXPIRES_SECONDS:
        raise wrong(f"X-Amz-Expires is 1 to {MAX_EXPIRES_SECONDS} seconds")
    signed_at = target.get("X-Amz-Date")
    since = _seconds(signed_at, credential[2])
    if now < since - MAX_SKEW_SECONDS:
        raise S3Error("AccessDenied", "this link is not valid yet", {"ServerTime": _iso(now)})
    if now > since + int(expires):
        details = {"Expires": _iso(since + int(expires)), "ServerTime": _iso(now)}
        raise S3Error("AccessDenied", "this link has expired", details)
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
            raise not_there(payload[:80])
        raise S3Error("InvalidArgument", f"x-amz-content-sha256 is an SHA-256 or {UNSIGNED}")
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
    """Whoever sees a request could send it elsewhere, or with other headers, were they not signed.

    :raises S3Error: which names them.
    """
    wanted = {name for name, _ in headers if name.startswith("x-amz-")} | {"host"}
    if missing := sorted(wanted.difference(names)):
        raise S3Error(
            "AccessDenied",
            "there are headers that were not signed",
            {"HeadersNotSigned": ", ".join(missing)},
        )


def _canonical(request: Request, target: Target, names: list[str], payload: str) -> bytes:
    """The request as both ends write it, whatever was percent-encoded on the way."""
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


@lru_cache(maxsize=16)  # many requests have the same second, and reading it takes a while
def _seconds(signed_at: str, date: str) -> int:
    """:raises S3Error: where it is no time, or not of that date."""
    try:
        if len(signed_at) != len("YYYYMMDDThhmmssZ"):
            raise ValueError
        seconds = timegm(strptime(signed_at, _TIME))
    except ValueError:
        raise S3Error("AccessDenied", "X-Amz-Date is YYYYMMDDThhmmssZ") from None
    if not signed_at.startswith(date):
        raise S3Error("AccessDenied", "X-Amz-Date and the date of the credential are not one day")
    return seconds


def _of_date(date: str | None) -> str:
    """What the header Date says, which some sign instead; empty where it says nothing."""
    parsed = parsedate(date) if date else None
    try:
        return strftime(_TIME, parsed) if parsed else ""
    except (ValueError, OverflowError):  # the 32nd, say
        return ""


def _iso(seconds: float) -> str:
    return strftime("%Y-%m-%dT%H:%M:%SZ", gmtime(seconds))
