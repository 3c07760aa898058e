"""The context that S3 operation handlers receive, and helpers for their responses."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from time import gmtime, strftime
from typing import Any, TypeAlias

from twisted.internet.defer import Deferred

from filegrid.client import GridClient
from filegrid.gateway.s3.request_body import RequestBody
from filegrid.gateway.s3.target import Target, bucket_path, key_path
from filegrid.gateway.s3.xml_documents import Value, document
from filegrid.http.messages import Answer, Request


@dataclass(frozen=True, slots=True, kw_only=True)
class S3Call:
    """An authenticated S3 request.

    :ivar region: the region that the request was signed for. Any region is accepted.
    :ivar client: a client with the permissions of the access key that signed the request.
    """

    request: Request
    target: Target
    region: str
    client: GridClient
    incoming: RequestBody

    @property
    def bucket(self) -> str:
        """The grid path of the bucket's folder."""
        return bucket_path(self.target.bucket)

    @property
    def path(self) -> str:
        """The grid path of the object."""
        return key_path(self.target.bucket, self.target.key)


Handler: TypeAlias = Callable[[S3Call], Coroutine[Deferred[Any], Any, Answer]]


def xml(name: str, value: Value) -> Answer:
    return Answer(headers=[("Content-Type", "application/xml")], body=document(name, value))


def iso(seconds: float) -> str:
    """Format a time in ISO 8601, as in S3's XML documents."""
    return strftime("%Y-%m-%dT%H:%M:%S", gmtime(seconds)) + f".{int(seconds * 1000) % 1000:03d}Z"
