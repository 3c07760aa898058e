"""Create, list and abort multipart uploads. See :mod:`filegrid.gateway.s3.upload_folders`."""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace

from filegrid.client import Stat
from filegrid.errors import NoSuchPath, NotPermitted
from filegrid.gateway.s3.buckets import OWNER, require_bucket
from filegrid.gateway.s3.call import S3Call, iso, xml
from filegrid.gateway.s3.checksums import PREFIX, elements, multipart_type, requested_algorithm
from filegrid.gateway.s3.conditions import parse_seconds, precondition_failed
from filegrid.gateway.s3.copy_sources import size_of
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.listings import KeyFormatter
from filegrid.gateway.s3.object_store import create_folder, parent_of, try_prune_folders
from filegrid.gateway.s3.parts import MAX_PARTS
from filegrid.gateway.s3.properties import Sums, attributes_in, etag_of
from filegrid.gateway.s3.upload_folders import (
    ALGORITHM,
    KEY,
    TYPE,
    depths,
    find_upload,
    no_upload,
    uploads_folder_at,
)
from filegrid.gateway.upload_expiry import begin_upload
from filegrid.http.messages import Answer

MAX_LISTED = 1000


async def create_upload(call: S3Call) -> Answer:
    attributes = attributes_in(call.request.headers)
    if call.target.key.endswith("/"):
        raise S3Error(
            "InvalidArgument",
            "a key that ends with a slash is a folder, and cannot be uploaded in parts",
        )
    attributes.metadata[KEY] = call.target.key
    algorithm = requested_algorithm(call.request.headers)
    kind = (call.request.headers.get(f"{PREFIX}type") or "").upper()
    headers = []
    if algorithm is not None:
        kind = multipart_type(algorithm, kind)
        attributes.metadata[ALGORITHM] = algorithm
        headers = [(f"{PREFIX}algorithm", algorithm.upper()), (f"{PREFIX}type", kind)]
    attributes.metadata[TYPE] = kind
    await require_bucket(call)
    target, client = call.target, call.client
    tag = f"{client.runtime.random.getrandbits(64):016x}"
    folder = await begin_upload(
        client, call.path, tag, lambda path: create_folder(client, path, attributes)
    )
    answer = xml(
        "InitiateMultipartUploadResult",
        {"Bucket": target.bucket, "Key": target.key, "UploadId": folder.rpartition("/")[2]},
    )
    return replace(answer, headers=[*answer.headers, *headers])


async def abort_upload(call: S3Call) -> Answer:
    upload = await find_upload(call)
    initiated = call.request.headers.get("x-amz-if-match-initiated-time")
    if initiated is not None and parse_seconds(initiated) != int(upload.mtime):
        raise precondition_failed()
    try:
        await call.client.remove(upload.path, recursive=True, now=True)
    except NoSuchPath:
        raise no_upload(upload.name) from None
    await try_prune_folders(call.client, parent_of(upload.path))
    return Answer(status=204)


async def list_parts(call: S3Call) -> Answer:
    target, upload = call.target, await find_upload(call)
    limit = target.number("max-parts", MAX_LISTED, MAX_LISTED)
    marker = target.number("part-number-marker", 0, MAX_PARTS)
    try:
        found, more = await call.client.list_page(upload.path, f"{marker:05d}" if marker else "")
    except NoSuchPath:
        raise no_upload(upload.name) from None
    found = [one for one in found if one.name.isdigit()]  # other names sort after the parts
    parts = found[:limit]
    is_cut = len(found) > limit or (more is not None and more.isdigit())
    return xml(
        "ListPartsResult",
        {
            "Bucket": target.bucket,
            "Key": target.key,
            "UploadId": upload.name,
            **_checksum_choice(upload),
            "PartNumberMarker": marker,
            "NextPartNumberMarker": int(parts[-1].name) if is_cut and parts else None,
            "MaxParts": limit,
            "IsTruncated": is_cut,
            "Part": [_describe(part) for part in parts],
            "Initiator": OWNER,
            "Owner": OWNER,
            "StorageClass": "STANDARD",
        },
    )


def _checksum_choice(upload: Stat) -> dict[str, str]:
    if ALGORITHM not in upload.metadata:
        return {}
    return {
        "ChecksumAlgorithm": upload.metadata[ALGORITHM].upper(),
        "ChecksumType": upload.metadata.get(TYPE, ""),
    }


def _describe(part: Stat) -> dict[str, str | int]:
    return {
        "PartNumber": int(part.name),
        "LastModified": iso(part.mtime),
        "ETag": f'"{etag_of(part)}"',
        "Size": size_of(part),
        **elements(Sums.of(part).checksum),
    }


async def list_uploads(call: S3Call) -> Answer:
    """Handle ListMultipartUploads. Only uploads whose parts are stored in the bucket's folder, or
    in a folder along the requested prefix, are found.

    See :mod:`filegrid.gateway.s3.upload_folders`.
    """
    await require_bucket(call)
    target, names = call.target, KeyFormatter(call)
    prefix, delimiter = target.get("prefix"), target.get("delimiter")
    marker = (target.get("key-marker"), target.get("upload-id-marker"))
    limit = target.number("max-uploads", MAX_LISTED, MAX_LISTED)
    found: dict[tuple[str, str], float | None] = {}
    """The start time of each upload, by key and id. A common prefix has an empty id and no time."""
    below = f"{call.bucket}/{prefix}"
    for depth in depths(below):
        with suppress(NoSuchPath, NotPermitted):
            async for one in call.client.listdir(uploads_folder_at(below, depth)):
                key = one.metadata.get(KEY)  # uploads from the web page have no key
                if key is None or not key.startswith(prefix):
                    continue
                if not _is_after((key, one.name), marker):
                    continue
                at = key.find(delimiter, len(prefix)) if delimiter else -1
                group = key[: at + len(delimiter)] if at >= 0 else ""
                if not group:
                    found[key, one.name] = one.mtime
                elif group != marker[0]:  # otherwise the previous page listed it
                    found[group, ""] = None
    shown = sorted(found)[:limit]
    is_cut = len(found) > limit > 0
    return xml(
        "ListMultipartUploadsResult",
        {
            "Bucket": target.bucket,
            "KeyMarker": names.text(marker[0]),
            "UploadIdMarker": marker[1],
            "NextKeyMarker": names.text(shown[-1][0]) if is_cut else None,
            "NextUploadIdMarker": shown[-1][1] if is_cut else None,
            "Prefix": names.text(prefix),
            "Delimiter": names.text(delimiter) or None,
            "EncodingType": "url" if names.is_encoded else None,
            "MaxUploads": limit,
            "IsTruncated": is_cut,
            "Upload": [
                {
                    "Key": names.text(key),
                    "UploadId": upload_id,
                    "Initiator": OWNER,
                    "Owner": OWNER,
                    "StorageClass": "STANDARD",
                    "Initiated": iso(begun),
                }
                for key, upload_id in shown
                if (begun := found[key, upload_id]) is not None
            ],
            "CommonPrefixes": [{"Prefix": names.text(key)} for key, one in shown if not one],
        },
    )


def _is_after(upload: tuple[str, str], marker: tuple[str, str]) -> bool:
    """Return whether a multipart upload sorts after the pagination marker of a listing. Both are
    (key, upload id) pairs. A marker without an id skips all uploads of its key.
    """
    return upload > marker if marker[1] else upload[0] > marker[0] or not marker[0]
