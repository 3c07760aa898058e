"""Test a grid whose packets are silently dropped for a while."""

from __future__ import annotations

import fcntl
import json
import socket
import struct
import subprocess
import sys
import time
from pathlib import Path

from twisted.trial.unittest import SkipTest

from tests.functional.case import FILEGRID, RealGrid

CUT_SECONDS = 14.0
"""Long enough for the head to drop the servers and for its final packets to be lost."""

BACK_SECONDS = 40.0

_UP = 1
_NAME_AND_FLAGS = struct.Struct("16sH14x")
_GET_FLAGS, _SET_FLAGS = 0x8913, 0x8914
"""The ioctl requests for a network device's flags; see netdevice(7)."""


def switch_loopback(*, on: bool) -> None:
    """Bring the loopback device up or down. While it is down, no packets are delivered."""
    with socket.socket() as any_socket:
        asked = fcntl.ioctl(any_socket, _GET_FLAGS, _NAME_AND_FLAGS.pack(b"lo", 0))
        flags = _NAME_AND_FLAGS.unpack(asked)[1]
        flags = flags | _UP if on else flags & ~_UP
        fcntl.ioctl(any_socket, _SET_FLAGS, _NAME_AND_FLAGS.pack(b"lo", flags))


def main(home: str) -> None:
    """Partition all nodes, then wait for the servers to return. Needs a private network
    namespace.
    """
    switch_loopback(on=True)
    shape = ("--heads", "1", "--health", "0", "--chunk-servers", "3")
    subprocess.run([*FILEGRID, "up", "--home", home, *shape], check=True)
    switch_loopback(on=False)
    time.sleep(CUT_SECONDS)
    switch_loopback(on=True)
    end = time.monotonic() + BACK_SECONDS
    states: list[str] = []
    while states != ["live"] * 3 and time.monotonic() < end:
        grid = ("--grid", f"{home}/grid.toml")
        said = subprocess.run([*FILEGRID, *grid, "status", "--json"], capture_output=True)
        if said.returncode == 0:
            states = [server["state"] for server in json.loads(said.stdout)["chunk_servers"]]
    print(*states)


class Vanished(RealGrid):
    def test_chunk_servers_reconnect(self) -> None:
        """Chunk servers reconnect to the head automatically."""
        private = ["unshare", "--map-root-user", "--net"]
        if subprocess.run([*private, "true"], capture_output=True).returncode:
            raise SkipTest("no network namespaces here")
        program = f"from tests.functional.test_packet_loss import main; main({str(self.home)!r})"
        done = subprocess.run(
            [*private, sys.executable, "-c", program],
            env={**self.environment, "PYTHONPATH": str(Path(__file__).parents[2])},
            capture_output=True,
            text=True,
            timeout=200,
            check=False,
        )
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertEqual(done.stdout.splitlines()[-1], "live live live", done.stdout)
