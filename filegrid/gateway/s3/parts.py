"""UploadPart and UploadPartCopy. A part is an ordinary file in the upload's folder, named by its
number.
"""

from __future__ import annotations

from dataclasses import replace

from filegrid.client import Attributes, Stat
from filegrid.errors import NoSuchPath
from filegrid.gateway.s3.call import S3Call, iso, xml
from filegrid.gateway.s3.checksums import PREFIX, elements, requested_algorithm
from filegrid.gateway.s3.conditions import copy_span
from filegrid.gateway.s3.copy_sources import copy_range
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.long_requests import answer_when_done
from filegrid.gateway.s3.object_store import store
from filegrid.gateway.s3.objects import find_source
from filegrid.gateway.s3.properties import Sums, etag_of
from filegrid.gateway.s3.stored_checksums import checksum_of
from filegrid.gateway.s3.upload_folders import ALGORITHM, find_upload, no_upload
from filegrid.gateway.s3.xml_documents import Value
from filegrid.http.messages import Answer
from filegrid.model import BLOCK_BYTES, DEFAULT_CHUNK_BYTES

MAX_PARTS = 10_000


async def upload_part(call: S3Call) -> Answer:
    """Handle UploadPart.

    :raises S3Error: if the upload does not exist, or ends before the part is stored.
    """
    incoming, upload = call.incoming, await find_upload(call)
    incoming.keep_checksum(
        upload.metadata.get(ALGORITHM) or requested_algorithm(call.request.headers)
    )
    try:
        stat, received = await store(
            call.client,
            incoming,
            _part_path(call, upload),
            Attributes(),
            chunk_bytes=even_chunk_bytes(incoming.length),
            makes_folders=False,
        )
    except NoSuchPath:
        raise no_upload(upload.name) from None
    headers = [("ETag", f'"{etag_of(stat)}"')]
    if received.checksum:
        headers.append((PREFIX + received.checksum[0], received.checksum[1]))
    return Answer(headers=headers)


async def copy_part(call: S3Call) -> Answer:
    """Handle UploadPartCopy. The data is only read if the upload needs a checksum."""
    client, upload = call.client, await find_upload(call)
    path, source = _part_path(call, upload), await find_source(call)
    if source.is_folder:
        raise S3Error("InvalidArgument", "a key that ends with a slash cannot be copied to a part")
    span = copy_span(call.request.headers, source)
    algorithm = upload.metadata.get(ALGORITHM)

    async def copy() -> Value:
        checksum = await checksum_of(client, source, algorithm, span) if algorithm else None
        try:
            if span is not None:
                stat = await copy_range(client, source, span, path, checksum)
            else:
                sums = Sums.of(source)
                stat = await client.copy(
                    source.path,
                    path,
                    overwrite=True,
                    if_version=source.version,
                    metadata=replace(sums, checksum=checksum or sums.checksum).to_metadata(),
                )
        except NoSuchPath:
            raise no_upload(upload.name) from None
        return {"LastModified": iso(stat.mtime), "ETag": f'"{etag_of(stat)}"', **elements(checksum)}

    if algorithm is None:
        return xml("CopyPartResult", await copy())
    return await answer_when_done(call, "CopyPartResult", copy())


def _part_path(call: S3Call, upload: Stat) -> str:
    number = call.target.number("partNumber", 0, MAX_PARTS + 1)
    if not 1 <= number <= MAX_PARTS:
        raise S3Error("InvalidArgument", f"partNumber must be between 1 and {MAX_PARTS}")
    return f"{upload.path}/{number:05d}"


def even_chunk_bytes(length: int | None) -> int | None:
    """Return the chunk size that splits a part into the fewest equal chunks, or None for the
    default.

    With equal chunks, parts of the same length can be joined without copying.
    """
    if length is None or length <= DEFAULT_CHUNK_BYTES or length % BLOCK_BYTES:
        return None
    blocks = length // BLOCK_BYTES
    first = -(-length // DEFAULT_CHUNK_BYTES)
    for count in range(first, 16 * first):
        if blocks % count == 0:
            return length // count
    return None
