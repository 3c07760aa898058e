"""`filegrid mount` and `filegrid umount`: a folder of the grid as one of this machine."""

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
"""Of a log; one as long that came before it is kept beside it."""


@click.command()
@click.argument("folder", metavar="DIR", type=click.Path(path_type=Path))
@click.option("--path", default="/", callback=grid_paths, help="Only this folder of the grid.")
@click.option("--read-only", is_flag=True, help="Nothing can be changed there.")
@click.option(
    "--all-users",
    is_flag=True,
    help="Let other users of this machine in, as far as the permissions of files do. Who is not"
    " root needs user_allow_other in /etc/fuse.conf for it.",
)
@click.option(
    "--foreground", is_flag=True, help="Stay, and log to standard error, as systemd wants it."
)
@click.option(
    "--log",
    type=click.Path(path_type=Path, dir_okay=False),
    help="Where to log in the background.  [default: a file in ~/.local/state/filegrid]",
)
def mount(
    folder: Path, path: str, read_only: bool, all_users: bool, foreground: bool, log: Path | None
) -> None:
    """Mount the grid on the folder DIR, for all programs of this machine.

    Returns once it is there; a process in the background serves it until 'filegrid umount DIR'. A
    mount whose process is gone is mended by mounting again.
    """
    from filegrid.mount.mount_point import prepare

    place = prepare(folder)
    if foreground:
        _log_to(logging.StreamHandler())
        _serve(place, path, read_only=read_only, for_all=all_users, told=None)
        return
    told, tell = os.pipe()
    if child := os.fork():  # before any thread is there
        os.close(tell)
        _wait(child, told)
        return
    os.setsid()
    os.close(told)
    _log_to(_open_log(log, place))
    _serve(place, path, read_only=read_only, for_all=all_users, told=tell)


@click.command()
@click.argument("folder", metavar="DIR", type=click.Path(path_type=Path))
def umount(folder: Path) -> None:
    """Unmount the grid from the folder DIR. It works whatever state the grid is in."""
    from filegrid.mount.mount_point import unmount

    if not unmount(folder):
        note(f"{folder} is free; programs that have files open there keep them until they end")


def _serve(place: Path, path: str, *, read_only: bool, for_all: bool, told: int | None) -> None:
    """:param told: where to say that it is mounted, and standard error is not needed any more."""
    try:
        from filegrid.mount.binding import ENDED, read_further_ahead, serve
    except (ImportError, OSError) as error:
        raise GridError(
            f"mounting needs a library that is not there ({error})",
            advice="pip install 'filegrid[mount]', and install the package fuse3",
        ) from error
    from filegrid.mount.tree import Tree
    from filegrid.net.systemd import Supervisor

    def settle() -> None:
        """Called beside the one that serves: this already asks the mount itself."""
        mounted.set()
        read_further_ahead(str(place))
        grid.runner.run(say_ready)
        logging.info("%s is mounted on %s, by process %d", path, place, os.getpid())
        if told is not None:
            silence = os.open(os.devnull, os.O_RDWR)
            for stream in (0, 1, 2):
                os.dup2(silence, stream)
            os.write(told, b"+")
            os.close(told)

    async def say_ready() -> None:
        supervisor.ready()

    mounted = threading.Event()
    with open_grid() as grid:
        supervisor = Supervisor(grid.client.access.runtime.clock)
        tree = Tree(grid.client, path)
        grid.runner.run(tree.start)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)  # libfuse unmounts then
        try:
            serve(
                tree,
                grid.runner,
                str(place),
                name=f"filegrid:{path}",
                for_all=for_all,
                read_only=read_only,
                ready=threading.Thread(target=settle, daemon=True).start,
            )
        except RuntimeError as error:
            if not mounted.is_set():
                raise GridError("libfuse could not mount it", str(place)) from error
            if error.args[0] not in ENDED:
                raise GridError(f"the mount has failed: {error}", str(place)) from error
        finally:
            grid.runner.run(tree.stop)


def _wait(child: int, told: int) -> None:
    """Return once the process in the background has mounted it, or end as it did."""
    if not os.read(told, 1):
        _, status = os.waitpid(child, 0)
        sys.exit(os.waitstatus_to_exitcode(status) or 1)


def _usual_log(place: Path) -> Path:
    from filegrid.config.schema import expanded

    state = expanded(os.environ.get("XDG_STATE_HOME") or "~/.local/state") / "filegrid"
    state.mkdir(parents=True, exist_ok=True)
    return state / f"mount{str(place).replace('/', '-')}.log"


def _open_log(file: Path | None, place: Path) -> logging.Handler:
    try:
        return RotatingFileHandler(file or _usual_log(place), maxBytes=LOG_BYTES, backupCount=1)
    except OSError as error:
        raise GridError(
            f"the mount has no place for its log: {one_line(error)}",
            advice="name a file with --log, or stay with --foreground",
        ) from error


def _log_to(handler: logging.Handler) -> None:
    handler.setFormatter(logging.Formatter("%(asctime)s %(message)s"))
    logging.basicConfig(level=logging.INFO, handlers=[handler])
