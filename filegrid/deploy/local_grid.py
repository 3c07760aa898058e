"""Run a whole grid on this machine, with one twistd process per node."""

from __future__ import annotations

import contextlib
import difflib
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from shlex import quote

import psutil

from filegrid.config.schema import expand_home
from filegrid.deploy.executables import one_file, twistd
from filegrid.deploy.local_gateways import set_gateway_count
from filegrid.deploy.local_home import (
    Home,
    Shape,
    check_same,
    has_home,
    load_home,
    role_of,
    save_home,
)
from filegrid.deploy.local_ports import check_ports
from filegrid.deploy.local_setup import make_home
from filegrid.errors import DeadlineExceeded, InvalidRequest, Unavailable

TWISTD = (
    tuple(twistd())
    if one_file()
    else (sys.executable, "-c", "from twisted.scripts.twistd import run; run()")
)
"""The command that runs this environment's twistd, regardless of PATH."""

START_SECONDS = 60.0
STOP_SECONDS = 30.0
READY_SECONDS = 60.0
_POLL_SECONDS = 0.05

_MAX_LOG_BYTES = 16 * 1024
"""How much of the end of a log is searched for the cause of a failed start."""


@dataclass(frozen=True, slots=True)
class _Starting:
    """A twistd process that has been launched but has not daemonized yet."""

    node: str
    process: subprocess.Popen[str]
    log_bytes: int


