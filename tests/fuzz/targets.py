"""Fuzz targets. Each takes arbitrary bytes, and raises only if a parser has a bug."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import NamedTuple
from xml.etree import ElementTree

from filegrid.errors import InvalidPath
from filegrid.gateway import conditions
from filegrid.gateway.files import path_of
from filegrid.gateway.s3 import xml_documents
from filegrid.gateway.s3.chunked import ChunkedBody
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.signature import SignatureChain, read_claim
from filegrid.gateway.s3.target import read_target
from filegrid.http.messages import HttpError, Request
from filegrid.http.parser import END, Head, Parser, read_head

NOW = 1_700_000_000


def _split(data: bytes) -> list[bytes]:
    """Cut the input into about seven pieces, at places that depend on its length."""
    step = len(data) // 7 + 1
    return [data[at : at + step] for at in range(0, len(data), step)]


def http(data: bytes) -> None:
    """Check that the requests in a stream do not depend on how the stream is split."""
    assert _requests([data]) == _requests(_split(data))


def _requests(pieces: Sequence[bytes]) -> list[tuple[object, ...]]:
    parser, requests, body = Parser(), [], bytearray()
    with suppress(HttpError):
        for piece in pieces:
            parser.feed(piece)
            while (event := parser.next()) is not None:
                if isinstance(event, Head):
                    head, body = event, bytearray()
                    assert head.target.startswith(b"/") or head.target == b"*"
                elif event is END:
                    assert head.length in (None, len(body))
                    requests.append((head.method, head.target, list(head.headers), body))
                else:
                    assert isinstance(event, memoryview)
                    body += event
            assert parser.held_bytes == 0
    return requests


def _request(data: bytes) -> Request:
    head = read_head(data)
    return Request(method=head.method, target=head.target, headers=head.headers)


def headers(data: bytes) -> None:
    """Read the path, the conditions and the range of a request to ``/files``."""
    with suppress(HttpError):
        request = _request(data)
        with suppress(HttpError, InvalidPath):
            path_of(request.path)
        assert conditions.precondition_status(request.headers, '"1-a"', NOW, reads=True) in (
            None,
            304,
            412,
        )
        span = conditions.requested_span(request.headers, 100, '"1-a"', NOW)
        assert span is None or 0 <= span.start < span.end <= 100


def signature(data: bytes) -> None:
    """Check that the canonical request stays small, and that no input proves an unknown key."""
    with suppress(HttpError, S3Error):
        request = _request(data)
        if claim := read_claim(request, read_target(request.target), NOW):
            assert len(claim.canonical) <= 8 * len(data)
            claim.prove(b"unknown to the input")
            raise AssertionError("a forged signature was accepted")


class _AnySignature(SignatureChain):
    """Accepts every signature, so that inputs reach the code behind the check."""

    def _check(self, kind: str, digests: str, signature: str) -> None:
        pass


def chunked(data: bytes) -> None:
    """Check that an ``aws-chunked`` body decodes alike however it is split."""
    for chain in (None, _AnySignature(b"", "", "", "")):
        assert _decoded([data], chain) == _decoded(_split(data), chain)


def _decoded(pieces: Sequence[bytes], chain: SignatureChain | None) -> object:
    body, content = ChunkedBody(chain, trailer=True), bytearray()
    try:
        for piece in pieces:
            for decoded in body.feed(piece):
                content += decoded
    except S3Error as error:
        return error.code
    return content, body.fields, body.is_whole


def xml(data: bytes) -> None:
    """Check that an accepted document has the text that ElementTree finds in it."""
    try:
        root = xml_documents.parse(data, "Delete")
    except S3Error:
        return
    if len(data) < 4096:  # ElementTree needs quadratic memory for namespaces
        with suppress(ElementTree.ParseError):  # it also rejects undeclared prefixes
            assert list(root.itertext()) == list(ElementTree.fromstring(data).itertext())


class Target(NamedTuple):
    """A check, and valid inputs to mutate."""

    check: Callable[[bytes], None]
    seeds: Sequence[bytes]


_SIGNED = b";chunk-signature=" + b"0" * 64
_SCOPE = b"key/20231114/r/s3/aws4_request"

TARGETS = {
    "http": Target(
        http,
        [
            b"PUT /a?b HTTP/1.1\r\nHost: g\r\nConnection: a, close\r\nContent-Length: 2\r\n\r\nhi",
            b"PUT https://g/a HTTP/1.1\r\nHost: g\r\nExpect: 100-continue\r\n"
            b"Transfer-Encoding: chunked\r\n\r\n2 ;a=b\r\nhi\r\n0\r\nA: b\r\n\r\n",
        ],
    ),
    "headers": Target(
        headers,
        [
            b'GET /a%20b HTTP/1.0\r\nIf-Match: "1-a", b\r\nIf-None-Match: a, W/"b"\r\n'
            b'Range: bytes=1-5\r\nIf-Range: "1-a"',
            b"GET /a HTTP/1.0\r\nIf-Modified-Since: Tue, 14 Nov 2023 22:13:20 GMT\r\n"
            b"If-Unmodified-Since: Tuesday, 14-Nov-23 22:13:20 +0100\r\nRange: bytes=-5",
        ],
    ),
    "signature": Target(
        signature,
        [
            b"GET /b/k?a=b HTTP/1.1\r\nHost: g\r\nDate: Tue, 14 Nov 2023 22:13:20 GMT\r\n"
            b"x-amz-content-sha256: UNSIGNED-PAYLOAD\r\nAuthorization: AWS4-HMAC-SHA256 "
            b"Credential=%s, SignedHeaders=date;host;x-amz-content-sha256, Signature=0" % _SCOPE,
            b"GET /b/k?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=%s&X-Amz-Expires=60"
            b"&X-Amz-Date=20231114T221320Z&X-Amz-SignedHeaders=host&X-Amz-Signature=0 HTTP/1.1\r\n"
            b"Host: g" % _SCOPE,
        ],
    ),
    "chunked": Target(
        chunked,
        [
            b"2\r\nhi\r\n0\r\nx-amz-checksum-crc32:AAAAAA==\n\r\n\r\n",
            b"2%s\r\nhi\r\n0%s\r\na:b\r\nx-amz-trailer-signature:0\r\n\r\n" % (_SIGNED, _SIGNED),
        ],
    ),
    "xml": Target(
        xml,
        [
            b'<?xml version="1.0" encoding="UTF-8"?><Delete xmlns="urn:a"><Object>'
            b"<Key>a&amp;&#13;b</Key></Object><!-- c --><Quiet/></Delete>",
            b'<s:Delete xmlns:s="urn:a"><s:Key a="b"><![CDATA[<]]></s:Key><?a b?></s:Delete>',
        ],
    ),
}


def stretched(data: bytes, start: int, length: int, size: int) -> bytes:
    """Repeat `length` bytes at `start` until the input has about `size` bytes.

    Coverage does not reward long repetitions, so a fuzzer rarely finds quadratic time by itself.
    """
    run = data[start : start + length]
    return data[:start] + run * (max(0, size - len(data)) // max(1, len(run))) + data[start:]
