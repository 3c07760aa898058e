"""CompleteMultipartUpload: join the parts into one file that shares their chunks.

Data is only copied if the parts differ in length, and then only the data after the first part whose
length differs from that of part one.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from functools import partial
from hashlib import md5
from typing import NamedTuple
from xml.etree.ElementTree import Element

from filegrid.client import GridClient, Stat
from filegrid.errors import AlreadyExists, NoSuchPath, NotAFolder, VersionConflict
from filegrid.gateway.s3.call import S3Call
from filegrid.gateway.s3.checksums import (
    FULL_OBJECT,
    PREFIX,
    combined,
    elements,
    multipart_type,
    requested_algorithm,
    type_of,
)
from filegrid.gateway.s3.copy_sources import CopiedRange, materialize, size_of, whole_source
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.long_requests import answer_when_done
from filegrid.gateway.s3.object_store import in_folder, parent_of, try_prune_folders
from filegrid.gateway.s3.objects import write_conditions
from filegrid.gateway.s3.parts import MAX_PARTS, even_chunk_bytes
from filegrid.gateway.s3.properties import Sums, etag_of
from filegrid.gateway.s3.stored_checksums import checksum_of, known_checksum
from filegrid.gateway.s3.upload_folders import ALGORITHM, KEY, TYPE, find_upload, no_upload
from filegrid.gateway.s3.xml_documents import MAX_BYTES, Value, parse, text_of
from filegrid.gateway.upload_expiry import finish_upload
from filegrid.http.messages import Answer
from filegrid.model import INITIATOR

MIN_PART_BYTES = 5 * 1024 * 1024
"""S3's minimum size for every part but the last. Files with smaller chunks are slow to read."""

_OF_UPLOAD = (KEY, ALGORITHM, TYPE, INITIATOR)


async def complete_upload(call: S3Call) -> Answer:
    checksums = call.incoming.take_checksums()
    data, _ = await call.incoming.read(MAX_BYTES)
    wanted = _requested_parts(parse(data, "CompleteMultipartUpload"))
    work = _complete(call, wanted, checksums)
    return await answer_when_done(call, "CompleteMultipartUploadResult", work)


class RequestedPart(NamedTuple):
    """One part of a multipart upload, as listed in a CompleteMultipartUpload request.

    :ivar checksums: the part's base64 checksums, by algorithm.
    """

    number: int
    etag: str
    checksums: dict[str, str]


def _requested_parts(root: Element) -> list[RequestedPart]:
    parts = []
    for element in root.findall("Part"):
        number = text_of(element, "PartNumber").strip()
        if not re.fullmatch("[0-9]{1,5}", number):
            raise S3Error("MalformedXML", "every part must have a valid PartNumber")
        sums = {
            child.tag.removeprefix("Checksum").lower(): child.text
            for child in element
            if child.tag.startswith("Checksum") and child.text
        }
        parts.append(RequestedPart(int(number), text_of(element, "ETag").strip().strip('"'), sums))
    if not 0 < len(parts) <= MAX_PARTS:
        raise S3Error("MalformedXML", f"the request must list 1 to {MAX_PARTS} parts")
    numbers = [part.number for part in parts]
    if numbers != sorted(set(numbers)):
        raise S3Error(
            "InvalidPartOrder", "the parts must be listed in ascending order of part number"
        )
    return parts


async def _complete(
    call: S3Call, wanted: Sequence[RequestedPart], checksums: Mapping[str, str]
) -> Value:
    """Complete the upload and return the result document.

    :param checksums: the values that the client expects for the object, by algorithm.
    """
    client, upload_id = call.client, call.target.get("uploadId")
    try:
        upload = await find_upload(call)
        stored = {part.name: part async for part in client.listdir(upload.path)}
    except (S3Error, NoSuchPath) as error:
        if done := await _already_completed(call, upload_id):
            return _result(call, done)
        if isinstance(error, S3Error):
            raise
        raise no_upload(upload_id) from None
    parts = [await _checked_part(client, one, stored.get(f"{one.number:05d}")) for one in wanted]
    if any(size_of(part) < MIN_PART_BYTES for part in parts[:-1]):
        raise S3Error(
            "EntityTooSmall", f"every part but the last must have at least {MIN_PART_BYTES} bytes"
        )
    metadata = {name: text for name, text in upload.metadata.items() if name not in _OF_UPLOAD}
    digests = b"".join(map(_md5_of, parts))
    sums = Sums(
        size=sum(map(size_of, parts)),
        etag=f"{md5(digests, usedforsecurity=False).hexdigest()}-{len(parts)}",
        checksum=await _checksum(call, upload, parts, checksums),
        upload=upload_id,
    )
    _check_size(call, sums.size)
    metadata.update(sums.to_metadata())
    overwrite, if_version = await write_conditions(call)

    async def make(completes: str | None) -> Stat:
        requested = ObjectOptions(overwrite, if_version, upload.content_type, metadata, completes)
        return await _make(client, parts, call.path, requested)

    try:
        stat = await finish_upload(client, upload.path, make)
    except (AlreadyExists, NoSuchPath, VersionConflict):
        done = await _already_completed(call, upload_id)
        if done is None:
            await find_upload(call)  # raises if the upload was aborted meanwhile
            raise
        stat = done
    await try_prune_folders(client, parent_of(upload.path))
    return _result(call, stat)


