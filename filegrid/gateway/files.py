"""The plain HTTPS API for files and folders, at ``/files/PATH``.

=========================  =======================================================================
GET, HEAD a file           Return its bytes. Ranges and preconditions follow RFC 9110.
GET, HEAD a folder         Return its listing as `filegrid ls --json` prints it, or the whole tree
                           with ``?archive=tar`` or ``?archive=zip``.
PUT a file                 Create or replace it once its last byte is stored. Missing parent
                           folders are created.
PUT a path ending in /     Create a folder.
DELETE                     Remove a file or an empty folder, or a tree with ``?recursive=yes``.
=========================  =======================================================================
"""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, Callable, Coroutine, Sequence
from contextlib import suppress
from json import dumps
from typing import Any, TypeVar
from urllib.parse import quote, unquote_to_bytes

from twisted.internet.defer import Deferred

from filegrid.client import GridClient, Stat
from filegrid.errors import AlreadyExists, IsAFolder, NoSuchPath, VersionConflict
from filegrid.gateway import conditions, options
from filegrid.gateway.archives import ARCHIVES
from filegrid.gateway.conditions import http_date, requested_span
from filegrid.gateway.content_types import BINARY, type_of
from filegrid.gateway.streams import WHOLE_BYTES, body_of
from filegrid.gateway.upload_expiry import UploadExpiry
from filegrid.http.messages import (
    Answer,
    Body,
    HttpError,
    Request,
    as_header,
    from_header,
    read_whole,
)
from filegrid.model import join_path, split_path
from filegrid.runtime import Bytes

TOP = b"/files"
METHODS = "GET, HEAD, PUT, DELETE"

_BROKEN = re.compile(rb"%(?![0-9A-Fa-f]{2})")

INLINE_TYPES = re.compile(
    r"(text/plain|application/pdf|(image|audio|video)/(?![\w.+-]*xml)[\w.+-]+)(; ?charset=[\w-]+)?",
    re.ASCII | re.IGNORECASE,
)
"""The media types that a browser displays without executing the file. All other types are sent as
attachments, because a stored HTML page would run with the viewer's session.
"""

T = TypeVar("T")

ClientFor = Callable[[Request], Coroutine[Deferred[Any], Any, GridClient]]


class FilesApi:
    """The request handler for ``/files``.

    :param client_for: returns a client that acts for the sender of a request.
    """

    def __init__(self, client_for: ClientFor) -> None:
        self._client_for = client_for
        self._expiry = UploadExpiry()

    async def answer(self, request: Request) -> Answer:
        """Handle a request for a file or folder.

        :raises HttpError, GridError: if the request fails.
        """
        client = await self._client_for(request)
        path = path_of(request.path.removeprefix(TOP))
        await self._expiry.scan(client, path)
        if request.method in ("GET", "HEAD"):
            archive = options.parameters(request, "archive").get("archive")
            if archive is not None:
                return await send_archive(client, request, path, archive)
            try:
                return await send_file(client, request, path)
            except IsAFolder:
                return await _send_folder(client, request, path)
        if request.method == "PUT" and request.path.endswith(b"/"):
            return await _make_folder(client, request, path)
        if request.method == "PUT":
            return await _put_file(client, request, path)
        if request.method == "DELETE":
            return await _remove(client, request, path)
        raise HttpError(405, f"method not allowed; use one of {METHODS}", [("Allow", METHODS)])


def path_of(raw: bytes) -> str:
    """Decode a percent-encoded UTF-8 URL path into a grid path.

    :raises HttpError: 400 if the encoding is invalid.
    :raises InvalidPath: if the result is not a valid grid path. It is never corrected silently.
    """
    if _BROKEN.search(raw):
        raise HttpError(400, "the path has an invalid percent escape; write a literal % as %25")
    try:
        text = unquote_to_bytes(raw).decode()
    except UnicodeDecodeError:
        raise HttpError(400, "the path must be percent-encoded UTF-8") from None
    return join_path(split_path(text or "/"))


def tag_of(stat: Stat) -> str:
    """Return a file's entity tag.

    The tag contains the version, and also the digest because a restored grid may reuse versions.
    """
    return f'"{stat.version:x}-{stat.digest[:16]}"'


