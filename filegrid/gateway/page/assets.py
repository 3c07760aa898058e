"""Serve the web page's static files."""

from __future__ import annotations

from hashlib import sha256
from importlib.resources import files
from typing import NamedTuple

from filegrid.gateway.page.json_api import NO_SNIFF, SAME_ORIGIN
from filegrid.http.messages import Answer, HttpError, Request

_TYPES = {
    "css": "text/css; charset=utf-8",
    "html": "text/html; charset=utf-8",
    "js": "text/javascript; charset=utf-8",
    "svg": "image/svg+xml",
    "txt": "text/plain; charset=utf-8",
}

CONTENT_SECURITY_POLICY = "; ".join(
    [
        "default-src 'none'",
        "script-src 'self'",
        "style-src 'self'",
        "img-src 'self'",
        "media-src 'self'",
        "frame-src 'self'",  # for PDFs in the browser's viewer
        "connect-src 'self'",
        "form-action 'self'",
        "base-uri 'none'",
        "frame-ancestors 'none'",
        "require-trusted-types-for 'script'",  # even a bug cannot turn text into markup
        "trusted-types 'none'",
    ]
)


class Asset(NamedTuple):
    kind: str
    data: bytes
    tag: str

    def answer(self, request: Request) -> Answer:
        """Respond with this file, or with 304 if the browser has it cached.

        :raises HttpError: 405 unless the method is GET or HEAD.
        """
        if request.method not in ("GET", "HEAD"):
            raise HttpError(
                405,
                "method not allowed; use GET or HEAD for the web page",
                [("Allow", "GET, HEAD")],
            )
        headers = [
            ("Content-Type", self.kind),
            ("ETag", self.tag),
            ("Cache-Control", "no-cache"),  # never mix the files of two releases
            ("Content-Security-Policy", CONTENT_SECURITY_POLICY),
            NO_SNIFF,
            *SAME_ORIGIN,
        ]
        if request.headers.get("if-none-match") == self.tag:
            return Answer(status=304, headers=headers)
        return Answer(headers=headers, body=self.data)


def load_assets() -> dict[str, Asset]:
    """Load the static files, keyed by file name."""
    assets = {}
    for file in (files(__package__) / "static").iterdir():
        data = file.read_bytes()
        kind = _TYPES[file.name.rpartition(".")[2]]
        assets[file.name] = Asset(kind, data, f'"{sha256(data).hexdigest()[:32]}"')
    return assets
