"""A botocore client whose requests go to the simulated gateway."""

from __future__ import annotations

import io
from datetime import datetime, timezone
from functools import cache
from urllib.parse import urlsplit

import botocore.auth
import botocore.session
from botocore.awsrequest import AWSResponse
from botocore.config import Config
from botocore.exceptions import ClientError
from urllib3 import HTTPResponse

from filegrid.http.messages import BytesBody, Headers, Request
from tests.gateway.s3.case import S3Case
from tests.gateway.s3.signed import HOST

session = cache(botocore.session.get_session)


class SdkCase(S3Case):
    """Adds `self.sdk`, a client with botocore's default settings and no retries."""

    def setUp(self):
        super().setUp()
        now = self.gateway.context.runtime.wall_seconds
        self.patch(
            botocore.auth,
            "get_current_datetime",
            lambda: datetime.fromtimestamp(now(), timezone.utc),
        )
        # The signer of awscrt, which botocore prefers, reads the real clock.
        signers = {**botocore.auth.AUTH_TYPE_MAPS, "s3v4": botocore.auth.S3SigV4Auth}
        self.patch(botocore.auth, "AUTH_TYPE_MAPS", signers)
        self.sdk = self.new_sdk()

    def new_sdk(self, host=HOST, style="path"):
        sdk = session().create_client(
            "s3",
            region_name="us-east-1",
            endpoint_url=f"https://{host}",
            aws_access_key_id=self.key.access_key,
            aws_secret_access_key=self.key.secret_key,
            config=Config(retries={"total_max_attempts": 1}, s3={"addressing_style": style}),
        )
        sdk.meta.events.register("before-send", self._deliver)
        return sdk

    def _deliver(self, request, **_):
        url = urlsplit(request.url)
        fields = [("host", url.netloc)]
        for name, value in request.headers.items():
            fields.append((name.lower(), value.decode() if isinstance(value, bytes) else value))
        body = request.body.read() if hasattr(request.body, "read") else request.body or b""
        got = self.send(
            Request(
                method=request.method,
                target=f"{url.path or '/'}?{url.query}".encode(),
                headers=Headers(fields),
                body=BytesBody(body.encode() if isinstance(body, str) else body),
            )
        )
        raw = HTTPResponse(io.BytesIO(got.body), preload_content=False)
        return AWSResponse(request.url, got.status, got.headers, raw)

    def outcome(self, method, **arguments):
        """Return the error code of a call in the bucket `photos`, or "ok"."""
        try:
            method(**{"Bucket": "photos", **arguments})
        except ClientError as error:
            return error.response["Error"]["Code"]
        return "ok"

    def read(self, key):
        return self.ask("GET", f"/photos/{key}").body

    def snapshot(self):
        """Return the path and version of every file and folder in the grid."""
        found, folders = {}, ["/"]
        while folders:
            for one in self.run_(self.operator.list_page(folders.pop()))[0]:
                found[one.path] = one.version
                if one.is_folder:
                    folders.append(one.path)
        return found
