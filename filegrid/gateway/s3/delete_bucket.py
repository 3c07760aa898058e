"""The end of a bucket, once no object is left in it."""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from filegrid.errors import FolderNotEmpty, NoSuchPath
from filegrid.gateway.s3.call import S3Call
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.listings import read_page
from filegrid.gateway.s3.upload_folders import is_hidden, uploads_around
from filegrid.http.messages import Answer


async def delete_bucket(call: S3Call) -> Answer:
    """Where no key is in it. Uploads that were never completed go with it, and so do folders that
    are no keys, however many: whoever removed all keys does not see them."""
    if (await read_page(call, "", 1)).count:
        details = {"BucketName": call.target.bucket}
        raise S3Error("BucketNotEmpty", "there are objects in this bucket", details)
    # An object that comes meanwhile is kept, and the bucket with it.
    remove = partial(call.client.remove, call.bucket, recursive=True, if_no_files=True)
    try:
        await remove()
    except FolderNotEmpty:  # and whoever may not remove it was told so
        await _give_up_uploads(call)
        await remove()
    return Answer(status=204)


async def _give_up_uploads(call: S3Call) -> None:
    """They lie in any folder of the bucket, as the rights of whoever began them were."""
    after: str | None = ""
    while after is not None:
        page = await call.client.list_keys(f"{call.bucket}/", after=after, limit=1)
        for part in page.keys:
            if not is_hidden(part.path):
                return
            with suppress(NoSuchPath):
                uploads = uploads_around(part.path)
                await call.client.remove(uploads, recursive=True, now=True)
        after = page.after
