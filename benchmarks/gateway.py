"""Compare the throughput of the gateway and the native client in the same run.

    python -m benchmarks.gateway [--mib 1024] [--files 2000] [--idle 1000] [--runs 3] [--json FILE]

The benchmark starts a grid with one gateway. It transfers one large file with curl (HTTPS), boto3
(S3, with the default and the CRT client) and the native client. It then transfers 4 KiB files, 64
at a time, over HTTPS and with the native client, and again with --idle idle connections to the
gateway. --files 0 skips the small files.
"""

from __future__ import annotations

import argparse
import base64
import http.client
import os
import ssl
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from threading import local as thread_local
from typing import Any

import boto3
from boto3.s3.transfer import TransferConfig

import filegrid
from benchmarks.measuring import (
    MIB,
    ResourceMeter,
    ResourceUsage,
    local_grid,
    match_priority,
    pids_of,
    print_progress,
    report,
    throughput,
)
from benchmarks.sequential import make_source
from benchmarks.small_files import FILE_BYTES, many
from filegrid.deploy.environment import read_environment, write_environment
from filegrid.deploy.local_grid import LocalGrid
from filegrid.monitoring.statistics import spread

IN_FLIGHT = 64

CRT = TransferConfig(
    preferred_transfer_client="crt", multipart_chunksize=16 * MIB, max_concurrency=3
)
"""The configuration of boto3's CRT client that docs/s3.md recommends."""


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--mib", type=int, default=1024)
    arguments.add_argument("--files", type=int, default=2000)
    arguments.add_argument("--idle", type=int, default=1000)
    arguments.add_argument("--runs", type=int, default=3)
    arguments.add_argument("--json", type=Path)
    options = arguments.parse_args()
    with tempfile.TemporaryDirectory() as scratch, local_grid() as local:
        local.set_gateway_count(1)
        local.start("gateway-1")
        match_priority(pids_of(local).values())
        write_environment(local)
        gateway = Gateway(local)
        source = Path(scratch) / "source"
        make_source(source, options.mib * MIB)
        large = Large(local, gateway, source)
        small: dict[str, list[float]] = {}
        for _ in range(options.runs):
            large.run()
            if options.files:
                one_run(local, gateway, options.files, options.idle, small)
    figures = {name: throughput(uses, options.mib * MIB) for name, uses in large.uses.items()}
    report(
        {"mib": options.mib, "large": figures}
        | {"small_files_per_second": {name: spread(found) for name, found in small.items()}},
        options.json,
    )


class Gateway:
    """The address and credentials of a gateway, with helpers to send it requests."""

    def __init__(self, local: LocalGrid) -> None:
        self.environment = read_environment(local.folder)
        os.environ.update(self.environment)  # for boto3
        os.environ["SSL_CERT_FILE"] = self.environment["AWS_CA_BUNDLE"]  # for its CRT client
        self.address = self.environment["FILEGRID_WEB_URL"]
        self.user = ":".join(
            self.environment[name] for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
        )
        self._context = ssl.create_default_context(cafile=self.environment["AWS_CA_BUNDLE"])
        self._headers = {"Authorization": f"Basic {base64.b64encode(self.user.encode()).decode()}"}
        self._own = thread_local()

    def connect(self) -> http.client.HTTPSConnection:
        host = self.address.removeprefix("https://")
        connection = http.client.HTTPSConnection(host, context=self._context)
        connection.connect()
        return connection

    def ask(self, method: str, path: str, body: bytes | None = None) -> bytes:
        """Send a request over this thread's connection, and return the response body."""
        if not hasattr(self._own, "connection"):
            self._own.connection = self.connect()
        connection: http.client.HTTPSConnection = self._own.connection
        connection.request(method, path, body, self._headers)
        answer = connection.getresponse()
        found = answer.read()
        assert answer.status < 300, (answer.status, found)
        return found

    def curl(self, *arguments: str) -> None:
        authority = self.environment["AWS_CA_BUNDLE"]
        command = ["curl", "-sSf", "--cacert", authority, "-u", self.user, *arguments]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    @contextmanager
    def idle(self, count: int) -> Iterator[None]:
        """Hold `count` idle connections open."""
        with ExitStack() as open_ones:
            for _ in range(count):
                open_ones.callback(self.connect().close)
            yield


