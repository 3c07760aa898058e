"""Tests for shell completion."""

from __future__ import annotations

import json
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from filegrid.cli import complete
from filegrid.cli.complete import split
from filegrid.cli.quick import rpc, wire
from filegrid.protocol.frames import FrameDecoder, Plane
from filegrid.protocol.wire.frame_pb2 import ROLE_OPERATOR, Frame, Hello, Reply
from filegrid.protocol.wire.head_pb2 import List, Listing
from filegrid.protocol.wire.values_pb2 import NODE_KIND_FILE, NODE_KIND_FOLDER, Fault, Node
from tests.net import pki_fixtures

COMMANDS = json.loads(Path(complete.__file__).with_name("commands.json").read_text())

NAMES = {"/": ["photos/", "plan b"], "/photos": ["cat.jpg", "odd\nname"]}


def listed(grid: str, folder: str, start: str) -> list[str]:
    """List a fake grid. Any grid named by ``--grid`` is empty."""
    return [name for name in NAMES[folder] if name.startswith(start) and not grid]


class Messages(SynchronousTestCase):
    def test_messages(self) -> None:
        """The hand-written encoder and decoder agree with protobuf."""
        request = wire.call(wire.LIST, wire.list_request("/é", complete.before("b")), 1.0)
        frames = wire.framed(wire.hello("filegrid://grid-1/operator/ann")) + wire.framed(request)
        sent = [*FrameDecoder(Plane.CONTROL).feed(frames)]
        hello, call = sent
        assert isinstance(hello, Frame) and isinstance(call, Frame)
        self.assertEqual(
            hello.hello,
            Hello(
                protocol_version=1,
                grid_id="grid-1",
                role=ROLE_OPERATOR,
                name="ann",
                wants_heads=True,
            ),
        )
        self.assertEqual(call.call.id, 1)
        self.assertEqual(call.call.list, List(path="/é", after="a\U0010ffff", limit=1000))
        nodes = [
            Node(path="/é/b", kind=NODE_KIND_FILE, size=2**40, mtime_ms=-1),
            Node(path="/é/bé", kind=NODE_KIND_FOLDER),
        ]
        reply = Reply(call_id=1, listing=Listing(nodes=nodes)).SerializeToString()
        self.assertEqual([*wire.names(wire.first(reply, wire.LISTING))], ["b", "bé/"])
        away = Reply(call_id=1, fault=Fault(what="no", leader="h:1")).SerializeToString()
        fault = wire.first(away, wire.FAULT)
        self.assertEqual(wire.first(fault, wire.LEADER), b"h:1")

    def test_byte_order_mark(self) -> None:
        """Completion works if the configuration file starts with a byte order mark."""
        config = pki_fixtures.folder() / "marked.toml"
        config.write_text(
            f'\ufeff[grid]\nid = "{pki_fixtures.GRID_ID}"\nheads = ["h:1"]\n'
            '[tls]\ncertificate = "alice.pem"\nauthority = "ours/ca.pem"\n',
            encoding="utf-8",
        )
        listing = Listing(nodes=[Node(path="/ab", kind=NODE_KIND_FILE)])
        reply = Reply(call_id=1, listing=listing).SerializeToString()
        self.patch(rpc.LeaderConnection, "_exchange", lambda *_: reply)
        self.assertEqual(complete.list_grid(str(config), "/", "a"), ["ab"])


class Complete(SynchronousTestCase):
    def found(self, line: str) -> tuple[bool, list[str]]:
        return complete.complete(split(line)[0], COMMANDS, listed)

    def test_words(self) -> None:
        """Commands, subcommands, options and option values are completed."""
        for line, wanted in {
            "filegrid sy": ["sync"],
            "filegrid --timeout 3 sy": ["sync"],
            "filegrid key r": ["remove", "renew"],
            "filegrid sync --d": ["--delete", "--dry-run"],
            "filegrid grant set ann ": ["read", "add", "change", "manage"],
            "filegrid find / --type ": ["f", "d", "l"],
            "filegrid nonsense x": [],
            "filegrid sync --exclude ": [],
        }.items():
            self.assertEqual(self.found(line), (False, wanted), line)

    def test_paths(self) -> None:
        """Grid paths, local paths or both are completed, depending on the argument."""
        for line, wanted in {
            "filegrid ls ": (False, ["/"]),
            "filegrid ls /": (False, ["/photos/", "/plan b"]),
            "filegrid ls -l '/plan ": (False, ["/plan b"]),
            "filegrid rm /a /photos/": (False, ["/photos/cat.jpg"]),
            "filegrid ls --grid other.toml /p": (False, []),
            "filegrid ls --grid ": (True, []),
            "filegrid put /p": (True, []),
            "filegrid put a\\ b /p": (True, ["/photos/", "/plan b"]),
            "filegrid get /photos/c": (False, ["/photos/cat.jpg"]),
            "filegrid sync ": (True, ["grid:/"]),
            "filegrid sync . grid:/ph": (False, ["grid:/photos/"]),
        }.items():
            self.assertEqual(self.found(line), wanted, line)