class LocalGrid:
    """A grid whose nodes all run on this machine, from the home folder `folder`. Its methods block.

    :param twistd: the command that starts a node.
    """

    def __init__(self, folder: str | Path, twistd: Sequence[str] = TWISTD) -> None:
        self.folder = expand_home(folder).resolve()
        self._twistd = twistd
        self._not_started: dict[str, Unavailable] = {}

    @property
    def exists(self) -> bool:
        return has_home(self.folder)

    @property
    def home(self) -> Home:
        """The contents of home.json.

        :raises NoSuchPath: if the folder holds no grid.
        """
        return load_home(self.folder)

    @property
    def nodes(self) -> list[str]:
        """The names of all nodes, heads first."""
        home = self.home
        return [*home.ports, *home.gateways]

    @property
    def grid_file(self) -> Path:
        """The configuration file for clients."""
        return self.folder / "grid.toml"

    @property
    def operator_file(self) -> Path:
        """The configuration file for the operator."""
        return self.folder / "operator.toml"

    def make(self, shape: Shape, gateways: int = 0) -> None:
        """Create the grid's home folder with :func:`filegrid.deploy.local_setup.make_home`.

        :param gateways: the number of gateways.
        :raises Unavailable: if a requested port is in use. Nothing is created in that case.
        """
        shape.check()
        if shape.base_port is not None:
            count = len(shape.nodes()) + gateways
            check_ports(range(shape.base_port, shape.base_port + count))
        make_home(self.folder, shape)
        set_gateway_count(self.folder, gateways)

    def set_gateway_count(self, count: int) -> None:
        """Change the number of gateways, stopping any surplus ones."""
        self.stop(*list(self.home.gateways)[count:])
        set_gateway_count(self.folder, count)

    def check_same(self, given: Mapping[str, object], settings: Mapping[str, str]) -> None:
        """Raise InvalidRequest if the flags contradict those that the grid was created with."""
        check_same(self.home, given, settings)

    def pid(self, node: str) -> int | None:
        """Return the process id of `node`, or None if it is not running."""
        self._require_node(node)
        found = self._process(node)
        return found.pid if found else None

    def running(self) -> list[str]:
        return [node for node in self.nodes if self._process(node)]

    def require_stopped(self) -> None:
        """Raise InvalidRequest if any node of the grid is running."""
        if self.exists and (running := self.running()):
            raise InvalidRequest(
                f"{running[0]} of this grid is still running",
                str(self.folder),
                advice=f"stop it first: filegrid down --home {quote(str(self.folder))}",
            )

    def start(self, *names: str, create: bool = False) -> None:
        """Start the named nodes in parallel, skipping those that are already running.

        :param create: whether chunk servers may create missing data folders.
        :raises Unavailable: with the error of the first node that failed to start.
        """
        for name in names:
            self._require_node(name)
        self._not_started.clear()
        starting: list[_Starting] = []
        try:
            for name in names:
                if self._process(name) is None:
                    starting.append(self._launch(name, create=create))
            for one in starting:
                failed = self._wait_for_daemon(one)
                if failed is not None:
                    self._not_started[one.node] = failed
        except BaseException:
            # Wait for the pid files, which the cleanup after Ctrl-C needs to find the nodes.
            for one in starting:
                one.process.communicate(timeout=START_SECONDS)
            raise
        if self._not_started:
            raise next(iter(self._not_started.values()))

    def failures(self) -> list[Unavailable]:
        """Return an error for each node that is not running, with the cause."""
        return [
            self._not_started.get(name)
            or self._failure(name, self._log_from(name, -_MAX_LOG_BYTES))
            for name in self.nodes
            if self._process(name) is None
        ]

    def stop(self, *names: str, timeout_seconds: float = STOP_SECONDS) -> None:
        """Send SIGTERM to the named nodes that are running, and wait until they exit.

        :raises DeadlineExceeded: if a node is still running after `timeout_seconds`.
        """
        for name in names:
            self._require_node(name)
        found = {name: process for name in names if (process := self._process(name))}
        for process in found.values():
            with contextlib.suppress(psutil.NoSuchProcess):
                process.send_signal(signal.SIGTERM)
                process.send_signal(signal.SIGCONT)  # a paused process cannot exit
        self._wait_for_exit(found, timeout_seconds)

    def kill(self, name: str) -> None:
        """Send SIGKILL to a node, and wait until it exits."""
        self._require_node(name)
        process = self._process(name)
        if process is None:
            return
        with contextlib.suppress(psutil.NoSuchProcess):
            process.kill()
        self._wait_for_exit({name: process}, STOP_SECONDS)

    def down(self) -> None:
        """Stop all nodes cleanly. The heads go last, because the other nodes report to them."""
        names = self.nodes
        self.stop(*(name for name in names if role_of(name) != "head"))
        self.stop(*(name for name in names if role_of(name) == "head"))

    def wait_ready(
        self, not_ready: Callable[[], str | None], timeout_seconds: float = READY_SECONDS
    ) -> None:
        """Wait until the grid accepts writes.

        :param not_ready: returns the reason why the grid is not ready, or None.
        :raises Unavailable: if a node has exited. For a grid that has run before, only if a
            majority of its heads is not running.
        :raises DeadlineExceeded: after `timeout_seconds`.
        """
        heads = {name for name in self.nodes if role_of(name) == "head"}
        deadline_at = time.monotonic() + timeout_seconds
        while (why := not_ready()) is not None:
            failures = self.failures()
            has_quorum = 2 * len(heads.intersection(self.running())) > len(heads)
            if failures and not (self.home.created and has_quorum):
                raise failures[0]
            if time.monotonic() > deadline_at:
                raise DeadlineExceeded(
                    f"the grid is not ready after {timeout_seconds:g} seconds ({why})",
                    str(self.folder),
                    advice=f"see {self.folder / 'log'}",
                )
            time.sleep(_POLL_SECONDS)
        if not self.home.created:
            # From now on, a head that lost its data must not create an empty namespace (R1).
            save_home(self.folder, replace(self.home, created=True))

    def _require_node(self, node: str) -> None:
        names = self.nodes
        if node not in names:
            near = difflib.get_close_matches(node, names, n=1)
            advice = (
                f"did you mean {near[0]}?" if near else f"the nodes are {', '.join(names[:20])}"
            )
            raise InvalidRequest("this grid has no such node", node, advice=advice)

    def _pid_file(self, node: str) -> Path:
        return self.folder / "run" / f"{node}.pid"

    def _log_file(self, node: str) -> Path:
        return self.folder / "log" / f"{node}.log"

    def _process(self, node: str) -> psutil.Process | None:
        """Return the node's process, or None. A process that merely reuses the pid is ignored."""
        pid_file = self._pid_file(node)
        try:
            process = psutil.Process(int(pid_file.read_text()))
            ours = process.status() != psutil.STATUS_ZOMBIE and str(pid_file) in process.cmdline()
        except (FileNotFoundError, ValueError, psutil.Error):
            return None
        return process if ours else None

    def _launch(self, node: str, *, create: bool) -> _Starting:
        self._pid_file(node).unlink(missing_ok=True)  # twistd refuses a pid in use
        log = self._log_file(node)
        command = [*self._twistd, "--pidfile", str(self._pid_file(node)), "--logfile", str(log)]
        command += ["--umask", "077", f"filegrid-{role_of(node)}"]
        command += ["--config", str(self.folder / "etc" / f"{node}.toml")]
        if create or self._is_first_start(node):
            command.append("--create")
        log_bytes = log.stat().st_size if log.exists() else 0  # before the node logs anything
        return _Starting(
            node,
            subprocess.Popen(
                command,
                cwd=self.folder / "run",
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
                start_new_session=True,  # Ctrl-C must reach only us, so that we stop nodes cleanly
            ),
            log_bytes,
        )

    def _is_first_start(self, node: str) -> bool:
        """Return whether the node should be started with --create.

        Only the first head creates the namespace, and only once (R1); the other heads replicate it.
        A chunk server recreates a missing folder, because a folder inside the home cannot be an
        unmounted disk (R20), and the heads treat a server that returns empty as a new one. A health
        node creates its folder without the flag, and a gateway has none.
        """
        if role_of(node) in ("health", "gateway"):
            return False
        if role_of(node) == "head":
            return node == "head-1" and not self.home.created
        data = self.folder / "nodes" / node
        return not (data.exists() and any(data.iterdir()))

    def _wait_for_daemon(self, starting: _Starting) -> Unavailable | None:
        """Wait until twistd has daemonized. Return the error if it failed, or None."""
        node, process = starting.node, starting.process
        try:
            output, _ = process.communicate(timeout=START_SECONDS)
        except subprocess.TimeoutExpired:
            process.kill()
            self.kill(node)
            return Unavailable(f"did not start within {START_SECONDS:g} seconds", node)
        if process.returncode != 0:
            return self._failure(node, self._log_from(node, starting.log_bytes) + output)
        return None

    def _failure(self, node: str, output: str) -> Unavailable:
        """Build the error for a node that is not running from its output and log."""
        lines = [line.strip() for line in output.splitlines() if line.strip()]
        own = re.findall(rf"(?m)(?:^|\] )filegrid-{role_of(node)}: (.*)$", output)
        reason = own[-1] if own else lines[-1] if lines else "no error message was logged"
        log = self._log_file(node)
        advice = "" if own else f"see {log}"
        return Unavailable(f"did not start: {reason}", node, advice=advice)

    def _log_from(self, node: str, offset: int) -> str:
        """Return the node's log from `offset` on. A negative offset counts from the end."""
        try:
            with open(self._log_file(node), "rb") as file:
                size = file.seek(0, os.SEEK_END)
                start = max(size + offset, 0) if offset < 0 else offset
                # The log may have been rotated, and may be long.
                file.seek(max(start if start <= size else 0, size - _MAX_LOG_BYTES))
                return file.read().decode("utf-8", "replace")
        except FileNotFoundError:
            return ""

    def _wait_for_exit(self, found: Mapping[str, psutil.Process], timeout_seconds: float) -> None:
        deadline_at = time.monotonic() + timeout_seconds
        for name, process in found.items():
            while self._process(name) is not None or _is_alive(process):
                if time.monotonic() > deadline_at:
                    home = quote(str(self.folder))
                    raise DeadlineExceeded(
                        f"still running {timeout_seconds:g} seconds after it was signalled to stop",
                        name,
                        advice=f"kill it with: filegrid kill {name} --home {home}",
                    )
                time.sleep(_POLL_SECONDS)
            self._pid_file(name).unlink(missing_ok=True)


def _is_alive(process: psutil.Process) -> bool:
    """Return whether the process exists and is not a zombie."""
    try:
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return False


__all__ = ["LocalGrid", "Shape"]
