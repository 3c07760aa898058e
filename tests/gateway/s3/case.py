"""A simulated grid with an S3 gateway and one access key, whose requests botocore signs."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple
from xml.etree.ElementTree import Element, fromstring

from filegrid.gateway.callers import Callers
from filegrid.gateway.s3.router import S3Router
from filegrid.http.messages import Request
from filegrid.model import Role
from filegrid.runtime import Bytes
from tests.gateway.s3.signed import signed
from tests.grid.case import GridCase


class Got(NamedTuple):
    """A response from the gateway."""

    status: int
    headers: dict[str, str]
    body: bytes

    @property
    def root(self) -> Element:
        """The root element of the XML body, with namespaces removed."""
        root = fromstring(self.body)
        for element in root.iter():
            element.tag = element.tag.rpartition("}")[2]
        return root

    @property
    def code(self) -> str:
        """The S3 error code."""
        return self.text("Code")

    def text(self, path: str) -> str:
        return self.root.findtext(path) or ""

    def texts(self, path: str) -> list[str]:
        return [one.text or "" for one in self.root.findall(path)]


class S3Case(GridCase):
    """Base class with one bucket, `photos`, and an access key named `tester`."""

    def setUp(self) -> None:
        super().setUp()
        self.grid.advance(2)  # let the heads agree on the feature level
        self.operator = self.new_client("operator", role=Role.OPERATOR)
        self.gateway = self.new_client("gateway-1", role=Role.GATEWAY)
        self.callers = Callers(self.gateway)
        self.s3 = S3Router(self.gateway, self.callers, ["grid.example"])
        self.key = self.run_(self.operator.accounts.add_key("tester"))
        self.run_(self.client.mkdir("/photos"))

    def tearDown(self) -> None:
        for one in (self.callers, self.gateway, self.operator):
            self.run_(one.close())
        super().tearDown()

    def sign(self, method: str, path: str, *what: Any, **options: Any) -> Request:
        """Return a request signed with this test's key at the grid's current time."""
        options.setdefault("access_key", self.key.access_key)
        options.setdefault("secret_key", self.key.secret_key)
        now = self.gateway.access.runtime.wall_seconds()
        return signed(method, path, *what, now=now, **options)

    def ask(
        self,
        method: str,
        path: str,
        query: Sequence[tuple[str, str]] = (),
        headers: Mapping[str, str] | None = None,
        *pieces: Bytes,
        **options: Any,
    ) -> Got:
        return self.send(self.sign(method, path, query, headers, *pieces, **options))

    def send(self, request: Request) -> Got:
        return self.run_(self._send(request), seconds=600)

    async def _send(self, request: Request) -> Got:
        answer = await self.s3(request)
        headers = {name.lower(): value for name, value in answer.headers}
        if isinstance(answer.body, (bytes, bytearray, memoryview)):
            return Got(answer.status, headers, bytes(answer.body))
        body = b"".join([bytes(piece) async for piece in answer.body])
        assert answer.length in (None, len(body))
        return Got(answer.status, headers, body)

    def store(self, key: str, data: bytes = b"data", **headers: str) -> Got:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        got = self.ask("PUT", f"/photos/{key}", (), named, data)
        self.assertEqual(got.status, 200, got.body)
        return got
