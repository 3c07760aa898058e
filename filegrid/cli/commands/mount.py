"""`filegrid mount` and `filegrid umount`: mount the grid as a local file system."""

from __future__ import annotations

import logging
import os
import signal
import sys
import threading
from logging.handlers import RotatingFileHandler
from pathlib import Path

import click

from filegrid.cli.common.connection import grid_paths, open_grid
from filegrid.cli.common.output import note
from filegrid.errors import GridError, one_line

LOG_BYTES = 1024 * 1024
"""The size at which the log is rotated. One previous log is kept."""


@click.command()
@click.argument("folder", metavar="DIR", type=click.Path(path_type=Path))
@click.option(
    "--path", default="/", callback=grid_paths, help="Mount only this folder of the grid."
)
@click.option("--read-only", is_flag=True, help="Mount read-only.")
@click.option(
    "--all-users",
    is_flag=True,
    help="Allow other local users access, subject to file permissions. Unless you are root, "
    "this requires user_allow_other in /etc/fuse.conf.",
)
@click.option(
    "--foreground",
    is_flag=True,
    help="Stay in the foreground and log to standard error, as under systemd.",
)
@click.option(
    "--log",
    type=click.Path(path_type=Path, dir_okay=False),
    help="The log file of the background process.  [default: a file in ~/.local/state/filegrid]",
)
def mount(
    folder: Path, path: str, read_only: bool, all_users: bool, foreground: bool, log: Path | None
) -> None:
    """Mount the grid as a local file system.

    Returns once the grid is mounted on DIR. A background process serves it until 'filegrid umount
    DIR'. If that process dies, mount again to recover.
    """
    from filegrid.mount.mount_point import prepare

    place = prepare(folder)
    if foreground:
        _log_to(logging.StreamHandler())
        _serve(place, path, read_only=read_only, for_all=all_users, ready_fd=None)
        return
    ready_fd, write_fd = os.pipe()
    if child := os.fork():  # fork before any thread starts
        os.close(write_fd)
        _wait(child, ready_fd)
        return
    os.setsid()
    os.close(ready_fd)
    _log_to(_open_log(log, place))
    _serve(place, path, read_only=read_only, for_all=all_users, ready_fd=write_fd)


@click.command()
@click.argument("folder", metavar="DIR", type=click.Path(path_type=Path))
def umount(folder: Path) -> None:
    """Unmount the grid from DIR.

    This works even if the grid is unreachable.
    """
    from filegrid.mount.mount_point import unmount

    if not unmount(folder):
        note(f"{folder} is unmounted; programs with open files there keep them until they exit")


def _serve(place: Path, path: str, *, read_only: bool, for_all: bool, ready_fd: int | None) -> None:
    """Mount the grid and serve it until it is unmounted.

    :param ready_fd: a pipe on which to signal that the mount is ready. The standard streams are
        redirected to /dev/null at that point.
    """
    try:
        from filegrid.mount.binding import ENDED, read_further_ahead, serve
    except (ImportError, OSError) as error:
        raise GridError(
            f"a library that mounting requires is missing ({error})",
            advice="install FileGrid with its 'mount' extra, and the system package fuse3",
        ) from error
    from filegrid.mount.tree import MountTree
    from filegrid.net.systemd import Supervisor

    def on_mounted() -> None:
        """Finish the setup. This runs in its own thread because it accesses the mount."""
        mounted.set()
        read_further_ahead(str(place))
        grid.runner.run(notify_ready)
        logging.info("%s is mounted on %s by process %d", path, place, os.getpid())
        if ready_fd is not None:
            silence = os.open(os.devnull, os.O_RDWR)
            for stream in (0, 1, 2):
                os.dup2(silence, stream)
            os.write(ready_fd, b"+")
            os.close(ready_fd)

    async def notify_ready() -> None:
        supervisor.ready()

    mounted = threading.Event()
    with open_grid() as grid:
        supervisor = Supervisor(grid.client.access.runtime.clock)
        tree = MountTree(grid.client, path)
        grid.runner.run(tree.start)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)  # libfuse handles it by unmounting
        try:
            serve(
                tree,
                grid.runner,
                str(place),
                name=f"filegrid:{path}",
                for_all=for_all,
                read_only=read_only,
                ready=threading.Thread(target=on_mounted, daemon=True).start,
            )
        except RuntimeError as error:
            if not mounted.is_set():
                raise GridError("libfuse could not mount the grid here", str(place)) from error
            if error.args[0] not in ENDED:
                raise GridError(f"the mount failed: {error}", str(place)) from error
        finally:
            grid.runner.run(tree.stop)


def _wait(child: int, ready_fd: int) -> None:
    """Wait until the background process has mounted the grid, or exit with its exit code."""
    if not os.read(ready_fd, 1):
        _, status = os.waitpid(child, 0)
        sys.exit(os.waitstatus_to_exitcode(status) or 1)


def _default_log(place: Path) -> Path:
    from filegrid.config.schema import expand_home

    state = expand_home(os.environ.get("XDG_STATE_HOME") or "~/.local/state") / "filegrid"
    state.mkdir(parents=True, exist_ok=True)
    return state / f"mount{str(place).replace('/', '-')}.log"


def _open_log(file: Path | None, place: Path) -> logging.Handler:
    try:
        return RotatingFileHandler(file or _default_log(place), maxBytes=LOG_BYTES, backupCount=1)
    except OSError as error:
        raise GridError(
            f"cannot open the mount's log file ({one_line(error)})",
            advice="choose a file with --log, or use --foreground",
        ) from error


def _log_to(handler: logging.Handler) -> None:
    handler.setFormatter(logging.Formatter("%(asctime)s %(message)s"))
    logging.basicConfig(level=logging.INFO, handlers=[handler])
