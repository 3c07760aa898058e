"""A real grid that grows from one head to three, and loses the first."""

from __future__ import annotations

import json
import socket
import subprocess
import time
from pathlib import Path

from filegrid.deploy.local_grid import TWISTD
from tests.functional.case import RealGrid
from tests.functional.warm import warm_python


class Growing(RealGrid):
    def setUp(self) -> None:
        super().setUp()
        self.operator = ("--grid", str(self.home / "operator.toml"))

    def join(self, role: str, name: str) -> None:
        """Join a node by invitation, and start it with the command that `join` prints."""
        token = self.filegrid("invite", role, name, *self.operator).strip()
        home = self.files / name
        with socket.socket() as probe:
            probe.bind(("127.0.0.1", 0))
            address = f"127.0.0.1:{probe.getsockname()[1]}"
        said = json.loads(
            self.filegrid("join", token, "--home", str(home), "--address", address, "--json")
        )
        self.assertEqual((said["role"], said["name"]), (role, name))
        log = ("--pidfile", str(home / f"{name}.pid"), "--logfile", str(home / "log"))
        twistd, *service = said["command"]
        self.assertEqual(Path(twistd).name, "twistd")
        subprocess.run([warm_python(), *TWISTD[1:], *log, *service], check=True, timeout=60)

    def address(self, name: str) -> str:
        """Wait until the head appears in `status`, and return its address."""
        deadline_at = time.monotonic() + 20
        while time.monotonic() < deadline_at:
            for head in self.status()["heads"]:
                if head["name"] == name:
                    return str(head["address"])
            time.sleep(0.1)
        raise AssertionError(f"{name} is not there")

    def test_one_to_three(self) -> None:
        """All files survive adding two heads and then removing and killing the first."""
        self.filegrid(
            *("up", "--home", str(self.home), "--heads", "1", "--health", "1"),
            *("--chunk-servers", "2"),
        )
        file = self.make_file("file", 100_000)
        self.filegrid("put", str(file), "/file")
        for name in ("head-2", "head-3"):
            self.join("head", name)
            address = self.address(name)
            self.assertIn(
                "is now a voting member",
                self.filegrid("heads", "add", name, address, *self.operator),
            )
        self.assertEqual([one["role"] for one in self.status()["heads"]].count("standby"), 2)
        self.join("chunk", "chunk-9")
        self.filegrid("heads", "add", "head-2", "nowhere", *self.operator, code=2)
        self.filegrid("heads", "remove", "head-1", code=7)
        self.filegrid("heads", "remove", "head-1", *self.operator)
        grid_file = self.home / "grid.toml"
        lines = grid_file.read_text().splitlines()
        heads = ", ".join(f'"{one["address"]}"' for one in self.status()["heads"])
        grid_file.write_text(
            "\n".join(f"heads = [{heads}]" if one.startswith("heads = ") else one for one in lines)
        )
        self.node("kill", "head-1")
        time.sleep(1)
        self.assertEqual(
            sorted(one["name"] for one in self.status()["heads"]), ["head-2", "head-3"]
        )
        self.filegrid("put", str(file), "/again", "--replication", "3")  # needs the new server
        self.filegrid("get", "/file", str(self.files / "out"))
        self.assertSame(file, self.files / "out")
