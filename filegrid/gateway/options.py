"""Query parameters and headers of plain HTTPS requests: each option is honoured or rejected."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Iterator
from urllib.parse import parse_qsl

from filegrid.http.messages import Body, Headers, HttpError, Request
from filegrid.runtime import Bytes

CONDITIONS = ("if-match", "if-none-match", "if-unmodified-since")
"""The conditional headers that apply to writes."""

_CACHE_BUSTER = "_"
"""The dummy query parameter that JavaScript libraries add to bypass caches. The gateway ignores
it.
"""

_BOOLEANS = {"yes": True, "true": True, "1": True, "no": False, "false": False, "0": False}

_PARTIAL = ("content-range", "range", "upload-offset", "x-update-range")
"""Headers that ask to write part of a file, as `curl -C -` does. They are rejected, because the
gateway would replace the whole file with that part.
"""

_FOREIGN = ("if", "overwrite", "x-http-method-override")
"""Headers of WebDAV and other protocols that change what a write means."""

_DIGEST_HEADERS = ("content-md5", "content-digest", "repr-digest", "digest")
_ALGORITHMS = {"md5": "md5", "sha": "sha1", "sha-256": "sha256", "sha-512": "sha512"}
"""The hashlib name of each digest algorithm, keyed by its name in RFC 9530 and RFC 3230."""


def parameters(request: Request, *known: str, ignore_unknown: bool = False) -> dict[str, str]:
    """Return the `known` query parameters that a request has.

    :raises HttpError: 400 if one is repeated, or if the query has any other parameter.
    """
    found: dict[str, str] = {}
    for name, value in parse_qsl(request.query.decode("latin-1"), keep_blank_values=True):
        if name in found:
            raise HttpError(400, f"the query parameter {name} is given more than once")
        if name in known:
            found[name] = value
        elif name != _CACHE_BUSTER and not ignore_unknown:
            takes = " and ".join(known) or "no parameters"
            raise HttpError(400, f"unknown parameter {name[:60]!r}; this request takes {takes}")
    return found


def boolean(name: str, value: str) -> bool:
    """Parse the value of a yes-or-no parameter.

    :raises HttpError: 400 if it is neither.
    """
    if value.lower() not in _BOOLEANS:
        raise HttpError(400, f"{name} must be yes or no, not {value[:60]!r}")
    return _BOOLEANS[value.lower()]


def check_write(headers: Headers) -> None:
    """Reject a write whose headers ask for something that the gateway does not do.

    :raises HttpError: 415 for a content coding, and 501 for other options.
    """
    for name, value in headers:
        if name in _PARTIAL:
            raise HttpError(501, f"partial writes ({name}) are not supported; send the whole file")
        if name in _FOREIGN:
            raise HttpError(501, f"the header {name} is not supported")
        if name.startswith("x-amz-"):
            raise HttpError(501, f"the header {name[:60]} is supported only in signed S3 requests")
        if name == "trailer" and any(one in value.lower() for one in _DIGEST_HEADERS):
            raise HttpError(501, "a digest in a trailer is not supported; send it as a header")
        if name == "content-encoding" and value.lower() not in ("", "identity"):
            raise HttpError(
                415,
                "Content-Encoding is not supported; send the body uncompressed, or omit the header"
                " to store the compressed bytes",
                [("Accept-Encoding", "identity")],
            )


def reject_conditions(headers: Headers, *names: str, reason: str) -> None:
    """Reject a request that has one of the conditional headers `names`.

    :raises HttpError: 400, with `reason`.
    """
    for name in names:
        if name in headers:
            raise HttpError(400, f"{name.title()} is not supported here because {reason}")


def verified_body(request: Request) -> Body:
    """Return the request body, wrapped so that reading it to the end raises an error if it does not
    match a digest header such as Content-MD5.

    :raises HttpError: 400 if such a header is malformed or names an unknown algorithm.
    """
    digests = set(_digests(request.headers))
    return _VerifiedBody(request.body, digests) if digests else request.body


def _digests(headers: Headers) -> Iterator[tuple[str, bytes]]:
    """Yield the algorithm and the value of each digest that the headers state."""
    for header in _DIGEST_HEADERS:
        for value in headers.all(header):
            for item in [f"md5={value}"] if header == "content-md5" else value.split(","):
                name, _, text = item.strip().partition("=")
                algorithm = _ALGORITHMS.get(name.lower())
                if algorithm is None:
                    known = ", ".join(_ALGORITHMS)
                    raise HttpError(400, f"unknown digest {name[:60]!r}; use one of {known}")
                try:
                    digest = base64.b64decode(text.strip(":"), validate=True)
                except ValueError:
                    digest = b""
                if len(digest) != hashlib.new(algorithm, usedforsecurity=False).digest_size:
                    raise HttpError(400, f"{header} is not a base64-encoded {name} digest")
                yield algorithm, digest


class _VerifiedBody:
    """A body that is hashed while it is read, and compared with `digests` at its end."""

    def __init__(self, body: Body, digests: set[tuple[str, bytes]]) -> None:
        self.length = body.length
        self._body = body
        self._digests = digests
        self._hashes = {name: hashlib.new(name, usedforsecurity=False) for name, _ in digests}

    async def next(self) -> Bytes:
        if piece := await self._body.next():
            for one in self._hashes.values():
                one.update(piece)
        elif any(self._hashes[name].digest() != digest for name, digest in self._digests):
            raise HttpError(400, "the body does not match its digest, and was not stored")
        return piece
