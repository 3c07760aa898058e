"""S3 bucket operations. A bucket is a top-level folder of the grid."""

from __future__ import annotations

from filegrid.client import Stat
from filegrid.errors import AlreadyExists, NoSuchPath
from filegrid.gateway.s3.call import S3Call, iso, xml
from filegrid.gateway.s3.errors import S3Error, not_implemented
from filegrid.gateway.s3.target import encoded
from filegrid.gateway.s3.xml_documents import parse
from filegrid.http.messages import Answer

_DEFAULT_REGION = "us-east-1"
"""The region for which S3 returns an empty LocationConstraint."""

MAX_BUCKETS = 10_000
MAX_CONFIGURATION_BYTES = 64 * 1024

OWNER = {"ID": "filegrid", "DisplayName": "filegrid"}


async def list_buckets(call: S3Call) -> Answer:
    target = call.target
    limit = target.number("max-buckets", MAX_BUCKETS, MAX_BUCKETS)
    prefix, after = target.get("prefix"), target.get("continuation-token")
    found: list[Stat] = []
    async for entry in call.client.listdir("/"):
        wanted = entry.is_folder and not entry.name.startswith(".") and entry.name > after
        if wanted and entry.name.startswith(prefix):
            found.append(entry)
            if len(found) > limit:
                break
    region = target.get("bucket-region") or None  # every bucket is in every region
    buckets = [
        {"Name": one.name, "CreationDate": iso(one.mtime), "BucketRegion": region}
        for one in found[:limit]
    ]
    is_cut = len(found) > limit > 0
    return xml(
        "ListAllMyBucketsResult",
        {
            "Owner": OWNER,
            "Buckets": {"Bucket": buckets},
            "ContinuationToken": found[limit - 1].name if is_cut else None,
            "Prefix": prefix or None,
        },
    )


async def require_bucket(call: S3Call) -> Stat:
    """Return the stat of the request's bucket.

    :raises S3Error: if the bucket does not exist.
    """
    try:
        stat = await call.client.stat(call.bucket)
    except NoSuchPath:
        stat = None
    if stat is None or not stat.is_folder:
        details = {"BucketName": call.target.bucket}
        raise S3Error("NoSuchBucket", "the bucket does not exist", details)
    return stat


async def head_bucket(call: S3Call) -> Answer:
    await require_bucket(call)
    return Answer(headers=[("x-amz-bucket-region", call.region)])


async def create_bucket(call: S3Call) -> Answer:
    """Handle CreateBucket. Any region is accepted, because the grid has no regions."""
    data, _ = await call.incoming.read(MAX_CONFIGURATION_BYTES)
    if data.strip():
        for element in parse(data, "CreateBucketConfiguration"):
            is_empty = len(element) == 0 and not (element.text or "").strip()
            if element.tag != "LocationConstraint" and not is_empty:
                raise not_implemented(f"CreateBucket with the element {element.tag[:60]}")
    try:
        await call.client.mkdir(call.bucket)
    except AlreadyExists:
        details = {"BucketName": call.target.bucket}
        raise S3Error("BucketAlreadyOwnedByYou", "the bucket already exists", details) from None
    return Answer(headers=[("Location", encoded(call.bucket.encode(), "/"))])


async def get_location(call: S3Call) -> Answer:
    await require_bucket(call)
    return xml("LocationConstraint", "" if call.region == _DEFAULT_REGION else call.region)


async def get_versioning(call: S3Call) -> Answer:
    """Handle GetBucketVersioning. Versioning is never enabled, so each key has one version."""
    await require_bucket(call)
    return xml("VersioningConfiguration", {})
