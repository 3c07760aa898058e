"""Tests that `filegrid ls` starts quickly by avoiding slow imports."""

from __future__ import annotations

import re
import subprocess
import sys

from google.protobuf.message import Message
from twisted.internet.threads import deferToThread
from twisted.trial.unittest import SynchronousTestCase

from filegrid import errors, model
from filegrid.cli.quick import rpc
from filegrid.cli.quick.wire import MORE, NODE, STAT
from filegrid.config import client
from filegrid.errors import GridError
from filegrid.protocol.frames import MAX_CONTROL_BYTES
from filegrid.protocol.wire.frame_pb2 import Call, Reply
from filegrid.protocol.wire.head_pb2 import List, Listing
from filegrid.protocol.wire.values_pb2 import NODE_KIND_FOLDER, ErrorCode, Node
from tests.functional.test_quick_rpc import HeadCase

LS = """
import sys, ssl
needed = set(sys.modules)
from filegrid.cli import main
from filegrid.cli.quick import rpc
rpc.TIMEOUT_SECONDS = rpc.CONNECT_SECONDS = 15.0  # this machine may have other work
main.run(["--grid", sys.argv[1], "ls", "/"])
print(*sys.modules.keys() - needed)
"""

HEAVY = (
    *("blake3", "cryptography", "dataclasses", "google.protobuf", "json", "pathlib", "twisted"),
    *("filegrid.client", "filegrid.model", "filegrid.config.schema"),
)
"""Modules that take milliseconds to import. Python itself and ssl account for most of the remaining
time.
"""


class Startup(HeadCase):
    async def test_ls(self) -> None:
        """``ls`` prints a listing of several pages without importing any slow module."""

        def answer(request: Message) -> Listing:
            assert isinstance(request, List)
            if request.after:
                return Listing(nodes=[Node(path="/c")])
            folder = Node(path="/b", kind=NODE_KIND_FOLDER)
            return Listing(nodes=[Node(path="/a"), folder], more=True)

        config = self.config(await self.listen(answer))
        command = [sys.executable, "-c", LS, config]
        done = await deferToThread(subprocess.run, command, capture_output=True, text=True)
        *names, modules = done.stdout.splitlines()
        self.assertEqual((names, done.stderr), (["a", "b", "c"], ""))
        self.assertEqual(set(HEAVY).intersection(modules.split()), set())


class DuplicatedConstants(SynchronousTestCase):
    """Constants that are duplicated to avoid importing the modules that define them."""

    def test_protocol_constants(self) -> None:
        """The duplicated field numbers and limits match the originals."""
        self.assertEqual((STAT, NODE), (Call.STAT_FIELD_NUMBER, Reply.NODE_FIELD_NUMBER))
        self.assertEqual(rpc.BLOCK_BYTES, model.BLOCK_BYTES)
        self.assertEqual(rpc.MAX_CHUNK_BYTES, client.MAX_CHUNK_BYTES)
        self.assertEqual(
            (MORE, rpc.MAX_REPLY_BYTES), (Listing.MORE_FIELD_NUMBER, MAX_CONTROL_BYTES)
        )

    def test_codes(self) -> None:
        """Each error class has the code of the ErrorCode value with the same name."""
        kinds = {kind for kind in vars(errors).values() if isinstance(kind, type)}
        codes = {}
        for kind in kinds:
            if issubclass(kind, GridError) and kind is not GridError:
                words = re.findall("[A-Z][a-z]*", kind.__name__.removesuffix("Error"))
                codes["_".join(["ERROR_CODE", *words]).upper()] = kind.code
        self.assertEqual({"ERROR_CODE_UNSPECIFIED": 0, **codes}, dict(ErrorCode.items()))
