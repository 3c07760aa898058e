"""The table of S3 operations, and routing by allow-list.

S3 distinguishes most operations only by a query parameter, so a router that skips unknown
parameters runs `DELETE /bucket/key?annotation` as DeleteObject. A request therefore matches an
operation only if the operation lists every query parameter and every option header in it. Anything
else is answered with 501 before any change is made.

To add an operation, add a row to :data:`OPERATIONS`. To add an option, list it in the rows whose
handlers implement it, and remove it from :data:`DEFAULTS` if it is there. The names are those of
https://docs.aws.amazon.com/AmazonS3/latest/API/.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum

from filegrid.gateway.s3 import (
    buckets,
    complete_upload,
    delete_bucket,
    listings,
    objects,
    parts,
    uploads,
)
from filegrid.gateway.s3.call import Handler
from filegrid.gateway.s3.checksums import ALGORITHMS, PREFIX
from filegrid.gateway.s3.errors import S3Error, not_implemented
from filegrid.gateway.s3.properties import META
from filegrid.gateway.s3.target import Target
from filegrid.http.messages import Headers, Request


class Resource(Enum):
    """The kind of resource that a request path names."""

    SERVICE = "the list of buckets"
    BUCKET = "a bucket"
    OBJECT = "an object"


@dataclass(frozen=True, slots=True)
class Operation:
    """An S3 operation and the options that its handler implements.

    :ivar selector: the query parameter that distinguishes it from the plain operation of the same
        method and resource.
    :ivar copies: whether it is selected by the header `x-amz-copy-source`.
    :ivar parameters: its other query parameters.
    :ivar headers: its option headers. :data:`META` stands for all user metadata.
    """

    name: str
    method: str
    resource: Resource
    handler: Handler
    selector: str = ""
    copies: bool = False
    parameters: Collection[str] = ()
    headers: Collection[str] = ()


_COPY_SOURCE = "x-amz-copy-source"

_LISTING = ("prefix", "delimiter", "encoding-type")
_READ_PARAMETERS = ("versionId", *(f"response-{name}" for name in objects.OVERRIDES))
_WRITE_CONDITIONS = ("if-match", "if-none-match")
_CONDITIONS = (*_WRITE_CONDITIONS, "if-modified-since", "if-unmodified-since")
_READ_HEADERS = (*_CONDITIONS, "if-range", "x-amz-checksum-mode")
_SOURCE_HEADERS = (
    _COPY_SOURCE,
    "x-amz-source-expected-bucket-owner",
    *(f"{_COPY_SOURCE}-{name}" for name in _CONDITIONS),
)
_CHECKSUM_CHOICE = ("x-amz-checksum-algorithm", "x-amz-sdk-checksum-algorithm")
_CHECKSUMS = (*_CHECKSUM_CHOICE, *(PREFIX + name for name in ALGORITHMS))
_REPEATED = (META, "x-amz-checksum-type")
"""Headers of CreateMultipartUpload that some clients repeat in each request of the upload."""

OPERATIONS: Sequence[Operation] = (
    Operation(
        "ListBuckets",
        "GET",
        Resource.SERVICE,
        buckets.list_buckets,
        parameters=("prefix", "max-buckets", "continuation-token", "bucket-region"),
    ),
    Operation("HeadBucket", "HEAD", Resource.BUCKET, buckets.head_bucket),
    Operation("CreateBucket", "PUT", Resource.BUCKET, buckets.create_bucket, headers=_CHECKSUMS),
    Operation("DeleteBucket", "DELETE", Resource.BUCKET, delete_bucket.delete_bucket),
    Operation("GetBucketLocation", "GET", Resource.BUCKET, buckets.get_location, "location"),
    Operation("GetBucketVersioning", "GET", Resource.BUCKET, buckets.get_versioning, "versioning"),
    Operation(
        "ListObjects",
        "GET",
        Resource.BUCKET,
        listings.list_objects,
        parameters=(*_LISTING, "max-keys", "marker"),
    ),
    Operation(
        "ListObjectsV2",
        "GET",
        Resource.BUCKET,
        listings.list_objects_v2,
        "list-type",
        parameters=(*_LISTING, "max-keys", "continuation-token", "start-after", "fetch-owner"),
    ),
    Operation(
        "ListObjectVersions",
        "GET",
        Resource.BUCKET,
        listings.list_versions,
        "versions",
        parameters=(*_LISTING, "max-keys", "key-marker", "version-id-marker"),
    ),
    Operation(
        "ListMultipartUploads",
        "GET",
        Resource.BUCKET,
        uploads.list_uploads,
        "uploads",
        parameters=(*_LISTING, "max-uploads", "key-marker", "upload-id-marker"),
    ),
    Operation(
        "DeleteObjects",
        "POST",
        Resource.BUCKET,
        objects.delete_objects,
        "delete",
        headers=_CHECKSUMS,
    ),
    Operation(
        "HeadObject",
        "HEAD",
        Resource.OBJECT,
        objects.get_object,
        parameters=_READ_PARAMETERS,
        headers=_READ_HEADERS,
    ),
    Operation(
        "GetObject",
        "GET",
        Resource.OBJECT,
        objects.get_object,
        parameters=_READ_PARAMETERS,
        headers=_READ_HEADERS,
    ),
    Operation(
        "GetObjectTagging",
        "GET",
        Resource.OBJECT,
        objects.get_tagging,
        "tagging",
        parameters=("versionId",),
    ),
    Operation(
        "PutObject",
        "PUT",
        Resource.OBJECT,
        objects.put_object,
        headers=(META, *_WRITE_CONDITIONS, *_CHECKSUMS),
    ),
    Operation(
        "CopyObject",
        "PUT",
        Resource.OBJECT,
        objects.copy_object,
        copies=True,
        headers=(
            META,
            "x-amz-metadata-directive",
            *_SOURCE_HEADERS,
            *_WRITE_CONDITIONS,
            *_CHECKSUM_CHOICE,
        ),
    ),
    Operation(
        "DeleteObject",
        "DELETE",
        Resource.OBJECT,
        objects.delete_object,
        parameters=("versionId",),
        headers=("if-match", "x-amz-if-match-size", "x-amz-if-match-last-modified-time"),
    ),
    Operation(
        "CreateMultipartUpload",
        "POST",
        Resource.OBJECT,
        uploads.create_upload,
        "uploads",
        headers=(*_REPEATED, *_CHECKSUM_CHOICE),
    ),
    Operation(
        "UploadPart",
        "PUT",
        Resource.OBJECT,
        parts.upload_part,
        "uploadId",
        parameters=("partNumber",),
        headers=(*_REPEATED, *_CHECKSUMS),
    ),
    Operation(
        "UploadPartCopy",
        "PUT",
        Resource.OBJECT,
        parts.copy_part,
        "uploadId",
        copies=True,
        parameters=("partNumber",),
        headers=(*_REPEATED, *_SOURCE_HEADERS, "x-amz-copy-source-range"),
    ),
    Operation(
        "CompleteMultipartUpload",
        "POST",
        Resource.OBJECT,
        complete_upload.complete_upload,
        "uploadId",
        headers=(*_REPEATED, *_WRITE_CONDITIONS, *_CHECKSUMS, "x-amz-mp-object-size"),
    ),
    Operation(
        "AbortMultipartUpload",
        "DELETE",
        Resource.OBJECT,
        uploads.abort_upload,
        "uploadId",
        headers=("x-amz-if-match-initiated-time",),
    ),
    Operation(
        "ListParts",
        "GET",
        Resource.OBJECT,
        uploads.list_parts,
        "uploadId",
        parameters=("max-parts", "part-number-marker"),
    ),
)

DEFAULTS: Mapping[str, Collection[str]] = {
    "x-amz-acl": ("private", "bucket-owner-full-control", "bucket-owner-read"),
    "x-amz-bucket-namespace": ("global",),
    "x-amz-bucket-object-lock-enabled": ("false",),
    "x-amz-bypass-governance-retention": ("true", "false"),  # no object has a retention period
    "x-amz-object-annotation-directive": ("copy", "exclude"),  # or annotations
    "x-amz-object-lock-event-hold": ("off",),
    "x-amz-object-lock-legal-hold": ("off",),
    "x-amz-object-ownership": ("bucketownerenforced",),
    "x-amz-optional-object-attributes": ("restorestatus",),  # no object is archived
    "x-amz-request-payer": ("requester",),  # requests are free
    "x-amz-server-side-encryption-bucket-key-enabled": ("false",),
    "x-amz-storage-class": ("standard",),
    "x-amz-tagging": (),
    "x-amz-tagging-directive": ("copy", "replace"),  # no object has tags
}
"""Headers of unsupported features, with the values (in lower case) that describe what a grid does
anyway. Every operation accepts these values, and the empty one."""

_COMMON_HEADERS = frozenset(
    {
        "x-amz-api-version",
        "x-amz-content-sha256",
        "x-amz-date",
        "x-amz-decoded-content-length",
        "x-amz-expected-bucket-owner",
        "x-amz-security-token",
        "x-amz-te",  # the Java SDK offers a transfer encoding, which a server may decline
        "x-amz-trailer",
        "x-amz-user-agent",
    }
)

_OPTION_HEADERS = ("x-amz-", "if-", "content-range")
"""Prefixes of the headers that are checked. Proxies and HTTP libraries add others at will."""

_METHODS = frozenset(operation.method for operation in OPERATIONS)
_ROUTES = {(one.method, one.resource, one.selector, one.copies): one for one in OPERATIONS}


def find_operation(request: Request, target: Target) -> Operation:
    """Return the operation that implements everything the request asks for.

    :raises S3Error: NotImplemented if there is none; AccessDenied if the request expects another
        bucket owner.
    """
    method = request.method
    if method not in _METHODS or (not target.bucket and target.key):
        raise S3Error("MethodNotAllowed", f"{method} is not allowed for this path")
    resource = _resource(target)
    # S3 reserves parameters that start with "x-" for access logs; several SDKs send "x-id".
    names = [name.decode("latin-1") for name, _ in target.parameters]
    names = [name for name in names if name and not name.startswith("x-")]
    copies = _COPY_SOURCE in request.headers
    routes = (_ROUTES.get((method, resource, selector, copies)) for selector in (*names, ""))
    operation = next(filter(None, routes), None)
    unknown = [name for name in names if not _accepts_parameter(operation, name)]
    if operation is None or unknown:
        detail = f" with the query parameter {unknown[0][:60]!r}" if unknown else ""
        raise not_implemented(f"{method} on {resource.value}{detail}")
    if target.get("versionId", "null") != "null":
        raise not_implemented("a version id other than 'null'")
    _check_headers(operation, request.headers)
    _check_owner(request.headers)
    return operation


def _resource(target: Target) -> Resource:
    if not target.bucket:
        return Resource.SERVICE
    return Resource.OBJECT if target.key else Resource.BUCKET


def _accepts_parameter(operation: Operation | None, name: str) -> bool:
    return operation is not None and (name == operation.selector or name in operation.parameters)


def _check_headers(operation: Operation, headers: Headers) -> None:
    for name, value in headers:
        if not name.startswith(_OPTION_HEADERS) or name in _COMMON_HEADERS:
            continue
        if (META if name.startswith(META) else name) in operation.headers:
            continue
        if name not in DEFAULTS:  # its value may be an encryption key, so do not echo it
            raise not_implemented(f"{operation.name} with the header {name[:60]}")
        if value and value.lower() not in DEFAULTS[name]:
            raise not_implemented(f"{operation.name} with the header '{name}: {value[:60]}'")


def _check_owner(headers: Headers) -> None:
    owner = buckets.OWNER["ID"]
    for name in ("x-amz-expected-bucket-owner", "x-amz-source-expected-bucket-owner"):
        if headers.get(name) not in (None, owner):
            raise S3Error("AccessDenied", f"{name} does not match the bucket's owner, {owner!r}")
