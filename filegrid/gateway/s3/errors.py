"""What S3 says where something is refused: a code that programs look at, and a text for people."""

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
    "ExistingObjectIsDirectory": 409,  # as versitygw, another S3 over a tree, names it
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
    "ObjectParentIsFile": 409,  # likewise
    "PreconditionFailed": 412,
    "RequestTimeTooSkewed": 403,
    "RequestTimeout": 400,
    "ServiceUnavailable": 503,
    "SignatureDoesNotMatch": 403,
    "SlowDown": 503,
    "XAmzContentSHA256Mismatch": 400,
}
"""Those of S3's list of error responses that are said here, with their statuses of HTTP."""


class S3Error(Exception):
    """A refusal.

    :param code: one of :data:`STATUSES`.
    :param message: what happened and what to do.
    :param details: further elements of the document, by their names.
    :param headers: of the answer.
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


def not_there(what: str) -> S3Error:
    """Of a part of S3 that a grid does not have, by its name."""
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
"""What is not named here has the code of the nearest class above it. Clients try again where they
are told ServiceUnavailable, SlowDown or InternalError."""


def of_grid(error: GridError) -> S3Error:
    """What the grid said, in S3's words. What it advises callers is for those of the command."""
    code = next(_CODES[kind] for kind in type(error).__mro__ if kind in _CODES)
    if error.blame is Blame.CALLER and error.subject:
        return S3Error(code, f"{error.subject}: {error.what}")
    return S3Error(code, errors.one_line(error))
