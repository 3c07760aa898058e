"""List a bucket in key order: ListObjects, ListObjectsV2 and ListObjectVersions."""

from __future__ import annotations

import binascii
from base64 import b64decode, urlsafe_b64encode
from dataclasses import dataclass, field
from typing import Any

from filegrid.client import Stat
from filegrid.gateway.s3.buckets import OWNER, require_bucket
from filegrid.gateway.s3.call import S3Call, iso, xml
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.properties import FOLDER, Sums, etag_of
from filegrid.gateway.s3.target import encoded
from filegrid.gateway.s3.upload_folders import cursor_after_uploads, is_hidden
from filegrid.http.messages import Answer

MAX_KEYS = 1000
"""S3's maximum number of keys per page."""


@dataclass(slots=True)
class KeyPage:
    """One page of keys and common prefixes (`groups`).

    :ivar after: the path after which the next page starts, or empty on the last page.
    """

    keys: list[Stat] = field(default_factory=list)
    groups: list[str] = field(default_factory=list)
    after: str = ""

    @property
    def count(self) -> int:
        return len(self.keys) + len(self.groups)


async def read_page(call: S3Call, after: str, max_keys: int) -> KeyPage:
    """Read up to `max_keys` keys and common prefixes, skipping the folders of multipart uploads.

    :param after: the path after which to start, or empty to start at the beginning.
    """
    bucket, target = call.bucket, call.target
    page = KeyPage()
    if not max_keys:
        await require_bucket(call)
        return page
    while True:
        found = await call.client.list_keys(
            f"{bucket}/{target.get('prefix')}",
            after=after,
            delimiter=target.get("delimiter"),
            limit=max_keys - page.count,
            folders_with=FOLDER,
        )
        page.keys += [one for one in found.keys if not _hides(one)]
        page.groups += [one for one in found.groups if not is_hidden(one)]
        after = found.after or ""
        if not after:
            break
        if is_hidden(after):
            after = cursor_after_uploads(after)
        elif page.count == max_keys:
            page.after = after
            break
    if not page.count:
        await require_bucket(call)
    return page


def _hides(stat: Stat) -> bool:
    return is_hidden(f"{stat.path}/" if stat.is_folder else stat.path)


class KeyFormatter:
    """Formats the keys and prefixes of a listing.

    :param call: the request. With `encoding-type=url`, names are percent-encoded, so they may
        contain characters that XML cannot represent.
    """

    def __init__(self, call: S3Call) -> None:
        self._skip = len(call.bucket) + 1
        kind = call.target.get("encoding-type")
        if kind not in ("", "url"):
            raise S3Error("InvalidArgument", "encoding-type must be 'url' or omitted")
        self.is_encoded = kind == "url"

    def text(self, text: str) -> str:
        return encoded(text.encode(), "/") if self.is_encoded else text

    def path(self, path: str) -> str:
        return self.text(path[self._skip :])

    def key(self, stat: Stat) -> str:
        return self.path(f"{stat.path}/" if stat.is_folder else stat.path)


def _common(call: S3Call, page: KeyPage, names: KeyFormatter, max_keys: int) -> dict[str, Any]:
    target = call.target
    return {
        "Name": target.bucket,
        "Prefix": names.text(target.get("prefix")),
        "Delimiter": names.text(target.get("delimiter")) or None,
        "MaxKeys": max_keys,
        "EncodingType": "url" if names.is_encoded else None,
        "IsTruncated": bool(page.after),
        "CommonPrefixes": [{"Prefix": names.path(group)} for group in page.groups],
    }


def _describe(stat: Stat, names: KeyFormatter, *, with_owner: bool) -> dict[str, Any]:
    checksum = Sums.of(stat).checksum
    return {
        "Key": names.key(stat),
        "LastModified": iso(stat.mtime),
        "ETag": f'"{etag_of(stat)}"',
        "ChecksumAlgorithm": checksum[0].upper() if checksum else None,
        "Size": stat.size,
        "StorageClass": "STANDARD",
        "Owner": OWNER if with_owner else None,
    }


async def list_objects(call: S3Call) -> Answer:
    """Handle ListObjects (version 1), which paginates with a marker key."""
    names, max_keys = KeyFormatter(call), call.target.number("max-keys", MAX_KEYS, MAX_KEYS)
    marker = call.target.get("marker")
    page = await read_page(call, f"{call.bucket}/{marker}" if marker else "", max_keys)
    return xml(
        "ListBucketResult",
        {
            **_common(call, page, names, max_keys),
            "Marker": names.text(marker),
            "NextMarker": names.path(page.after) if page.after else None,
            "Contents": [_describe(one, names, with_owner=True) for one in page.keys],
        },
    )


async def list_objects_v2(call: S3Call) -> Answer:
    """Handle ListObjectsV2, which paginates with a continuation token."""
    names, max_keys = KeyFormatter(call), call.target.number("max-keys", MAX_KEYS, MAX_KEYS)
    token, start = call.target.get("continuation-token"), call.target.get("start-after")
    after = f"{call.bucket}/{_from_token(token) if token else start}" if token or start else ""
    page = await read_page(call, after, max_keys)
    with_owner = call.target.get("fetch-owner").lower() == "true"
    next_token = _to_token(page.after[len(call.bucket) + 1 :]) if page.after else None
    return xml(
        "ListBucketResult",
        {
            **_common(call, page, names, max_keys),
            "KeyCount": page.count,
            "ContinuationToken": token or None,
            "NextContinuationToken": next_token,
            "StartAfter": names.text(start) or None,
            "Contents": [_describe(one, names, with_owner=with_owner) for one in page.keys],
        },
    )


async def list_versions(call: S3Call) -> Answer:
    """Handle ListObjectVersions. Every key has the single version `null`, as in an unversioned
    bucket.
    """
    names, max_keys = KeyFormatter(call), call.target.number("max-keys", MAX_KEYS, MAX_KEYS)
    marker = call.target.get("key-marker")
    if call.target.get("version-id-marker") not in ("", "null"):
        raise S3Error("InvalidArgument", "version-id-marker must be 'null', the only version id")
    page = await read_page(call, f"{call.bucket}/{marker}" if marker else "", max_keys)
    version: dict[str, Any] = {"VersionId": "null", "IsLatest": True}
    return xml(
        "ListVersionsResult",
        {
            **_common(call, page, names, max_keys),
            "KeyMarker": names.text(marker),
            "VersionIdMarker": call.target.get("version-id-marker"),
            "NextKeyMarker": names.path(page.after) if page.after else None,
            "NextVersionIdMarker": "null" if page.after else None,
            "Version": [{**_describe(one, names, with_owner=True), **version} for one in page.keys],
        },
    )


def _to_token(key: str) -> str:
    return urlsafe_b64encode(key.encode()).decode()


def _from_token(token: str) -> str:
    try:
        return b64decode(token.encode(), b"-_", validate=True).decode()
    except (binascii.Error, UnicodeError):
        message = "the continuation token is invalid"
        raise S3Error("InvalidArgument", message) from None
