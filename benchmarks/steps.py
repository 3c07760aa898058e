"""The baseline for a single small file: only the network and disk steps, without any logic.

A write goes to three processes at once, and each appends 4 KiB to a file and syncs it. It then goes
to a fourth, which does the same together with two followers and inserts a database row. A read asks
the fourth process and then one of the three. As in a grid, each process is a reactor with disk
threads that speaks protobuf over mutual TLS. There are no files, names, deadlines or errors.
"""

from __future__ import annotations

import multiprocessing
import os
import sqlite3
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from multiprocessing.connection import Connection
from pathlib import Path
from typing import Any

from twisted.internet.defer import Deferred, gatherResults

from benchmarks.echo import Framed, builder
from filegrid.model import Address
from filegrid.protocol.wire.frame_pb2 import Data, Frame
from filegrid.runtime import Runtime

WRITE = Frame(data=Data(call_id=1, digest=bytes(4096)))
READ = Frame(data=Data(call_id=2))
ANSWER = Frame(data=Data(call_id=3, digest=bytes(4096)))

STORES, FOLLOWERS = 3, 2


class Peer(Framed):
    """A client connection whose replies arrive in request order."""

    def __init__(self) -> None:
        super().__init__()
        self._asked: deque[Deferred[Frame]] = deque()

    def ask(self, frame: Frame) -> Deferred[Frame]:
        answer: Deferred[Frame] = Deferred()
        self._asked.append(answer)
        self.say(frame)
        return answer

    def received(self, frame: Frame) -> None:
        self._asked.popleft().callback(frame)


class Node(Framed):
    """A server that stores each write, and replicates it to its followers if it has any."""

    def __init__(self, runtime: Runtime, file: int, database: Path, others: Sequence[Peer]) -> None:
        super().__init__()
        self._threads = runtime.threads
        self._file = file
        self._database = database
        self._others = others

    def received(self, frame: Frame) -> Frame | None:
        if frame == READ:
            return ANSWER
        Deferred.fromCoroutine(self._keep(frame))
        return None

    async def _keep(self, frame: Frame) -> None:
        keeping = self._threads.lane("log").run(self._append, frame.data.digest)
        await gatherResults([keeping, *(peer.ask(frame) for peer in self._others)])
        if self._others:
            await self._threads.lane("state").run(self._add_row)
        self.say(READ)

    def _append(self, data: bytes) -> None:
        os.write(self._file, data)
        os.fdatasync(self._file)

    def _add_row(self) -> None:
        with sqlite3.connect(self._database) as database:
            database.execute("INSERT INTO names VALUES (NULL)")


def _serve(pipe: Connection, tls: tuple[Path, Path], file: Path, others: Sequence[int]) -> None:
    from twisted.internet import reactor

    from filegrid.net.pki.credentials import Credentials
    from filegrid.net.reactor import make_runtime

    runtime = make_runtime(reactor, Credentials(*tls))
    database = file.with_suffix(".sqlite")
    with sqlite3.connect(database) as made:
        made.execute("PRAGMA journal_mode = WAL")
        made.execute("CREATE TABLE names (id INTEGER PRIMARY KEY)")

    async def start() -> None:
        peers = [await meet(runtime, port) for port in others]
        log = os.open(file, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
        build = builder(lambda: Node(runtime, log, database, peers))
        listener = await runtime.network.listen(Address("127.0.0.1", 0), build)
        pipe.send(listener.address.port)

    running: Any = reactor
    running.callWhenRunning(lambda: Deferred.fromCoroutine(start()))
    running.run()


async def meet(runtime: Runtime, port: int) -> Peer:
    peer = Peer()
    await runtime.network.connect(
        Address("127.0.0.1", port), builder(lambda: peer), timeout_seconds=5
    )
    return peer


@dataclass(frozen=True, slots=True, kw_only=True)
class Steps:
    """The ports and process IDs of the baseline's servers."""

    pids: dict[str, int]
    stores: list[int]
    leader: int

    async def connect(self, runtime: Runtime) -> Walk:
        return Walk(
            [await meet(runtime, port) for port in self.stores], await meet(runtime, self.leader)
        )


@dataclass(frozen=True, slots=True)
class Walk:
    stores: list[Peer]
    leader: Peer

    async def write(self, number: int) -> None:
        await gatherResults([store.ask(WRITE) for store in self.stores])
        await self.leader.ask(WRITE)

    async def read(self, number: int) -> None:
        await self.leader.ask(READ)
        await self.stores[number % STORES].ask(READ)


@contextmanager
def steps(tls: tuple[Path, Path], folder: Path) -> Iterator[Steps]:
    """Start the baseline's processes, with their files in `folder`, and stop them on exit.

    :param tls: the certificate that all of them present, and its authority.
    """
    spawn = multiprocessing.get_context("spawn")
    processes, ports = [], []
    try:
        for number in range(STORES + FOLLOWERS + 1):
            ours, theirs = spawn.Pipe()
            others = ports[STORES:]  # the last process leads the two before it
            others = others if len(others) == FOLLOWERS else []
            process = spawn.Process(
                target=_serve, args=(theirs, tls, folder / f"log-{number}", others), daemon=True
            )
            process.start()
            processes.append(process)
            ports.append(ours.recv())
        pids = {f"step {number}": process.pid or 0 for number, process in enumerate(processes)}
        yield Steps(pids=pids, stores=ports[:STORES], leader=ports[-1])
    finally:
        for process in processes:
            process.terminate()
            process.join()
