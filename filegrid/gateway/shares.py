"""``/share/TOKEN/...``: a file or folder for whoever has its link, and nothing else.

===========================  =====================================================================
GET, HEAD a file             as below ``/files``
GET, HEAD a folder           a page that lists it; with ``?archive=zip`` or ``tar`` all below it
PUT a name in a folder       adds a file, where the link is for that. One that is there already
                             stays, and the new one gets another name
===========================  =====================================================================

The heads decide what a link opens. Whoever has it learns no path of the grid, and nobody's name.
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
"""Of a name to which a number comes, and a type of up to `_TYPE_BYTES`: names have 255 at most."""

_TYPE_BYTES = 10

_COUNTED = 9
"""Files of one name that are numbered; more get a random one."""

_OWN = [
    ("Referrer-Policy", "no-referrer"),  # the address is the key
    ("X-Robots-Tag", "noindex"),
    ("Cache-Control", "private, no-cache"),  # a link that was removed is to open nothing
]

_WORDS = {
    400: "no file can have such a name",
    404: "nothing is here any more; ask whoever gave you the link",
    410: "it was changed meanwhile; begin again",
    503: "the files cannot be reached just now; try again soon",
    504: "the files cannot be reached just now; try again soon",
    507: "there is no room for it; tell whoever gave you the link",
}


class Shares:
    """:param client: the gateway's own."""

    def __init__(self, client: GridClient) -> None:
        self._client = client

    async def answer(self, request: Request) -> Answer:
        """:raises HttpError: why it is not done, in words that tell nothing of the grid."""
        token, _, rest = request.path.removeprefix(b"/share/").partition(b"/")
        client = self._client.acting_for(encode_link(token.decode("latin-1")))
        try:
            (share,) = await client.shares()
            names = split_path(path_of(b"/" + rest))
            if not share.path:
                raise NoSuchPath("it is in the trash")
            if share.level == "add":
                answer = await _take(client, share, request, names)
            else:
                answer = await _send(client, share, request, names)
        except GridError as error:
            answer = _failed(request, error)
        return replace(answer, headers=[*answer.headers, *_OWN])


async def _send(client: GridClient, share: Share, request: Request, names: Sequence[str]) -> Answer:
    if request.method not in ("GET", "HEAD"):
        methods = [("Allow", "GET, HEAD")]
        raise HttpError(405, "this link is for reading; ask for one to add files", methods)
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


async def _take(client: GridClient, share: Share, request: Request, names: Sequence[str]) -> Answer:
    """A new file, beside what is there."""
    if request.method in ("GET", "HEAD") and not names:
        if options.parameters(request, "archive", ignore_unknown=True):
            raise HttpError(405, "this link is for adding files only", [("Allow", "PUT")])
        folder = await client.stat(share.path)  # or its maker may add nothing any more
        return Answer(headers=share_pages.HEADERS, body=share_pages.upload_page(folder.name))
    if request.method != "PUT":
        raise HttpError(405, "this link is to add files, by PUT", [("Allow", "GET, HEAD, PUT")])
    if len(names) != 1 or request.path.endswith(b"/"):
        raise HttpError(400, "put a file, by its name: end the address with / and curl adds it")
    if names[0] == UPLOADS:  # a file there would keep all others from uploading large ones
        raise HttpError(400, _WORDS[400])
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
    """For one file after the other, until one is free; a random one always is."""
    yield name
    stem, dot, kind = name.rpartition(".")
    if not stem or len(kind.encode()) > _TYPE_BYTES:
        stem, dot, kind = name, "", ""
    stem = stem.encode()[:_STEM_BYTES].decode(errors="ignore")
    for count in range(2, _COUNTED + 1):
        yield f"{stem} ({count}){dot}{kind}"
    while True:
        yield f"{stem} ({secrets.token_hex(4)}){dot}{kind}"


def _failed(request: Request, error: GridError) -> Answer:
    """What a stranger is told."""
    status = 404 if isinstance(error, NotPermitted) else status_of(error)
    if status == 404 and "text/html" in (request.headers.get("accept") or ""):
        return Answer(status=404, headers=share_pages.HEADERS, body=share_pages.expired_page())
    raise HttpError(status, _WORDS.get(status, "it could not be done"), _OWN) from error