class Large:
    """The benchmark that uploads and downloads one large file with each client in turn."""

    def __init__(self, local: LocalGrid, gateway: Gateway, source: Path) -> None:
        self._local = local
        self._gateway = gateway
        self._source = source
        self._target = source.with_name("target")
        self.uses: dict[str, list[ResourceUsage]] = {}

    def run(self) -> None:
        s3: Any = boto3.client("s3")
        url, source, target = f"{self._gateway.address}/files", str(self._source), str(self._target)
        with filegrid.connect(str(self._local.grid_file)) as grid:
            grid.mkdir("/bench")
            self._watch("put, client", lambda: grid.put(source, "/bench/client"))
            self._watch("put, HTTPS", lambda: self._gateway.curl("-T", source, f"{url}/bench/web"))
            self._watch("put, S3", lambda: s3.upload_file(source, "bench", "s3"))
            self._watch("get, client", lambda: grid.get("/bench/client", target))
            self._watch("get, HTTPS", lambda: self._gateway.curl("-o", target, f"{url}/bench/web"))
            self._watch("get, S3", lambda: s3.download_file("bench", "s3", target))
            put = partial(s3.upload_file, source, "bench", "crt", Config=CRT)
            self._watch("put, S3, crt", put)
            get = partial(s3.download_file, "bench", "crt", target, Config=CRT)
            self._watch("get, S3, crt", get)
            grid.remove("/bench", recursive=True, now=True)

    def _watch(self, name: str, work: Callable[[], object]) -> None:
        with ResourceMeter(pids_of(self._local)) as watch:
            work()
        self.uses.setdefault(name, []).append(watch.use)
        print_progress(f"{name}: {self._source.stat().st_size / MIB / watch.use.seconds:.0f} MiB/s")


def one_run(
    local: LocalGrid, gateway: Gateway, count: int, idle: int, found: dict[str, list[float]]
) -> None:
    """Measure small writes and reads with the native client and over HTTPS."""
    data = os.urandom(FILE_BYTES)

    def measure(name: str, work: Callable[[], object]) -> None:
        with ResourceMeter() as watch:
            work()
        found.setdefault(name, []).append(count / watch.use.seconds)
        print_progress(f"{name}: {found[name][-1]:.0f} a second")

    with filegrid.connect(str(local.grid_file)) as grid, ThreadPoolExecutor(IN_FLIGHT) as threads:
        client = grid.client
        grid.mkdir("/small/web", parents=True)

        async def write(number: int) -> None:
            await client.write_bytes(f"/small/{number}", data)

        async def read(number: int) -> None:
            assert await client.read_bytes(f"/small/{number}") == data

        def ask(method: str, number: int) -> None:
            body = data if method == "PUT" else None
            assert gateway.ask(method, f"/files/small/web/{number}", body) in (data, b"")

        def all_by_web(method: str) -> None:
            list(threads.map(partial(ask, method), range(count)))

        measure("written, client", lambda: grid.runner.run(partial(many, write, count, IN_FLIGHT)))
        measure("written, HTTPS", lambda: all_by_web("PUT"))
        measure("read, client", lambda: grid.runner.run(partial(many, read, count, IN_FLIGHT)))
        measure("read, HTTPS", lambda: all_by_web("GET"))
        with gateway.idle(idle):
            measure(f"read, HTTPS, beside {idle} idle", lambda: all_by_web("GET"))
        grid.remove("/small", recursive=True, now=True)


if __name__ == "__main__":
    main()
