"""The S3 front end: authenticate a request, route it, and turn errors into S3 responses."""

from __future__ import annotations

from collections.abc import Collection

from filegrid.client import GridClient
from filegrid.errors import GridError, NoSuchPath, one_line
from filegrid.gateway.callers import Callers
from filegrid.gateway.s3 import buckets
from filegrid.gateway.s3.call import S3Call
from filegrid.gateway.s3.errors import S3Error, from_grid_error
from filegrid.gateway.s3.hosts import reject_bucket_in_host
from filegrid.gateway.s3.operations import find_operation
from filegrid.gateway.s3.presigned import with_query_headers
from filegrid.gateway.s3.request_body import RequestBody
from filegrid.gateway.s3.signature import read_claim
from filegrid.gateway.s3.target import Target, read_target
from filegrid.gateway.s3.xml_documents import error_document
from filegrid.gateway.upload_expiry import UploadExpiry
from filegrid.http.messages import Answer, HttpError, Request
from filegrid.levels import Level


class S3Router:
    """The :data:`filegrid.http.messages.Handler` for S3 requests.

    :param client: the gateway's own client.
    :param hosts: the host names in the gateway's certificate.
    """

    def __init__(self, client: GridClient, callers: Callers, hosts: Collection[str] = ()) -> None:
        self._hosts = {"localhost", *(host.lower().removeprefix("*.") for host in hosts)}
        self._runtime = client.runtime
        self._client = client
        self._callers = callers
        self._expiry = UploadExpiry()
        self._is_ready = False

    async def __call__(self, request: Request) -> Answer:
        """Handle a request. Request errors and grid errors are returned as S3 error responses."""
        try:
            return await self._answer(request)
        except S3Error as error:
            return _error_response(request, error)
        except HttpError as error:  # the body was cut short
            code = "RequestTimeout" if error.status == 408 else "IncompleteBody"
            return _error_response(request, S3Error(code, error.what))
        except GridError as error:
            return _error_response(request, from_grid_error(error))

    async def _answer(self, request: Request) -> Answer:
        if not self._is_ready:  # heads of the first release would silently drop metadata
            await self._client.require_level(Level.RIGHTS)
            self._is_ready = True
        call = await self._authenticate(request, read_target(request.target))
        await reject_bucket_in_host(call, self._hosts)
        operation = find_operation(call.request, call.target)
        if call.target.bucket:
            await self._expiry.scan(call.client, f"{call.bucket}/{call.target.key}")
        try:
            return await operation.handler(call)
        except NoSuchPath as error:
            await buckets.require_bucket(call)
            raise S3Error("NoSuchKey", one_line(error), {"Key": call.target.key}) from error

    async def _authenticate(self, request: Request, target: Target) -> S3Call:
        """Authenticate a request.

        :raises S3Error: if it is unsigned, or its signature is invalid.
        """
        claim = read_claim(request, target, self._runtime.wall_seconds())
        if claim is None:
            raise S3Error(
                "AccessDenied",
                "the request must be signed; create an access key with 'filegrid key add'",
            )
        scope = (claim.access_key, claim.date, claim.region)
        try:
            chain = claim.prove(await self._callers.signing_key(*scope))
        except NoSuchPath as error:
            details = {"AWSAccessKeyId": claim.access_key}
            raise S3Error("InvalidAccessKeyId", one_line(error), details) from None
        request, target = with_query_headers(request, target)
        payload = request.headers.get("x-amz-content-sha256") or claim.payload
        return S3Call(
            request=request,
            target=target,
            region=claim.region,
            client=self._callers.acting_for(claim.access_key),
            incoming=RequestBody(request, payload, chain, self._runtime.threads),
        )


def _error_response(request: Request, error: S3Error) -> Answer:
    headers = [*error.headers.items()]
    if error.status == 304:
        return Answer(status=304, headers=headers)
    if error.status == 503:
        headers.append(("Retry-After", "1"))
    return Answer(
        status=error.status,
        headers=[*headers, ("Content-Type", "application/xml")],
        body=error_document(error, request.path.decode("latin-1")),
    )
