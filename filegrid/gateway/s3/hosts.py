"""Detect virtual-hosted-style requests, which name the bucket in the host name.

Read as a path-style request, `PUT /2026/a.jpg` to `photos.gateway.example` would go to the bucket
`2026`, so such requests are rejected.
"""

from __future__ import annotations

from collections.abc import Collection

from filegrid.errors import NoSuchPath, NotPermitted
from filegrid.gateway.s3.call import S3Call
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.target import bucket_path


async def reject_bucket_in_host(call: S3Call, hosts: Collection[str]) -> None:
    """Reject a virtual-hosted-style request: one whose Host is BUCKET.GATEWAY for an existing
    bucket.

    Any other subdomain may be the name of a reverse proxy, and is served.

    :param hosts: the gateway's own names, in lower case.
    :raises S3Error: NotImplemented.
    """
    host = (call.request.headers.get("host") or "").partition(":")[0].rstrip(".").lower()
    if host in hosts:
        return
    for own in hosts:
        bucket = host.removesuffix(f".{own}")
        if bucket != host and await _is_bucket(call, bucket):
            raise S3Error(
                "NotImplemented",
                f"the host name {host} contains the bucket {bucket}, which is not supported;"
                " configure the client for path-style addressing",
            )


async def _is_bucket(call: S3Call, name: str) -> bool:
    try:
        return (await call.client.stat(bucket_path(name))).is_folder
    except (NoSuchPath, NotPermitted, S3Error):
        return False
