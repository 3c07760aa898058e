"""S3 object operations: get, put, copy and delete."""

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
from filegrid.gateway.s3.errors import S3Error, from_grid_error, not_implemented
from filegrid.gateway.s3.long_requests import answer_when_done
from filegrid.gateway.s3.object_store import (
    drop_folder,
    in_folder,
    is_key,
    make_folder,
    parent_of,
    store,
    try_prune_folders,
)
from filegrid.gateway.s3.properties import (
    STORED_HEADERS,
    SUMS,
    Sums,
    attributes_in,
    etag_of,
    headers_of,
)
from filegrid.gateway.s3.stored_checksums import checksum_of
from filegrid.gateway.s3.target import key_path, read_target
from filegrid.gateway.s3.xml_documents import MAX_BYTES, Value, parse, text_of
from filegrid.gateway.streams import body_of
from filegrid.http.messages import Answer, as_header

MAX_DELETED = 1000
"""S3's maximum number of keys in one DeleteObjects request."""
REMOVALS_IN_FLIGHT = 16

OVERRIDES = (*STORED_HEADERS, "content-type")
"""The response headers that a request can override with parameters such as
`response-content-type`.
"""

_MISSING = (NoSuchPath, NotAFolder)
"""The errors that mean that a key does not exist, including a key below a file."""


def no_key(call: S3Call) -> S3Error:
    return S3Error("NoSuchKey", "the key does not exist", {"Key": call.target.key})


async def get_object(call: S3Call) -> Answer:
    """Handle GetObject and HeadObject. The whole download reads a single version of the file."""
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
        # Otherwise a stored HTML page would run in the gateway's origin, with the viewer's session.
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
    """Return the object's content and stat. The content is None unless `with_content` is set.

    :raises S3Error: if the entry at the path is not an object with this key, such as a plain
        folder.
    """
    content = None
    try:
        if with_content and not call.target.key.endswith("/"):
            content = await call.client.open_read(call.path)
            stat = content.stat
        else:
            stat = await _stat_target(call.client, call.path)
    except (IsAFolder, NotAFolder):
        raise no_key(call) from None
    if not is_key(stat, call.target.key):
        raise no_key(call)
    return content, stat


async def _stat_target(client: GridClient, path: str) -> Stat:
    """Return the stat of a path, following a symbolic link."""
    return await follow_link(client, await client.stat(path))


async def put_object(call: S3Call) -> Answer:
    attributes = attributes_in(call.request.headers)
    call.incoming.keep_checksum(requested_algorithm(call.request.headers))
    overwrite, if_version = await write_conditions(call)
    if call.target.key.endswith("/"):
        _, received = await call.incoming.read(0)
        await make_folder(
            call.client, call.path, attributes, overwrite=overwrite, if_version=if_version
        )
        return Answer(headers=[("ETag", f'"{received.md5.hex()}"')])
    stat, received = await store(
        call.client,
        call.incoming,
        call.path,
        attributes,
        overwrite=overwrite,
        if_version=if_version,
    )
    headers = [("ETag", f'"{etag_of(stat)}"')]
    if received.checksum is not None:
        headers.append((PREFIX + received.checksum[0], received.checksum[1]))
    return Answer(headers=headers)