async def send_file(client: GridClient, request: Request, path: str) -> Answer:
    """Respond to a GET or HEAD of a file, honouring ranges and preconditions.

    :raises IsAFolder: if the path is a folder.
    """
    content = await client.open_read(path)
    stat = content.stat
    tag = tag_of(stat)
    headers = [("ETag", tag), ("Last-Modified", http_date(stat.mtime)), ("Accept-Ranges", "bytes")]
    ended = conditions.precondition_status(request.headers, tag, stat.mtime, reads=True)
    if ended == 304:
        return Answer(status=304, headers=headers)
    if ended is not None:
        raise _precondition_failed(path)
    headers += _download_headers(stat.name, type_of(stat) or BINARY)
    if request.method == "HEAD":
        return Answer(headers=headers, length=stat.size)
    span = requested_span(request.headers, stat.size, tag, stat.mtime)
    start, end = span or (0, stat.size)
    if span is not None:
        headers.append(("Content-Range", f"bytes {start}-{end - 1}/{stat.size}"))
    body = await body_of(content, start, end)
    return Answer(status=206 if span else 200, headers=headers, body=body, length=end - start)


def _download_headers(name: str, kind: str) -> list[tuple[str, str]]:
    """Return the headers that give the type of a download, and the name to save it under."""
    place = "inline" if INLINE_TYPES.fullmatch(kind) else "attachment"
    # For clients without filename*. Some of them decode "%", or end the name at ";".
    plain = re.sub(r'[^ -~]|["\\%;]', "_", name)
    names = f"filename=\"{plain}\"; filename*=UTF-8''{quote(name, safe='')}"
    return [
        ("Content-Type", as_header(kind)),
        ("Content-Disposition", f"{place}; {names}"),
        ("X-Content-Type-Options", "nosniff"),
    ]


async def _send_folder(client: GridClient, request: Request, path: str) -> Answer:
    page, after = await client.list_page(path)
    if is_folder_cached(request, path):
        return Answer(status=304)
    kind = [("Content-Type", "application/json"), ("X-Content-Type-Options", "nosniff")]
    return Answer(headers=kind, body=_listing_json(client, path, page, after))


async def send_archive(client: GridClient, request: Request, path: str, archive: str) -> Answer:
    """Respond with a tar or zip archive of a folder and everything below it.

    :param archive: one of `ARCHIVES`.
    :raises HttpError: 400 for another format, or if the path is a file.
    """
    if archive not in ARCHIVES:
        raise HttpError(400, f"archive must be one of {', '.join(ARCHIVES)}")
    with suppress(IsAFolder):
        await client.open_read(path)
        raise HttpError(400, "only a folder can be sent as an archive; omit ?archive for a file")
    top = await client.stat(path)
    if is_folder_cached(request, path):
        return Answer(status=304)
    content_type, make = ARCHIVES[archive]
    headers = _download_headers(f"{top.name or 'files'}.{archive}", content_type)
    return Answer(headers=[*headers, ("Accept-Ranges", "none")], body=make(client, top))


def is_folder_cached(request: Request, path: str) -> bool:
    """Evaluate the preconditions of a folder read, and return whether to respond with 304 Not
    Modified.

    :raises HttpError: 412 if a condition fails, or 400 if it cannot be evaluated.
    """
    status = conditions.folder_precondition_status(request.headers, reads=True)
    if status == 412:
        raise _precondition_failed(path)
    return status == 304


async def _listing_json(
    client: GridClient, path: str, page: Sequence[Stat], after: str | None
) -> AsyncGenerator[Bytes, None]:
    """Stream a folder listing as one JSON array, one page at a time."""
    before = "[\n"
    while page:
        yield (before + ",\n".join(dumps(entry.document()) for entry in page)).encode()
        before = ",\n"
        page, after = await client.list_page(path, after) if after is not None else ([], None)
    yield b"\n]\n" if before == ",\n" else b"[]\n"


