"""The DeleteBucket operation."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from filegrid.errors import FolderNotEmpty, NoSuchPath
from filegrid.gateway.s3.call import S3Call
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.listings import read_page
from filegrid.gateway.s3.upload_folders import enclosing_uploads_folder, is_hidden
from filegrid.http.messages import Answer


async def delete_bucket(call: S3Call) -> Answer:
    """Delete a bucket that contains no objects.

    Incomplete multipart uploads and empty folders that are not S3 objects are deleted with it,
    because S3 clients do not see them as objects.
    """
    if (await read_page(call, "", 1)).count:
        details = {"BucketName": call.target.bucket}
        raise S3Error("BucketNotEmpty", "the bucket is not empty", details)
    # If an object is stored concurrently, the removal fails and both are kept.
    remove = partial(call.client.remove, call.bucket, recursive=True, if_no_files=True)
    try:
        await remove()
    except FolderNotEmpty:  # the permission check has passed by now
        await _abort_uploads(call)
        await remove()
    return Answer(status=204)


async def _abort_uploads(call: S3Call) -> None:
    """Abort the bucket's incomplete multipart uploads. The whole bucket is searched, because their
    parts can be stored in any folder that the uploader could write to.
    """
    after: str | None = ""
    while after is not None:
        page = await call.client.list_keys(f"{call.bucket}/", after=after, limit=1)
        for part in page.keys:
            if not is_hidden(part.path):
                return
            with suppress(NoSuchPath):
                uploads = enclosing_uploads_folder(part.path)
                await call.client.remove(uploads, recursive=True, now=True)
        after = page.after
