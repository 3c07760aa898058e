"""Locate the folders that hold incomplete multipart uploads.

Uploads are stored in the grid, so that any gateway can continue them, and are hidden from S3
listings. Each has its own folder, `.s3-uploads/ID`, in the highest folder on the object's path that
the access key may write to, normally the bucket. The first number of the id is the depth of that
folder. The parts are the files in the upload's folder, and the folder's attributes are those of the
future object.
"""

from __future__ import annotations

import re
from contextlib import suppress

from filegrid.client import Stat
from filegrid.errors import NoSuchPath, NotAFolder
from filegrid.gateway.s3.buckets import require_bucket
from filegrid.gateway.s3.call import S3Call
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.properties import S3_PREFIX
from filegrid.model import UPLOADS

KEY = f"{S3_PREFIX}key"
ALGORITHM = f"{S3_PREFIX}checksum-algorithm"
TYPE = f"{S3_PREFIX}checksum-type"
"""Metadata of an upload's folder that describes the upload rather than the future object."""

_HIDDEN = f"/{UPLOADS}/"
_ID = re.compile(r"([1-9][0-9]{0,3})-[0-9a-f]{24}")


def is_hidden(path: str) -> bool:
    """Return whether a path is inside an `.s3-uploads` folder, which holds incomplete multipart
    uploads. A folder's path must end with a slash.
    """
    return _HIDDEN in path


def cursor_after_uploads(path: str) -> str:
    """Return a listing cursor that skips the whole `.s3-uploads` folder that contains `path`."""
    return path[: path.index(_HIDDEN) + len(_HIDDEN)] + "\U0010ffff"


def enclosing_uploads_folder(path: str) -> str:
    """Return the `.s3-uploads` folder that contains `path`."""
    return path[: path.index(_HIDDEN) + len(_HIDDEN) - 1]


async def find_upload(call: S3Call) -> Stat:
    """Return the folder of the upload that the request names.

    :raises S3Error: NoSuchUpload if it does not exist or was created for another key.
    """
    upload_id = call.target.get("uploadId")
    found = _ID.fullmatch(upload_id)
    if found is not None and int(found[1]) in depths(call.path):
        with suppress(NoSuchPath, NotAFolder):
            upload = await call.client.stat(
                f"{uploads_folder_at(call.path, int(found[1]))}/{upload_id}"
            )
            if upload.metadata.get(KEY) == call.target.key:
                return upload
    await require_bucket(call)
    raise no_upload(upload_id)


def depths(path: str) -> range:
    """Return the depths of the ancestor folders that may hold incomplete multipart uploads of a
    file, from its top-level folder to its parent.

    For a file in the root folder, the only depth is 0.
    """
    most = path.count("/") - 1
    return range(min(1, most), most + 1)


def uploads_folder_at(path: str, depth: int) -> str:
    """Return the path of the `.s3-uploads` folder in the ancestor of `path` at the given depth."""
    return "/".join(path.split("/")[: depth + 1]) + f"/{UPLOADS}"


def no_upload(upload_id: str) -> S3Error:
    return S3Error(
        "NoSuchUpload",
        "the upload does not exist for this key; it may have been completed or aborted, or have "
        "expired",
        {"UploadId": upload_id},
    )
