"""``/files/PATH``: a file or folder of the grid over plain HTTPS.

=========================  =======================================================================
GET, HEAD a file           its bytes; ranges and conditions as in RFC 9110
GET, HEAD a folder         JSON of what is in it, as `filegrid ls --json` prints it; with
                           ``?archive=tar`` or ``zip`` all that is below it
PUT a file                 makes or replaces it once its last byte is stored; folders above it are
                           made where they are missing
PUT a path with / at its   makes a folder
end
DELETE                     removes a file or an empty folder; with ``?recursive=yes`` a full one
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
from filegrid.gateway.conditions import http_date, wanted_span
from filegrid.gateway.content_types import BINARY, type_of
from filegrid.gateway.streams import WHOLE_BYTES, body_of
from filegrid.gateway.upload_expiry import Expiry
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

SHOWN = re.compile(
    r"(text/plain|application/pdf|(image|audio|video)/(?![\w.+-]*xml)[\w.+-]+)(; ?charset=[\w-]+)?",
    re.ASCII | re.IGNORECASE,
)
"""Types that a browser shows without running anything of the file. Others it only saves: a page
that somebody stored would act here for whoever opens it."""

T = TypeVar("T")

ClientFor = Callable[[Request], Coroutine[Deferred[Any], Any, GridClient]]


class Files:
    """:param client_for: the grid as whoever sent a request may use it."""

    def __init__(self, client_for: ClientFor) -> None:
        self._client_for = client_for
        self._expiry = Expiry()

    async def answer(self, request: Request) -> Answer:
        """:raises HttpError, GridError: why it is not done."""
        client = await self._client_for(request)
        path = path_of(request.path.removeprefix(TOP))
        await self._expiry.look(client, path)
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
            return await _take_file(client, request, path)
        if request.method == "DELETE":
            return await _remove(client, request, path)
        raise HttpError(405, f"here are {METHODS}", [("Allow", METHODS)])


def path_of(raw: bytes) -> str:
    """The grid path that is meant by a part of a target, which is percent-encoded UTF-8.

    :raises HttpError: 400 where it is something else.
    :raises InvalidPath: where the grid has no such paths; none is changed into another.
    """
    if _BROKEN.search(raw):
        raise HttpError(400, "in a path, % is written %25")
    try:
        text = unquote_to_bytes(raw).decode()
    except UnicodeDecodeError:
        raise HttpError(400, "a path is percent-encoded UTF-8") from None
    return join_path(split_path(text or "/"))


def tag_of(stat: Stat) -> str:
    """Changes with every change of the file; and if the grid was restored, with its contents."""
    return f'"{stat.version:x}-{stat.digest[:16]}"'


async def send_file(client: GridClient, request: Request, path: str) -> Answer:
    """What GET and HEAD of a file say, with ranges and conditions.

    :raises IsAFolder: where it is one.
    """
    content = await client.open_read(path)
    stat = content.stat
    tag = tag_of(stat)
    headers = [("ETag", tag), ("Last-Modified", http_date(stat.mtime)), ("Accept-Ranges", "bytes")]
    ended = conditions.failed(request.headers, tag, stat.mtime, reads=True)
    if ended == 304:
        return Answer(status=304, headers=headers)
    if ended is not None:
        raise _changed(path)
    headers += _described(stat.name, type_of(stat) or BINARY)
    if request.method == "HEAD":
        return Answer(headers=headers, length=stat.size)
    span = wanted_span(request.headers, stat.size, tag, stat.mtime)
    start, end = span or (0, stat.size)
    if span is not None:
        headers.append(("Content-Range", f"bytes {start}-{end - 1}/{stat.size}"))
    body = await body_of(content, start, end)
    return Answer(status=206 if span else 200, headers=headers, body=body, length=end - start)


def _described(name: str, kind: str) -> list[tuple[str, str]]:
    """Return the headers that give the type of a download, and the name to save it under."""
    place = "inline" if SHOWN.fullmatch(kind) else "attachment"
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
    return Answer(headers=kind, body=_listed(client, path, page, after))


async def send_archive(client: GridClient, request: Request, path: str, archive: str) -> Answer:
    """Answer with a folder and everything below it as one file.

    :param archive: one of `ARCHIVES`.
    :raises HttpError: 400 for another format, or if the path is a file.
    """
    if archive not in ARCHIVES:
        raise HttpError(400, f"archive is one of {', '.join(ARCHIVES)}")
    with suppress(IsAFolder):
        await client.open_read(path)
        raise HttpError(400, "only a folder can be sent as an archive; omit ?archive for a file")
    top = await client.stat(path)
    if is_folder_cached(request, path):
        return Answer(status=304)
    content_type, make = ARCHIVES[archive]
    headers = _described(f"{top.name or 'files'}.{archive}", content_type)
    return Answer(headers=[*headers, ("Accept-Ranges", "none")], body=make(client, top))


def is_folder_cached(request: Request, path: str) -> bool:
    """Evaluate the conditions of a read of an existing folder. True means 304.

    :raises HttpError: 412 if a condition fails, or 400 if it cannot be evaluated.
    """
    status = conditions.failed_for_folder(request.headers, reads=True)
    if status == 412:
        raise _changed(path)
    return status == 304


async def _listed(
    client: GridClient, path: str, page: Sequence[Stat], after: str | None
) -> AsyncGenerator[Bytes, None]:
    """One JSON array, a page of the folder at a time."""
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
        raise HttpError(400, "a path that ends with / is a folder, and has no body")
    await options.verified_body(request).next()
    there = await _there(client, request, path) if _has_condition(request) else None
    if there is not None and there.is_folder:
        return Answer(status=201)
    if request.headers.get("if-none-match") == "*":
        try:  # without `parents`, mkdir fails if another request was faster
            await with_parents(client, path, lambda: client.mkdir(path))
        except AlreadyExists:
            raise _changed(path) from None
    else:
        await client.mkdir(path, parents=True)
    return Answer(status=201)


async def _take_file(client: GridClient, request: Request, path: str) -> Answer:
    options.parameters(request)
    options.check_write(request.headers)
    body = options.verified_body(request)
    there = await _there(client, request, path)
    if there is not None and there.is_folder:
        raise IsAFolder("this is a folder", path)
    if_version = _known_version(request, there)
    choices: dict[str, Any] = {
        "overwrite": there is not None or not _has_condition(request),
        "if_version": if_version,
        "content_type": from_header(request.headers.get("content-type") or ""),
    }
    try:
        stat = await _store(client, path, body, choices)
    except (AlreadyExists, VersionConflict):
        if _has_condition(request):
            raise _changed(path) from None
        raise
    return Answer(status=201 if there is None else 200, headers=[("ETag", tag_of(stat))])


async def _store(client: GridClient, path: str, body: Body, choices: dict[str, Any]) -> Stat:
    """Bytes go to chunk servers while more come; nothing is published of a body that breaks off."""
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
    """Do `work`, again once the folders above the path were made where they were missing."""
    try:
        return await work()
    except NoSuchPath:
        await client.mkdir(join_path(split_path(path)[:-1]), parents=True)
        return await work()


async def _remove(client: GridClient, request: Request, path: str) -> Answer:
    asked = options.parameters(request, "recursive")
    recursive = options.boolean("recursive", asked.get("recursive", "no"))
    options.check_write(request.headers)
    there = await _there(client, request, path)
    if_version = _known_version(request, there)
    await client.remove(path, recursive=recursive, if_version=if_version)
    return Answer(status=204)


async def read_as(client: GridClient, stat: Stat) -> Stat:
    """What is read under the same path: of a symbolic link, that to which it leads."""
    return (await client.open_read(stat.path)).stat if stat.kind == "link" else stat


async def _there(client: GridClient, request: Request, path: str) -> Stat | None:
    """What has the path.

    :raises HttpError: 412 where it is not what the request supposes.
    """
    try:
        found = await client.stat(path)
    except NoSuchPath:
        found = None
    seen = found
    if found is not None and _has_condition(request):
        with suppress(NoSuchPath):
            seen = await read_as(client, found)
    if seen is not None and seen.is_folder:
        status = conditions.failed_for_folder(request.headers, reads=False)
    else:
        tag, modified = (tag_of(seen), seen.mtime) if seen else (None, 0.0)
        status = conditions.failed(request.headers, tag, modified, reads=False)
    if status is not None:
        raise _changed(path)
    return found


def _has_condition(request: Request) -> bool:
    return any(name in request.headers for name in options.CONDITIONS)


def _known_version(request: Request, there: Stat | None) -> int | None:
    """The only version that may be changed, where the request has a condition that it meets."""
    return there.version if there is not None and _has_condition(request) else None


def _changed(path: str) -> HttpError:
    return HttpError(412, f"{path}: it is not what the request's conditions suppose")
