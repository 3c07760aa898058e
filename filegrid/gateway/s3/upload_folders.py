"""Where uploads in parts lie until they are complete: in the grid itself, so that any gateway can
go on with any of them, and out of the sight of S3.

Each has a folder of its own, `.s3-uploads/ID`, beside what its key lies in: in the bucket, or where
the key that asks may not write there, in the first folder below it where it may. The first number
of the id says how many folders down the path of the object that is. The parts are the files in it,
and the folder's attributes say what the object is to be.
"""

from __future__ import annotations

import re
from contextlib import suppress

from filegrid.client import Stat
from filegrid.errors import NoSuchPath, NotAFolder
from filegrid.gateway.s3.buckets import require_bucket
from filegrid.gateway.s3.call import S3Call
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.properties import OURS
from filegrid.model import UPLOADS

KEY = f"{OURS}key"
ALGORITHM = f"{OURS}checksum-algorithm"
TYPE = f"{OURS}checksum-type"
"""Metadata of an upload's folder that describes the upload rather than the future object."""

_HIDDEN = f"/{UPLOADS}/"
_ID = re.compile(r"([1-9][0-9]{0,3})-[0-9a-f]{24}")


def is_hidden(path: str) -> bool:
    """:param path: of a file, or of a folder with a slash behind it."""
    return _HIDDEN in path


def behind_hidden(path: str) -> str:
    """After which key to go on where `path` is hidden, to miss all that is hidden with it."""
    return path[: path.index(_HIDDEN) + len(_HIDDEN)] + "\U0010ffff"


def uploads_around(path: str) -> str:
    """The folder for which `path` is hidden."""
    return path[: path.index(_HIDDEN) + len(_HIDDEN) - 1]


async def find_upload(call: S3Call) -> Stat:
    """Return the folder of the upload that the request names.

    :raises S3Error: NoSuchUpload if it does not exist or was created for another key.
    """
    upload_id = call.target.get("uploadId")
    found = _ID.fullmatch(upload_id)
    if found is not None and int(found[1]) in depths(call.path):
        with suppress(NoSuchPath, NotAFolder):
            upload = await call.client.stat(f"{at_depth(call.path, int(found[1]))}/{upload_id}")
            if upload.metadata.get(KEY) == call.target.key:
                return upload
    await require_bucket(call)
    raise no_upload(upload_id)


def depths(path: str) -> range:
    """How many folders down the path of a file the uploads to it may lie: in the topmost one, if it
    is in any, or below it."""
    most = path.count("/") - 1
    return range(min(1, most), most + 1)


def at_depth(path: str, depth: int) -> str:
    """Where the uploads lie that belong to the first `depth` folders of a path."""
    return "/".join(path.split("/")[: depth + 1]) + f"/{UPLOADS}"


def no_upload(upload_id: str) -> S3Error:
    return S3Error(
        "NoSuchUpload",
        "this key has no such upload; it may have been completed or aborted, or have expired",
        {"UploadId": upload_id},
    )
