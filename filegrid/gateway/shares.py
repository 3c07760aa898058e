"""Serve share links at ``/share/TOKEN/...``. A link gives access to one file or folder only.

===========================  =====================================================================
GET, HEAD a file             Return its bytes, as ``/files`` does.
GET, HEAD a folder           Return an HTML listing, or the tree with ``?archive=zip`` or ``tar``.
PUT a name in a folder       Add a file through an upload link. If the name is in use, the new
                             file gets another name.
===========================  =====================================================================

The heads enforce a link's permissions. Responses never reveal grid paths or user names.
"""

from __future__ import annotations

import secrets
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace

from filegrid.auth.access_keys import encode_link
from filegrid.client import GridClient, Share
from filegrid.errors import (
    AlreadyExists,
    GridError,
    IsAFolder,
    NoSuchPath,
    NotPermitted,
)
from filegrid.gateway import options
from filegrid.gateway.files import is_folder_cached, path_of, send_archive, send_file
from filegrid.gateway.page import share_pages
from filegrid.http.messages import Answer, HttpError, Request, from_header
from filegrid.http.statuses import status_of
from filegrid.model import UPLOADS, join_path, split_path

_STEM_BYTES = 230
"""The maximum length of a name's stem, so that a number and an extension fit into 255 bytes."""

_EXTENSION_BYTES = 10

_MAX_NUMBERED = 9
"""The highest number appended to a duplicate name. Further duplicates get a random suffix."""

_HEADERS = [
    ("Referrer-Policy", "no-referrer"),  # the URL is the secret
    ("X-Robots-Tag", "noindex"),
    ("Cache-Control", "private, no-cache"),  # a removed link must stop working
]

_MESSAGES = {
    400: "the file name is not valid",
    404: "this link or file is no longer available; ask the sender for a new link",
    410: "the file was changed during the transfer; try again",
    503: "the files are temporarily unavailable; try again soon",
    504: "the files are temporarily unavailable; try again soon",
    507: "there is not enough space for the file; contact the sender of the link",
}


class ShareLinks:
    """The request handler for ``/share``.

    :param client: the gateway's own client.
    """

    def __init__(self, client: GridClient) -> None:
        self._client = client

    async def answer(self, request: Request) -> Answer:
        """Handle a request for a share link.

        :raises HttpError: if the request fails. The message reveals nothing about the grid.
        """
        token, _, rest = request.path.removeprefix(b"/share/").partition(b"/")
        client = self._client.acting_for(encode_link(token.decode("latin-1")))
        try:
            (share,) = await client.shares()
            names = split_path(path_of(b"/" + rest))
            if not share.path:
                raise NoSuchPath("the shared item is in the trash")
            if share.level == "add":
                answer = await _receive(client, share, request, names)
            else:
                answer = await _send(client, share, request, names)
        except GridError as error:
            answer = _failed(request, error)
        return replace(answer, headers=[*answer.headers, *_HEADERS])


async def _send(client: GridClient, share: Share, request: Request, names: Sequence[str]) -> Answer:
    if request.method not in ("GET", "HEAD"):
        methods = [("Allow", "GET, HEAD")]
        raise HttpError(405, "this link is read-only; ask the sender for an upload link", methods)
    path = share.path
    if share.kind == "folder":
        path = join_path([*split_path(path), *names])
    # Mail programs and social networks add tracking parameters to the links that people click.
    archive = options.parameters(request, "archive", ignore_unknown=True).get("archive")
    try:
        if archive is not None:
            return await send_archive(client, request, path, archive)
        with suppress(IsAFolder):
            return await send_file(client, request, path)
        if is_folder_cached(request, path):
            return Answer(status=304)
    except HttpError as error:
        if error.status == 412:  # its message has the path in the grid
            raise HttpError(412, "the conditions of the request are not met") from None
        raise
    top = b"/".join(request.path.split(b"/")[:3]).decode()
    own = share.path.rpartition("/")[2] or "files"
    page = share_pages.listing(client, path, f"{top}/", [own, *names])
    return Answer(headers=share_pages.HEADERS, body=page)


async def _receive(
    client: GridClient, share: Share, request: Request, names: Sequence[str]
) -> Answer:
    """Handle an upload link: show its form, or store a file under a name that is not in use."""
    if request.method in ("GET", "HEAD") and not names:
        if options.parameters(request, "archive", ignore_unknown=True):
            raise HttpError(405, "this link is for adding files only", [("Allow", "PUT")])
        folder = await client.stat(share.path)  # fails if the link's creator lost access
        return Answer(headers=share_pages.HEADERS, body=share_pages.upload_page(folder.name))
    if request.method != "PUT":
        raise HttpError(
            405, "this link only accepts uploads with PUT", [("Allow", "GET, HEAD, PUT")]
        )
    if len(names) != 1 or request.path.endswith(b"/"):
        raise HttpError(
            400,
            "the URL must end with a file name; with 'curl -T', end it with / and curl adds the "
            "name",
        )
    if names[0] == UPLOADS:  # a file with this name would block all multipart uploads
        raise HttpError(400, _MESSAGES[400])
    options.parameters(request)
    options.check_write(request.headers)
    # If-None-Match is always met, because the file gets a name that is free.
    options.reject_conditions(
        request.headers, "if-match", "if-unmodified-since", reason="this link never replaces a file"
    )
    body = options.verified_body(request)
    tried = _names(names[0])
    kind = from_header(request.headers.get("content-type") or "")
    upload = await client.open_write(_within(share.path, next(tried)), content_type=kind)
    try:
        while piece := await body.next():
            await upload.write(piece)
        path = None
        while True:
            try:
                await upload.publish(path=path)
                break
            except (AlreadyExists, IsAFolder):
                path = _within(share.path, next(tried))
    except Exception:
        await upload.abort()
        raise
    return Answer(status=201, headers=[("Content-Type", "text/plain")], body=b"received\n")


def _within(folder: str, name: str) -> str:
    return join_path([*split_path(folder), name])


def _names(name: str) -> Iterator[str]:
    """Yield candidate names for an upload: the original, then numbered ones, then random ones."""
    yield name
    stem, dot, kind = name.rpartition(".")
    if not stem or len(kind.encode()) > _EXTENSION_BYTES:
        stem, dot, kind = name, "", ""
    stem = stem.encode()[:_STEM_BYTES].decode(errors="ignore")
    for count in range(2, _MAX_NUMBERED + 1):
        yield f"{stem} ({count}){dot}{kind}"
    while True:
        yield f"{stem} ({secrets.token_hex(4)}){dot}{kind}"


def _failed(request: Request, error: GridError) -> Answer:
    """Report a grid error to an anonymous user, without details about the grid."""
    status = 404 if isinstance(error, NotPermitted) else status_of(error)
    if status == 404 and "text/html" in (request.headers.get("accept") or ""):
        return Answer(status=404, headers=share_pages.HEADERS, body=share_pages.expired_page())
    raise HttpError(status, _MESSAGES.get(status, "the request failed"), _HEADERS) from error
