"""`filegrid demo`: demonstrate fault tolerance on this machine in under a minute."""

from __future__ import annotations

import contextlib
import os
import random
import shutil
import signal
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future
from filecmp import cmp
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from filegrid.cli.commands.local_grid import readiness
from filegrid.cli.common.output import connect, human_bytes
from filegrid.errors import DeadlineExceeded, IntegrityError

if TYPE_CHECKING:
    from rich.console import Console

    from filegrid.deploy.local_grid import LocalGrid

_MIB = 1024 * 1024
_BIG_BYTES = 64 * _MIB
_SMALL_FILES = 40
_MAX_SMALL_BYTES = 64 * 1024
_TIMEOUT_SECONDS = 30.0

_SETTINGS = {
    "grid.chunk_bytes": str(8 * _MIB),
    "chunk.heartbeat_seconds": "0.2",
    "chunk.suspect_seconds": "0.6",
    "chunk.dead_seconds": "2",
    "repair.mib_per_second": "0",
}
"""Short timeouts, so that the demo does not keep the viewer waiting."""

_VICTIM = "chunk-2"


@click.command()
def demo() -> None:
    """Watch a temporary grid survive server failures.

    The demo starts a grid on this machine, and kills a chunk server and the leader while files are
    being transferred. It runs in a temporary folder, which it removes afterwards.
    """
    from rich.console import Console

    from filegrid.deploy.local_grid import LocalGrid

    console = Console(highlight=False)
    # Clean up after SIGTERM (from `timeout`, for example) as after Ctrl-C.
    before = signal.signal(signal.SIGTERM, signal.default_int_handler)
    folder = Path(tempfile.mkdtemp(prefix="filegrid-demo-"))
    grid = LocalGrid(folder / "grid")
    began_at = time.monotonic()
    try:
        _Demo(console, grid, folder).run()
    finally:
        _clean_up(grid, folder)
        signal.signal(signal.SIGTERM, before)
    seconds = time.monotonic() - began_at
    console.print(
        f"[bold green]Done[/] in {seconds:.0f} seconds. The temporary grid has been removed."
    )


def _clean_up(grid: LocalGrid, folder: Path) -> None:
    """Stop all nodes and remove the folder. A second Ctrl-C is ignored until this is done."""
    before = signal.signal(signal.SIGINT, signal.SIG_IGN)
    try:
        if grid.exists:
            try:
                grid.down()
            except Exception:
                for name in grid.running():
                    grid.kill(name)
                raise
    finally:
        shutil.rmtree(folder, ignore_errors=True)
        signal.signal(signal.SIGINT, before)


class _Demo:
    """The steps of the demo."""

    def __init__(self, console: Console, grid: LocalGrid, folder: Path) -> None:
        self._console = console
        self._grid = grid
        self._local = folder / "local"

    def run(self) -> None:
        self._local.mkdir()
        self._start()
        with connect(self._grid.grid_file, _TIMEOUT_SECONDS) as client:
            big, small = self._make_files()
            with self._step(f"Upload {human_bytes(_BIG_BYTES)} and kill {_VICTIM} midway"):
                self._run_with_fault(
                    lambda: client.put(str(big), "/big.bin"), lambda: self._grid.kill(_VICTIM)
                )
            with self._step(f"Upload {len(small)} small files"):
                client.mkdir("/small")
                for file in small:
                    client.put(str(file), f"/small/{file.name}")
            self._download(client, big, small)
            self._heal(client)
        with self._step("Stop the grid"):
            self._grid.down()

    def _start(self) -> None:
        from filegrid.deploy.local_grid import Shape

        with self._step("Start a grid: 3 heads, 3 health nodes, 5 chunk servers, 3 replicas"):
            self._grid.make(Shape(settings=_SETTINGS))
            self._grid.start(*self._grid.nodes)
            self._grid.wait_ready(readiness(self._grid))

    def _make_files(self) -> tuple[Path, list[Path]]:
        big = self._local / "big.bin"
        with open(big, "wb") as file:
            for _ in range(_BIG_BYTES // _MIB):
                file.write(os.urandom(_MIB))
        small = [self._local / f"small-{number}.bin" for number in range(_SMALL_FILES)]
        for path in small:
            path.write_bytes(os.urandom(random.randint(1, _MAX_SMALL_BYTES)))
        return big, small

    def _download(self, client: Any, big: Path, small: list[Path]) -> None:
        copy = self._local / "copy"
        copy.mkdir()
        leader = self._leader(client)
        with self._step(f"Download the files and kill the leader, {leader}, midway") as say:
            self._run_with_fault(
                lambda: client.get("/big.bin", str(copy / big.name)),
                lambda: self._grid.kill(leader),
            )
            for file in small:
                client.get(f"/small/{file.name}", str(copy / file.name))
            say(f"{self._leader(client, other_than=leader)} was elected as the new leader")
        with self._step(f"Compare all {len(small) + 1} files byte for byte"):
            for file in (big, *small):
                if not cmp(file, copy / file.name, shallow=False):
                    raise IntegrityError("the downloaded file differs from the original", file.name)

    def _leader(self, client: Any, other_than: str | None = None) -> str:
        """Wait for a leader and return its name. During an election, the grid's status has no
        leader.
        """
        deadline_at = time.monotonic() + _TIMEOUT_SECONDS
        while (leader := client.status()["leader"]) in (None, other_than):
            if time.monotonic() > deadline_at:
                raise DeadlineExceeded(f"no head was elected within {_TIMEOUT_SECONDS:g} seconds")
            time.sleep(0.1)
        return str(leader)

    def _heal(self, client: Any) -> None:
        with self._step(f"Heal: re-replicate the chunks that {_VICTIM} held") as say:
            deadline_at = time.monotonic() + _TIMEOUT_SECONDS
            while True:
                status = client.status()
                chunks = status["chunks"]
                dead = any(
                    server["name"] == _VICTIM and server["state"] == "dead"
                    for server in status["chunk_servers"]
                )
                short = chunks["under_replicated"] + chunks["missing"]
                # The server's replicas still count until it is declared dead.
                if dead and short == 0 and chunks["healthy"] == chunks["total"] > 0:
                    say(f"all {chunks['total']} chunks have 3 good replicas again")
                    return
                if time.monotonic() > deadline_at:
                    raise DeadlineExceeded(
                        f"{short} chunks still have too few replicas after {_TIMEOUT_SECONDS:g} "
                        "seconds"
                    )
                time.sleep(0.1)

    def _run_with_fault(self, transfer: Callable[[], object], fault: Callable[[], object]) -> None:
        """Call `fault` while `transfer` runs in a thread, and raise any error of the transfer."""
        done: Future[object] = Future()

        def work() -> None:
            try:
                done.set_result(transfer())
            except BaseException as error:
                done.set_exception(error)

        threading.Thread(target=work, daemon=True).start()
        time.sleep(0.1)
        fault()
        done.result()

    @contextlib.contextmanager
    def _step(self, text: str) -> Iterator[Callable[[str], None]]:
        """Show a step and its duration. Yield a function that adds a line of detail."""
        began_at = time.monotonic()
        words: list[str] = []
        with self._console.status(text):
            yield words.append
        seconds = time.monotonic() - began_at
        self._console.print(f"[green]✓[/] {text} [dim]({seconds:.1f} s)[/]")
        for word in words:
            self._console.print(f"  {word}")
