"""What a request brings: unframed, summed up, and held against all that was said of it."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass
from typing import Any

from twisted.internet.defer import Deferred

from filegrid.gateway.s3.checksums import MD5, PREFIX, Checksums, encoded, values_in
from filegrid.gateway.s3.chunked import ChunkedBody
from filegrid.gateway.s3.errors import S3Error
from filegrid.gateway.s3.signature import FRAMINGS, UNSIGNED, Chain
from filegrid.http.messages import Request
from filegrid.runtime import Bytes, Threads

BATCH_BYTES = 256 * 1024
"""Summed up at once: a thread costs as much as some 50 KiB of MD5."""
SMALL_BYTES = 16 * 1024
"""Not worth a thread."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Received:
    """Contents that are as they were said to be.

    :ivar checksum: the algorithm and base64 value to store: the one chosen with
        :meth:`Incoming.keep_checksum`, or else the sender's, or None.
    """

    size: int
    md5: bytes
    checksum: tuple[str, str] | None


class Incoming:
    """The contents of one request, taken once.

    :param payload: what was signed of them; see :class:`~filegrid.gateway.s3.signature.Claim`.
    :param chain: checks chunks that are signed.
    :ivar length: as it was said; None where it was not.
    """

    def __init__(self, request: Request, payload: str, chain: Chain | None, threads: Threads):
        """:raises S3Error: where it says something that cannot be."""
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
            raise S3Error("InvalidRequest", "aws-chunked needs its x-amz-content-sha256")
        self._said = values_in(request.headers)
        self._kept: str | None = None
        self._md5 = request.headers.get("content-md5")
        trailer = (request.headers.get("x-amz-trailer") or "").lower().split(",")
        names = [name.strip() for name in trailer if self._frame is not None]
        self._later = [name.removeprefix(PREFIX) for name in names if name.startswith(PREFIX)]
        self._is_signed = self._frame is None and payload != UNSIGNED
        signed = ["sha256"] if self._is_signed else []
        self._sums = Checksums({MD5, *self._said, *self._later, *signed})

    def keep_checksum(self, name: str | None) -> None:
        """Compute this checksum even if the sender gives none, or another. Call before reading."""
        if name is not None:
            self._kept = name
            self._sums.add(name)

    def take_checksums(self) -> dict[str, str]:
        """Return the checksum headers, and do not verify the body against them.

        In CompleteMultipartUpload they describe the object rather than the request body.
        """
        said, self._said = self._said, {}
        return said

    async def pour(self, write: Callable[[Bytes], Awaitable[None]]) -> Received:
        """Give all to `write`, while it comes.

        :raises S3Error: where it is not what was said; nothing may be published then.
        """
        while batch := await self._batch():
            # Programs send pieces of 16 KiB; to take each by itself costs more than a copy.
            data = batch[0] if len(batch) == 1 else b"".join(batch)
            summing = self._sum(data)
            try:
                await write(data)
            finally:
                await summing
        return self._received()

    async def read(self, most_bytes: int) -> tuple[bytes, Received]:
        """All, where it is no more than `most_bytes`.

        :raises S3Error: as :meth:`pour`, and where it is longer.
        """
        pieces: list[Bytes] = []

        async def keep(piece: Bytes) -> None:
            nonlocal most_bytes
            most_bytes -= len(piece)
            if most_bytes < 0:
                raise S3Error("EntityTooLarge", "the body is too long for such a request")
            pieces.append(piece)

        received = await self.pour(keep)
        return b"".join(pieces), received

    async def _batch(self) -> list[Bytes]:
        """The next contents; none at the end."""
        batch: list[Bytes] = []
        size = 0
        while size < BATCH_BYTES and (data := await self._body.next()):
            pieces: Iterable[Bytes] = [data] if self._frame is None else self._frame.feed(data)
            for piece in pieces:
                batch.append(piece)
                size += len(piece)
            if self.length is not None and self._sums.size + size > self.length:
                raise self._cut(self._sums.size + size)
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
            raise self._cut(sums.size)
        if self._is_signed and sums.digest("sha256").hex() != self._payload:
            raise S3Error(
                "XAmzContentSHA256Mismatch", "the body is not what was signed; nothing was stored"
            )
        if self._md5 is not None:
            sums.check(MD5, self._md5)
        said = dict(self._said)
        for name in self._later:
            value = frame.fields.get(PREFIX + name) if frame is not None else None
            if value is None:
                raise S3Error("InvalidRequest", f"the trailer has no {PREFIX}{name}")
            said[name] = value
        for name, value in said.items():
            sums.check(name, value)
        checksum = next(iter(said.items()), None)
        if self._kept is not None:
            checksum = self._kept, encoded(sums.digest(self._kept))
        return Received(size=sums.size, md5=sums.digest(MD5), checksum=checksum)

    def _cut(self, size: int) -> S3Error:
        return S3Error(
            "IncompleteBody",
            f"{self.length if self.length is not None else 'more'} bytes were announced, and"
            f" {size} came; nothing was stored",
        )


def _length(text: str | None) -> int | None:
    if text is None:
        return None
    if not re.fullmatch("[0-9]{1,18}", text):
        raise S3Error("InvalidArgument", "x-amz-decoded-content-length is a number")
    return int(text)