class ObjectOptions(NamedTuple):
    """The attributes of the new object, and the conditions for replacing an existing one."""

    overwrite: bool
    if_target_version: int | None
    content_type: str
    metadata: Mapping[str, str]
    completes: str | None


async def _make(
    client: GridClient, parts: Sequence[Stat], path: str, requested: ObjectOptions
) -> Stat:
    """Create the object from its parts, copying as little data as possible."""
    source = whole_source(parts)
    if source is not None and (await client.stat(source)).size == sum(map(size_of, parts)):
        return await in_folder(
            client, path, partial(client.copy, source, path, **requested._asdict())
        )
    chunk_bytes = even_chunk_bytes(size_of(parts[0]))
    # Pass the stats, so that thousands of parts are not looked up again.
    files = [await materialize(client, part, chunk_bytes) for part in parts]
    return await in_folder(client, path, partial(client.join, files, path, **requested._asdict()))


async def _already_completed(call: S3Call, upload_id: str) -> Stat | None:
    """Return the object if this upload was already completed, which makes a retry idempotent."""
    try:
        stat = await call.client.stat(call.path)
    except (NoSuchPath, NotAFolder):
        return None
    return stat if Sums.of(stat).upload == upload_id else None


def _result(call: S3Call, stat: Stat) -> Value:
    checksum = Sums.of(stat).checksum
    return {
        "Location": call.path,
        "Bucket": call.target.bucket,
        "Key": call.target.key,
        "ETag": f'"{etag_of(stat)}"',
        "ChecksumType": type_of(checksum) if checksum else None,
        **elements(checksum),
    }


async def _checked_part(client: GridClient, wanted: RequestedPart, part: Stat | None) -> Stat:
    """Return the stored part after checking it against the request.

    :raises S3Error: if the part is missing, or has a different ETag or checksum.
    """
    if part is None or wanted.etag not in ("", etag_of(part)):
        raise S3Error("InvalidPart", f"part {wanted.number} does not exist or has a different ETag")
    for name, value in wanted.checksums.items():
        if await _part_checksum(client, part, name) != value:
            raise S3Error("InvalidPart", f"part {wanted.number} has a different {name.upper()}")
    return part


async def _part_checksum(client: GridClient, part: Stat, name: str) -> str:
    """Return a part's checksum for the algorithm `name`, reading the data only if that checksum is
    not stored with the part.
    """
    known = known_checksum(part)
    if known is not None and known[0] == name:
        return known[1]
    if borrowed := CopiedRange.of(part):
        return (await checksum_of(client, await client.stat(borrowed.path), name, borrowed.span))[1]
    return (await checksum_of(client, part, name))[1]


def _md5_of(part: Stat) -> bytes:
    """Return the 16 bytes that a part contributes to the multipart object's ETag: the part's ETag
    if that has the form of an MD5, or else the MD5 of its ETag.
    """
    etag = etag_of(part)
    if re.fullmatch("[0-9a-f]{32}", etag):
        return bytes.fromhex(etag)
    return md5(etag.encode(), usedforsecurity=False).digest()


def _check_size(call: S3Call, size: int) -> None:
    requested = call.request.headers.get("x-amz-mp-object-size")
    if requested is not None and requested != str(size):
        raise S3Error("InvalidRequest", f"the parts total {size} bytes, not {requested[:20]}")


async def _checksum(
    call: S3Call, upload: Stat, parts: Sequence[Stat], expected: Mapping[str, str]
) -> tuple[str, str] | None:
    """Combine the checksums of the parts into the checksum of the object.

    The algorithm is the upload's, or else the request's, or else the one that all parts share.

    :raises S3Error: if the client expects another algorithm, type or value.
    """
    headers = call.request.headers
    names = {upload.metadata.get(ALGORITHM), requested_algorithm(headers), *expected} - {None}
    if len(names) > 1:
        raise S3Error("InvalidRequest", "an upload can have only one checksum algorithm")
    names = names or {known[0] if (known := known_checksum(part)) else None for part in parts}
    name = names.pop()
    if name is None or names:
        return None
    kinds = {upload.metadata.get(TYPE, ""), (headers.get(f"{PREFIX}type") or "").upper()} - {""}
    if len(kinds) > 1:
        raise S3Error("BadDigest", f"the upload has the checksum type {upload.metadata[TYPE]}")
    kind = multipart_type(name, kinds.pop() if kinds else "")
    pieces = [(await _part_checksum(call.client, part, name), size_of(part)) for part in parts]
    value = combined(name, pieces, whole=kind == FULL_OBJECT)
    if expected.get(name, value) not in (value, value.partition("-")[0]):
        raise S3Error(
            "BadDigest", f"the {name.upper()} of all parts is {value}; nothing was stored"
        )
    return name, value