async def write_conditions(call: S3Call) -> tuple[bool, int | None]:
    """Translate the preconditions of a write into the arguments `overwrite` and `if_version`.

    :raises S3Error: if a precondition already fails.
    """
    headers = call.request.headers
    unwanted, wanted = headers.get("if-none-match"), headers.get("if-match")
    if unwanted is not None:
        if unwanted.strip() != "*":
            raise not_implemented("If-None-Match with an ETag when writing")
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
    """Return the file that `x-amz-copy-source` names.

    :raises S3Error: if it does not exist, or a precondition on it fails.
    """
    text = call.request.headers.get("x-amz-copy-source") or ""
    source = read_target(b"/" + text.encode("latin-1").lstrip(b"/"))
    if source.get("versionId", "null") != "null":
        raise not_implemented("copying an older version")
    if any(name != b"versionId" for name, _ in source.parameters):
        raise S3Error("InvalidArgument", "a question mark in x-amz-copy-source must be encoded")
    if not source.bucket or not source.key:
        raise S3Error("InvalidArgument", "x-amz-copy-source must be BUCKET/KEY")
    missing = S3Error("NoSuchKey", "the source key does not exist", {"Key": source.key})
    try:
        stat = await _stat_target(call.client, key_path(source.bucket, source.key))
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
        raise S3Error("InvalidArgument", "x-amz-metadata-directive must be COPY or REPLACE")
    replaces, algorithm = directive == "REPLACE", requested_algorithm(headers)
    source = await find_source(call)
    if source.is_folder != call.target.key.endswith("/"):
        raise S3Error(
            "InvalidArgument",
            "source and target must both be folders (keys that end with a slash), or both be files",
        )
    attributes = attributes_in(headers) if replaces else source.attributes()
    overwrite, if_version = await write_conditions(call)
    if source.is_folder:
        await make_folder(
            call.client, call.path, attributes, overwrite=overwrite, if_version=if_version
        )
        return xml("CopyObjectResult", _copied(await call.client.stat(call.path)))
    if source.path == call.path and not replaces and algorithm is None:
        raise S3Error(
            "InvalidRequest",
            "an object cannot be copied to itself without changing its metadata or checksum",
        )

    async def copy() -> Value:
        sums = Sums.of(source)
        if algorithm is not None:
            sums = replace(sums, checksum=await checksum_of(call.client, source, algorithm))
        metadata = {name: text for name, text in attributes.metadata.items() if name != SUMS}
        stat = await in_folder(
            call.client,
            call.path,
            lambda: call.client.copy(
                source.path,
                call.path,
                overwrite=overwrite,
                if_version=source.version,
                if_target_version=if_version,
                content_type=attributes.content_type,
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
    await try_prune_folders(call.client, parent_of(call.path))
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
        raise S3Error("ConditionalRequestConflict", "the object was changed concurrently") from None
    return path


async def delete_objects(call: S3Call) -> Answer:
    data, _ = await call.incoming.read(MAX_BYTES)
    root = parse(data, "Delete")
    objects = root.findall("Object")
    if not 0 < len(objects) <= MAX_DELETED:
        raise S3Error("MalformedXML", f"DeleteObjects must list 1 to {MAX_DELETED} objects")
    for child in (child for element in objects for child in element):
        if child.tag not in ("Key", "VersionId", "ETag", "Size", "LastModifiedTime"):
            raise not_implemented(f"DeleteObjects with the element {child.tag[:60]}")
    await require_bucket(call)
    outcomes: list[Mapping[str, Any]] = [{}] * len(objects)
    folders: set[str] = set()

    async def one(index: int, element: Element) -> None:
        key = text_of(element, "Key")
        try:
            if text_of(element, "VersionId") not in ("", "null"):
                raise not_implemented("a version id other than 'null'")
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
            known = error if isinstance(error, S3Error) else from_grid_error(error)
            outcomes[index] = {"Error": {"Key": key, "Code": known.code, "Message": known.message}}

    async with Window(REMOVALS_IN_FLIGHT) as removals:
        for index, element in enumerate(objects):
            await removals.add(one(index, element))
    async with Window(REMOVALS_IN_FLIGHT) as removals:
        for folder in folders:
            await removals.add(try_prune_folders(call.client, folder))
    is_quiet = text_of(root, "Quiet").lower() == "true"
    shown = [one for one in outcomes if not is_quiet or "Error" in one]
    return xml(
        "DeleteResult",
        {kind: [one[kind] for one in shown if kind in one] for kind in ("Deleted", "Error")},
    )
