"""Objects: reading, writing, copying and removing them, one or many."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any
from xml.etree.ElementTree import Element

from filegrid.client import Content, GridClient, Stat, Window
from filegrid.errors import (
    GridError,
    IsAFolder,
    NoSuchPath,
    NotAFolder,
    VersionConflict,
)
from filegrid.gateway.files import INLINE_TYPES, follow_link
from filegrid.gateway.s3.buckets import require_bucket
from filegrid.gateway.s3.call import S3Call, iso, xml
from filegrid.gateway.s3.checksums import PREFIX, elements, requested_algorithm, type_of
from filegrid.gateway.s3.conditions import (
    DeleteConditions,
    check_read,
    check_source,
    has_tag,
    precondition_failed,
    read_span,
)
from filegrid.gateway.s3.errors import S3Error, not_there, of_grid
from filegrid.gateway.s3.long_requests import answer_when_done
from filegrid.gateway.s3.object_store import (
    drop_folder,
    in_folder,
    is_key,
    make_folder,
    parent_of,
    store,
    tidy_if_allowed,
)
from filegrid.gateway.s3.properties import KEPT, SUMS, Sums, etag_of, headers_of, said_in
from filegrid.gateway.s3.stored_checksums import checksum_of
from filegrid.gateway.s3.target import key_path, read_target
from filegrid.gateway.s3.xml_documents import MAX_BYTES, Value, parse, text_of
from filegrid.gateway.streams import body_of
from filegrid.http.messages import Answer, as_header

MAX_DELETED = 1000
"""In one request, as S3 has it."""
REMOVALS_IN_FLIGHT = 16

OVERRIDES = (*KEPT, "content-type")
"""Headers that a link may say instead of what is kept, as `response-content-type`."""

_MISSING = (NoSuchPath, NotAFolder)
"""Nothing has a key; below a file nothing can be."""


def no_key(call: S3Call) -> S3Error:
    return S3Error("NoSuchKey", "nothing has this key", {"Key": call.target.key})


async def get_object(call: S3Call) -> Answer:
    """GET and HEAD: of one version, however long it takes."""
    content, stat = await _open(call, with_content=call.request.method == "GET")
    headers = call.request.headers
    check_read(headers, stat)
    span = read_span(headers, stat)
    with_sums = span is None and (headers.get("x-amz-checksum-mode") or "").upper() == "ENABLED"
    fields = dict(headers_of(stat, with_checksum=with_sums))
    for name in OVERRIDES:
        if value := call.target.get(f"response-{name}"):
            fields[name.title()] = as_header(value)
    if not INLINE_TYPES.fullmatch(fields["Content-Type"]):
        # In a browser a stored page would act as this gateway's own, with the session of whoever
        # opens a link to it.
        fields["Content-Security-Policy"] = "sandbox"
    start, end = span or (0, stat.size)
    if span is not None:
        fields["Content-Range"] = f"bytes {start}-{end - 1}/{stat.size}"
    return Answer(
        status=200 if span is None else 206,
        headers=[*fields.items()],
        body=b"" if content is None else await body_of(content, start, end),
        length=end - start,
    )


async def get_tagging(call: S3Call) -> Answer:
    """Return an empty tag set. The AWS CLI reads the tags of a source before a multipart copy."""
    await _open(call, with_content=False)
    return xml("Tagging", {"TagSet": {}})


async def _open(call: S3Call, *, with_content: bool) -> tuple[Content | None, Stat]:
    """What the key names; its contents only where they are wanted.

    :raises S3Error: where it is a folder, and this is not its key.
    """
    content = None
    try:
        if with_content and not call.target.key.endswith("/"):
            content = await call.client.open_read(call.path)
            stat = content.stat
        else:
            stat = await _look(call.client, call.path)
    except (IsAFolder, NotAFolder):
        raise no_key(call) from None
    if not is_key(stat, call.target.key):
        raise no_key(call)
    return content, stat


async def _look(client: GridClient, path: str) -> Stat:
    """What is there, or where a link leads."""
    return await follow_link(client, await client.stat(path))


async def put_object(call: S3Call) -> Answer:
    said = said_in(call.request.headers)
    call.incoming.keep_checksum(requested_algorithm(call.request.headers))
    overwrite, if_version = await may_replace(call)
    if call.target.key.endswith("/"):
        _, received = await call.incoming.read(0)
        await make_folder(call.client, call.path, said, overwrite=overwrite, if_version=if_version)
        return Answer(headers=[("ETag", f'"{received.md5.hex()}"')])
    stat, received = await store(
        call.client, call.incoming, call.path, said, overwrite=overwrite, if_version=if_version
    )
    headers = [("ETag", f'"{etag_of(stat)}"')]
    if received.checksum is not None:
        headers.append((PREFIX + received.checksum[0], received.checksum[1]))
    return Answer(headers=headers)


async def may_replace(call: S3Call) -> tuple[bool, int | None]:
    """What the conditions of a write let it replace: anything or not, or only one version.

    :raises S3Error: where they do not hold now.
    """
    headers = call.request.headers
    unwanted, wanted = headers.get("if-none-match"), headers.get("if-match")
    if unwanted is not None:
        if unwanted.strip() != "*":
            raise not_there("If-None-Match with an ETag when writing")
        if wanted is not None:  # an object cannot both have an ETag and be absent
            raise precondition_failed()
        return False, None
    if wanted is None:
        return True, None
    stat = await call.client.stat(call.path)
    if not is_key(stat, call.target.key):
        raise no_key(call)
    if not has_tag(await follow_link(call.client, stat), wanted):
        raise precondition_failed()
    return True, stat.version


async def find_source(call: S3Call) -> Stat:
    """The file that `x-amz-copy-source` names.

    :raises S3Error: where there is none, or a condition on it does not hold.
    """
    text = call.request.headers.get("x-amz-copy-source") or ""
    source = read_target(b"/" + text.encode("latin-1").lstrip(b"/"))
    if source.get("versionId", "null") != "null":
        raise not_there("a copy of an older version")
    if any(name != b"versionId" for name, _ in source.parameters):
        raise S3Error("InvalidArgument", "a question mark in x-amz-copy-source must be encoded")
    if not source.bucket or not source.key:
        raise S3Error("InvalidArgument", "x-amz-copy-source is BUCKET/KEY")
    missing = S3Error("NoSuchKey", "there is nothing to be copied", {"Key": source.key})
    try:
        stat = await _look(call.client, key_path(source.bucket, source.key))
    except (*_MISSING, IsAFolder):
        await require_bucket(replace(call, target=source))
        raise missing from None
    if not is_key(stat, source.key):
        raise missing
    check_source(call.request.headers, stat)
    return stat


async def copy_object(call: S3Call) -> Answer:
    """Copy an object by sharing its chunks. Only a new checksum needs the data to be read."""
    headers = call.request.headers
    directive = headers.get("x-amz-metadata-directive") or "COPY"
    if directive not in ("COPY", "REPLACE"):
        raise S3Error("InvalidArgument", "x-amz-metadata-directive is COPY or REPLACE")
    replaces, algorithm = directive == "REPLACE", requested_algorithm(headers)
    source = await find_source(call)
    if source.is_folder != call.target.key.endswith("/"):
        raise S3Error("InvalidArgument", "a folder is copied to a key that ends with a slash")
    said = said_in(headers) if replaces else source.attributes()
    overwrite, if_version = await may_replace(call)
    if source.is_folder:
        await make_folder(call.client, call.path, said, overwrite=overwrite, if_version=if_version)
        return xml("CopyObjectResult", _copied(await call.client.stat(call.path)))
    if source.path == call.path and not replaces and algorithm is None:
        raise S3Error("InvalidRequest", "it would be copied to itself, and nothing be changed")

    async def copy() -> Value:
        sums = Sums.of(source)
        if algorithm is not None:
            sums = replace(sums, checksum=await checksum_of(call.client, source, algorithm))
        metadata = {name: text for name, text in said.metadata.items() if name != SUMS}
        stat = await in_folder(
            call.client,
            call.path,
            lambda: call.client.copy(
                source.path,
                call.path,
                overwrite=overwrite,
                if_version=source.version,
                if_target_version=if_version,
                content_type=said.content_type,
                metadata=metadata | sums.to_metadata(),
            ),
        )
        return _copied(stat)

    if algorithm is None:
        return xml("CopyObjectResult", await copy())
    return await answer_when_done(call, "CopyObjectResult", copy())


def _copied(stat: Stat) -> Value:
    checksum = Sums.of(stat).checksum
    return {
        "LastModified": iso(stat.mtime),
        "ETag": f'"{etag_of(stat)}"',
        "ChecksumType": type_of(checksum) if checksum else None,
        **elements(checksum),
    }


async def delete_object(call: S3Call) -> Answer:
    """Delete an object. A missing key is no error, but a missing bucket is."""
    headers = call.request.headers
    expected = DeleteConditions(
        etags=headers.get("if-match"),
        size=headers.get("x-amz-if-match-size"),
        modified=headers.get("x-amz-if-match-last-modified-time"),
    )
    if await _remove(call, call.target.key, expected) is None:
        await require_bucket(call)
    await tidy_if_allowed(call.client, parent_of(call.path))
    return Answer(status=204)


async def _remove(call: S3Call, key: str, expected: DeleteConditions) -> str | None:
    """Remove one key, and return its path, or None if it did not exist.

    :raises NoSuchPath: if the key does not exist and an ETag is expected.
    """
    path = key_path(call.target.bucket, key)
    try:
        stat = await call.client.stat(path)
        if not is_key(stat, key):
            raise NoSuchPath("no object has this key", path)
        if expected.is_conditional:
            expected.check(await follow_link(call.client, stat))
        if stat.is_folder:
            await drop_folder(call.client, stat)
        else:
            version = stat.version if expected.is_conditional else None
            await call.client.remove(path, if_version=version)
    except _MISSING:
        if expected.etags is not None:
            raise NoSuchPath("no object has this key", path) from None
        return None
    except VersionConflict:
        raise S3Error("ConditionalRequestConflict", "it was changed meanwhile") from None
    return path


async def delete_objects(call: S3Call) -> Answer:
    data, _ = await call.incoming.read(MAX_BYTES)
    root = parse(data, "Delete")
    objects = root.findall("Object")
    if not 0 < len(objects) <= MAX_DELETED:
        raise S3Error("MalformedXML", f"1 to {MAX_DELETED} objects are deleted at once")
    for child in (child for element in objects for child in element):
        if child.tag not in ("Key", "VersionId", "ETag", "Size", "LastModifiedTime"):
            raise not_there(f"DeleteObjects with the element {child.tag[:60]}")
    await require_bucket(call)
    outcomes: list[Mapping[str, Any]] = [{}] * len(objects)
    folders: set[str] = set()

    async def one(index: int, element: Element) -> None:
        key = text_of(element, "Key")
        try:
            if text_of(element, "VersionId") not in ("", "null"):
                raise not_there("a version by its number")
            expected = DeleteConditions(
                etags=text_of(element, "ETag") or None,
                size=text_of(element, "Size") or None,
                modified=text_of(element, "LastModifiedTime") or None,
            )
            path = await _remove(call, key, expected)
            if path:
                folders.add(parent_of(path))
            outcomes[index] = {"Deleted": {"Key": key}}
        except (S3Error, GridError) as error:
            known = error if isinstance(error, S3Error) else of_grid(error)
            outcomes[index] = {"Error": {"Key": key, "Code": known.code, "Message": known.message}}

    async with Window(REMOVALS_IN_FLIGHT) as removals:
        for index, element in enumerate(objects):
            await removals.add(one(index, element))
    async with Window(REMOVALS_IN_FLIGHT) as removals:
        for folder in folders:
            await removals.add(tidy_if_allowed(call.client, folder))
    is_quiet = text_of(root, "Quiet").lower() == "true"
    shown = [one for one in outcomes if not is_quiet or "Error" in one]
    return xml(
        "DeleteResult",
        {kind: [one[kind] for one in shown if kind in one] for kind in ("Deleted", "Error")},
    )