async def _make_folder(client: GridClient, request: Request, path: str) -> Answer:
    options.parameters(request)
    options.check_write(request.headers)
    if request.body.length != 0:
        raise HttpError(
            400, "a path that ends with / creates a folder, so the request must not have a body"
        )
    await options.verified_body(request).next()
    existing = await _checked_stat(client, request, path) if _has_condition(request) else None
    if existing is not None and existing.is_folder:
        return Answer(status=201)
    if request.headers.get("if-none-match") == "*":
        try:  # without `parents`, mkdir fails if another request was faster
            await with_parents(client, path, lambda: client.mkdir(path))
        except AlreadyExists:
            raise _precondition_failed(path) from None
    else:
        await client.mkdir(path, parents=True)
    return Answer(status=201)


async def _put_file(client: GridClient, request: Request, path: str) -> Answer:
    options.parameters(request)
    options.check_write(request.headers)
    body = options.verified_body(request)
    existing = await _checked_stat(client, request, path)
    if existing is not None and existing.is_folder:
        raise IsAFolder("this is a folder", path)
    if_version = _expected_version(request, existing)
    choices: dict[str, Any] = {
        "overwrite": existing is not None or not _has_condition(request),
        "if_version": if_version,
        "content_type": from_header(request.headers.get("content-type") or ""),
    }
    try:
        stat = await _write_file(client, path, body, choices)
    except (AlreadyExists, VersionConflict):
        if _has_condition(request):
            raise _precondition_failed(path) from None
        raise
    return Answer(status=201 if existing is None else 200, headers=[("ETag", tag_of(stat))])


async def _write_file(client: GridClient, path: str, body: Body, choices: dict[str, Any]) -> Stat:
    """Stream a request body into a file. If the body is cut short, nothing is published."""
    if body.length is not None and body.length <= WHOLE_BYTES:
        data = await read_whole(body, WHOLE_BYTES)
        return await with_parents(client, path, lambda: client.write_bytes(path, data, **choices))
    upload = await with_parents(client, path, lambda: client.open_write(path, **choices))
    try:
        while piece := await body.next():
            await upload.write(piece)
        return await upload.publish()
    except Exception:
        await upload.abort()
        raise


async def with_parents(
    client: GridClient, path: str, work: Callable[[], Coroutine[Deferred[Any], Any, T]]
) -> T:
    """Run `work`. If parent folders of `path` are missing, create them and run it again."""
    try:
        return await work()
    except NoSuchPath:
        await client.mkdir(join_path(split_path(path)[:-1]), parents=True)
        return await work()


async def _remove(client: GridClient, request: Request, path: str) -> Answer:
    asked = options.parameters(request, "recursive")
    recursive = options.boolean("recursive", asked.get("recursive", "no"))
    options.check_write(request.headers)
    existing = await _checked_stat(client, request, path)
    if_version = _expected_version(request, existing)
    await client.remove(path, recursive=recursive, if_version=if_version)
    return Answer(status=204)


async def follow_link(client: GridClient, stat: Stat) -> Stat:
    """Return the stat of the file that a read of this entry returns, following a symbolic link."""
    return (await client.open_read(stat.path)).stat if stat.kind == "link" else stat


async def _checked_stat(client: GridClient, request: Request, path: str) -> Stat | None:
    """Return the entry at `path`, or None, after checking the request's preconditions.

    :raises HttpError: 412 if a precondition fails.
    """
    try:
        found = await client.stat(path)
    except NoSuchPath:
        found = None
    seen = found
    if found is not None and _has_condition(request):
        with suppress(NoSuchPath):
            seen = await follow_link(client, found)
    if seen is not None and seen.is_folder:
        status = conditions.folder_precondition_status(request.headers, reads=False)
    else:
        tag, modified = (tag_of(seen), seen.mtime) if seen else (None, 0.0)
        status = conditions.precondition_status(request.headers, tag, modified, reads=False)
    if status is not None:
        raise _precondition_failed(path)
    return found


def _has_condition(request: Request) -> bool:
    return any(name in request.headers for name in options.CONDITIONS)


def _expected_version(request: Request, existing: Stat | None) -> int | None:
    """Return the file version that a conditional write expects to replace, or None if the request
    has no precondition or the file does not exist.
    """
    return existing.version if existing is not None and _has_condition(request) else None


def _precondition_failed(path: str) -> HttpError:
    return HttpError(412, f"{path}: a precondition of the request failed")
