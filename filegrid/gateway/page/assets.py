"""What the page consists of, as a browser gets it: the files beside this module."""

from __future__ import annotations

from hashlib import sha256
from importlib.resources import files
from typing import NamedTuple

from filegrid.gateway.page.json_api import NO_GUESS, OWN
from filegrid.http.messages import Answer, HttpError, Request

_TYPES = {
    "css": "text/css; charset=utf-8",
    "html": "text/html; charset=utf-8",
    "js": "text/javascript; charset=utf-8",
    "svg": "image/svg+xml",
    "txt": "text/plain; charset=utf-8",
}

POLICY = "; ".join(
    [
        "default-src 'none'",
        "script-src 'self'",
        "style-src 'self'",
        "img-src 'self'",
        "media-src 'self'",
        "frame-src 'self'",  # a PDF, in the browser's own viewer
        "connect-src 'self'",
        "form-action 'self'",
        "base-uri 'none'",
        "frame-ancestors 'none'",
        "require-trusted-types-for 'script'",  # text cannot become markup, not even by a bug
        "trusted-types 'none'",
    ]
)


class Part(NamedTuple):
    kind: str
    data: bytes
    tag: str

    def answer(self, request: Request) -> Answer:
        """:raises HttpError: 405 for all but reading."""
        if request.method not in ("GET", "HEAD"):
            raise HttpError(405, "this is a page: GET it", [("Allow", "GET, HEAD")])
        headers = [
            ("Content-Type", self.kind),
            ("ETag", self.tag),
            ("Cache-Control", "no-cache"),  # after an upgrade all parts are of one release
            ("Content-Security-Policy", POLICY),
            NO_GUESS,
            *OWN,
        ]
        if request.headers.get("if-none-match") == self.tag:
            return Answer(status=304, headers=headers)
        return Answer(headers=headers, body=self.data)


def read_parts() -> dict[str, Part]:
    """By their names."""
    parts = {}
    for file in (files(__package__) / "static").iterdir():
        data = file.read_bytes()
        kind = _TYPES[file.name.rpartition(".")[2]]
        parts[file.name] = Part(kind, data, f'"{sha256(data).hexdigest()[:32]}"')
    return parts
