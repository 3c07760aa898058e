"""Decode the body of an S3 request, and verify its length, signature and checksums."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Any

from twisted.internet.defer import Deferred

from filegrid.gateway.s3.checksums import MD5, PREFIX, Checksums, encoded, values_in
from filegrid.gateway.s3.chunked import ChunkedBody
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.signature import FRAMINGS, UNSIGNED, SignatureChain
from filegrid.http.messages import Request
from filegrid.runtime import Bytes, Threads

BATCH_BYTES = 256 * 1024
"""The amount of data hashed at once. A switch to a thread costs as much as about 50 KiB of MD5."""
SMALL_BYTES = 16 * 1024
"""Data up to this size is hashed directly, without a thread."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Received:
    """The size and checksums of a verified body.

    :ivar checksum: the algorithm and base64 value to store: the one chosen with
        :meth:`RequestBody.keep_checksum`, or else the sender's, or None.
    """

    size: int
    md5: bytes
    checksum: tuple[str, str] | None


class RequestBody:
    """The body of one S3 request. It can be read only once.

    :param payload: the signed payload hash; see :class:`~filegrid.gateway.s3.signature.Claim`.
    :param chain: verifies the signatures of signed chunks.
    :ivar length: the declared length, or None if the request has none.
    """

    def __init__(
        self, request: Request, payload: str, chain: SignatureChain | None, threads: Threads
    ):
        """Prepare to read the body.

        :raises S3Error: if the headers that describe it are invalid.
        """
        self._body = request.body
        self._threads = threads
        self._payload = payload
        self._frame: ChunkedBody | None = None
        self.length = request.body.length
        framing = FRAMINGS.get(payload)
        if framing is not None:
            self._frame = ChunkedBody(chain if framing.signed else None, trailer=framing.trailer)
            self.length = _length(request.headers.get("x-amz-decoded-content-length"))
        elif "aws-chunked" in (request.headers.get("content-encoding") or ""):
            raise S3Error(
                "InvalidRequest",
                "an aws-chunked body requires a STREAMING value in x-amz-content-sha256",
            )
        self._declared = values_in(request.headers)
        self._kept: str | None = None
        self._md5 = request.headers.get("content-md5")
        trailer = (request.headers.get("x-amz-trailer") or "").lower().split(",")
        names = [name.strip() for name in trailer if self._frame is not None]
        self._in_trailer = [name.removeprefix(PREFIX) for name in names if name.startswith(PREFIX)]
        self._is_signed = self._frame is None and payload != UNSIGNED
        signed = ["sha256"] if self._is_signed else []
        self._sums = Checksums({MD5, *self._declared, *self._in_trailer, *signed})

    def keep_checksum(self, name: str | None) -> None:
        """Select the checksum algorithm to compute and store, regardless of the checksums that the
        client sends. Call this before reading the body.
        """
        if name is not None:
            self._kept = name
            self._sums.add(name)

    def take_checksums(self) -> dict[str, str]:
        """Return the checksums in the request's headers, by algorithm, and exclude them from the
        verification of the body.

        In CompleteMultipartUpload they describe the object rather than the request body.
        """
        declared, self._declared = self._declared, {}
        return declared

    async def stream_to(self, write: Callable[[Bytes], Awaitable[None]]) -> Received:
        """Stream the body to `write` as it arrives.

        :raises S3Error: if verification fails. The caller must then not publish the data.
        """
        while batch := await self._batch():
            # Clients send 16 KiB pieces. Joining them is cheaper than handling each separately.
            data = batch[0] if len(batch) == 1 else b"".join(batch)
            summing = self._sum(data)
            try:
                await write(data)
            finally:
                await summing
        return self._received()

    async def read(self, max_bytes: int) -> tuple[bytes, Received]:
        """Read the whole body into memory.

        :raises S3Error: if verification fails, or the body is longer than `max_bytes`.
        """
        pieces: list[Bytes] = []

        async def keep(piece: Bytes) -> None:
            nonlocal max_bytes
            max_bytes -= len(piece)
            if max_bytes < 0:
                raise S3Error("EntityTooLarge", "the request body is too large for this operation")
            pieces.append(piece)

        received = await self.stream_to(keep)
        return b"".join(pieces), received

    async def _batch(self) -> list[Bytes]:
        """Return the next batch of request body data with any `aws-chunked` framing removed, or an
        empty list at the end of the body.
        """
        batch: list[Bytes] = []
        size = 0
        while size < BATCH_BYTES and (data := await self._body.next()):
            pieces: Iterable[Bytes] = [data] if self._frame is None else self._frame.feed(data)
            for piece in pieces:
                batch.append(piece)
                size += len(piece)
            if self.length is not None and self._sums.size + size > self.length:
                raise self._length_mismatch(self._sums.size + size)
        return batch

    def _sum(self, data: Bytes) -> Deferred[Any]:
        if len(data) > SMALL_BYTES:
            return self._threads.run(self._sums.update, [data])
        self._sums.update([data])
        done = Deferred[Any]()
        done.callback(None)
        return done

    def _received(self) -> Received:
        sums, frame = self._sums, self._frame
        if (frame is not None and not frame.is_whole) or self.length not in (None, sums.size):
            raise self._length_mismatch(sums.size)
        if self._is_signed and sums.digest("sha256").hex() != self._payload:
            raise S3Error(
                "XAmzContentSHA256Mismatch",
                "the body does not match the signed SHA-256; nothing was stored",
            )
        if self._md5 is not None:
            sums.check(MD5, self._md5)
        declared = dict(self._declared)
        for name in self._in_trailer:
            value = frame.fields.get(PREFIX + name) if frame is not None else None
            if value is None:
                raise S3Error("InvalidRequest", f"the trailer has no {PREFIX}{name}")
            declared[name] = value
        for name, value in declared.items():
            sums.check(name, value)
        checksum = next(iter(declared.items()), None)
        if self._kept is not None:
            checksum = self._kept, encoded(sums.digest(self._kept))
        return Received(size=sums.size, md5=sums.digest(MD5), checksum=checksum)

    def _length_mismatch(self, size: int) -> S3Error:
        return S3Error(
            "IncompleteBody",
            f"expected {self.length if self.length is not None else 'more'} bytes, but received "
            f"{size}; nothing was stored",
        )


def _length(text: str | None) -> int | None:
    if text is None:
        return None
    if not re.fullmatch("[0-9]{1,18}", text):
        raise S3Error("InvalidArgument", "x-amz-decoded-content-length must be a number")
    return int(text)
