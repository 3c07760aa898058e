"""S3 errors, and the mapping from grid errors to S3 error codes."""

from __future__ import annotations

from collections.abc import Mapping

from filegrid import errors
from filegrid.errors import Blame, GridError

STATUSES: Mapping[str, int] = {
    "AccessDenied": 403,
    "AuthorizationHeaderMalformed": 400,
    "AuthorizationQueryParametersError": 400,
    "BadDigest": 400,
    "BucketAlreadyOwnedByYou": 409,
    "BucketNotEmpty": 409,
    "ConditionalRequestConflict": 409,
    "EntityTooLarge": 400,
    "EntityTooSmall": 400,
    "ExistingObjectIsDirectory": 409,  # the code that versitygw uses
    "IncompleteBody": 400,
    "InsufficientStorage": 507,
    "InternalError": 500,
    "InvalidAccessKeyId": 403,
    "InvalidArgument": 400,
    "InvalidBucketName": 400,
    "InvalidDigest": 400,
    "InvalidPart": 400,
    "InvalidPartOrder": 400,
    "InvalidRange": 416,
    "InvalidRequest": 400,
    "InvalidURI": 400,
    "KeyTooLongError": 400,
    "MalformedXML": 400,
    "MetadataTooLarge": 400,
    "MethodNotAllowed": 405,
    "NoSuchBucket": 404,
    "NoSuchKey": 404,
    "NoSuchUpload": 404,
    "NotImplemented": 501,
    "NotModified": 304,
    "ObjectParentIsFile": 409,  # also from versitygw
    "PreconditionFailed": 412,
    "RequestTimeTooSkewed": 403,
    "RequestTimeout": 400,
    "ServiceUnavailable": 503,
    "SignatureDoesNotMatch": 403,
    "SlowDown": 503,
    "XAmzContentSHA256Mismatch": 400,
}
"""The S3 error codes that the gateway returns, with their HTTP statuses."""


class S3Error(Exception):
    """An S3 error response.

    :param code: one of :data:`STATUSES`.
    :param message: what happened and how to fix it.
    :param details: additional elements of the error document, by name.
    :param headers: additional response headers.
    """

    def __init__(
        self,
        code: str,
        message: str,
        details: Mapping[str, str] | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code
        self.message = message
        self.status = STATUSES[code]
        self.details = details or {}
        self.headers = headers or {}


def not_implemented(what: str) -> S3Error:
    """Return the NotImplemented error for the S3 feature `what`."""
    return S3Error("NotImplemented", f"{what} is not supported; see docs/s3.md")


_CODES: Mapping[type[GridError], str] = {
    errors.AlreadyExists: "PreconditionFailed",
    errors.Busy: "SlowDown",
    errors.ContentCollected: "NoSuchKey",
    errors.FolderNotEmpty: "BucketNotEmpty",
    errors.InvalidRequest: "InvalidArgument",
    errors.IsAFolder: "ExistingObjectIsDirectory",
    errors.NoSpace: "InsufficientStorage",
    errors.NoSuchPath: "NoSuchKey",
    errors.NotAFolder: "ObjectParentIsFile",
    errors.NotPermitted: "AccessDenied",
    errors.Unavailable: "ServiceUnavailable",
    errors.UnknownRequest: "NotImplemented",
    errors.UnsupportedVersion: "NotImplemented",
    errors.VersionConflict: "ConditionalRequestConflict",
    GridError: "InternalError",
}
"""The S3 code of each grid error. Unlisted classes use the code of their nearest base class.
Clients retry on ServiceUnavailable, SlowDown and InternalError.
"""


def from_grid_error(error: GridError) -> S3Error:
    """Convert a grid error to an S3 error. Advice for the caller is dropped, as it refers to the
    command line.
    """
    code = next(_CODES[kind] for kind in type(error).__mro__ if kind in _CODES)
    if error.blame is Blame.CALLER and error.subject:
        return S3Error(code, f"{error.subject}: {error.what}")
    return S3Error(code, errors.one_line(error))
