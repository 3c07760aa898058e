"""A fork server that has already imported FileGrid.

Imports dominate the cost of a node or a command in tests. :func:`warm_python` returns a program
that replaces ``sys.executable`` for ``-c`` commands. Each command is forked from one process that
has imported all of FileGrid, and then runs as usual. Nodes started by such a command are forked in
the same way.

A test that depends on real process startup, such as imports or network namespaces, must use
``sys.executable``.
"""

from __future__ import annotations

import atexit
import contextlib
import ctypes
import functools
import gc
import importlib
import marshal
import os
import pkgutil
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import traceback
from pathlib import Path
from types import ModuleType
from typing import NoReturn

PROGRAM = """#!{python} -IS
import _socket, marshal, os, sys
server = _socket.socket(_socket.AF_UNIX)
server.connect({address!r})
request = marshal.dumps((sys.argv, os.getcwd(), dict(os.environ)))
own = b"".join(number.to_bytes(4, sys.byteorder) for number in (0, 1, 2))
server.sendmsg([len(request).to_bytes(4, "big")], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, own)])
while request:
    request = request[server.send(request):]
os._exit((server.recv(1) or b"\\xff")[0])
"""
"""A stub that sends its arguments, working directory, environment and standard streams to the
server, and exits with the child's exit code.
"""

_ROOM = "-" * 8192
"""A placeholder argument that each child overwrites with its own arguments, for `ps`."""


@functools.cache
def warm_python(import_path: str = os.environ.get("PYTHONPATH", "")) -> str:
    """Start the fork server, which exits with this process, and return the stub's path.

    :param import_path: the server's PYTHONPATH, which can select another release.
    """
    server = subprocess.Popen(
        [sys.executable, __file__, _ROOM],
        env={**os.environ, "PYTHONPATH": import_path},
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    assert server.stdout is not None
    return server.stdout.readline().strip()


def serve() -> None:
    """Fork a process for each request, until standard input ends."""
    folder = Path(tempfile.mkdtemp(prefix="filegrid-warm-"))
    program, address = folder / "python", str(folder / "socket")
    program.write_text(PROGRAM.format(python=sys.executable, address=address))
    program.chmod(0o700)
    sys.executable = str(program)  # children start nodes through the stub too
    import_all()
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # reap request handlers automatically
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(address)
        listener.listen(64)
        print(program, flush=True)
        while 0 not in select.select([listener.fileno(), 0], [], [])[0]:
            connection, _ = listener.accept()
            with connection:
                if os.fork() == 0:
                    listener.close()
                    answer(connection)
    shutil.rmtree(folder)


def import_all() -> None:
    """Import all of FileGrid, but not the reactor, which processes cannot share."""
    import filegrid

    for found in pkgutil.walk_packages(filegrid.__path__, "filegrid."):
        # An optional dependency or its shared library may be missing.
        with contextlib.suppress(ModuleNotFoundError, OSError):
            importlib.import_module(found.name)
    importlib.import_module("twisted.scripts.twistd")
    assert "twisted.internet.reactor" not in sys.modules
    gc.collect()
    gc.freeze()  # avoids copy-on-write during garbage collection in children


def answer(connection: socket.socket) -> NoReturn:
    """Run the requested command in a child process, and send back its exit code."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    head, streams, _, _ = socket.recv_fds(connection, 4, 3)
    with connection.makefile("rb") as stream:
        arguments, folder, environment = marshal.loads(stream.read(int.from_bytes(head, "big")))
    child = os.fork()
    if child == 0:
        connection.close()
        for number, own in enumerate(streams):
            os.dup2(own, number)
            os.close(own)
        os.chdir(folder)
        os.environ.clear()
        os.environ.update(environment)
        show_arguments(arguments)
        run(arguments[2], arguments[3:])
    for number in streams:
        os.close(number)
    ended = os.pidfd_open(child)
    if ended not in select.select([connection.fileno(), ended], [], [])[0]:
        os.kill(child, signal.SIGKILL)  # the stub was killed
    code = os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])
    with contextlib.suppress(BrokenPipeError):
        connection.send(bytes([code % 256]))
    os._exit(0)


def run(program: str, arguments: list[str]) -> NoReturn:
    """Run `program` like ``python -c``, but skip the slow module teardown at exit."""
    sys.path[0] = ""
    sys.argv = ["-c", *arguments]
    sys.modules["__main__"] = main = ModuleType("__main__")
    code: object = 0
    try:
        exec(program, vars(main))
    except SystemExit as error:
        code = error.code
    except BaseException:
        traceback.print_exc()
        code = 1
    threading._shutdown()  # type: ignore[attr-defined]  # what Python does at its end
    atexit._run_exitfuncs()
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code if isinstance(code, int) else code is not None)


def show_arguments(arguments: list[str]) -> None:
    """Overwrite this process's command line, as shown in /proc, with `arguments`."""
    fields = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    start, end = int(fields[45]), int(fields[46])  # arg_start and arg_end, see proc(5)
    shown = "\0".join(arguments).encode()[: end - start - 1]
    ctypes.memmove(start, shown.ljust(end - start, b"\0"), end - start)


if __name__ == "__main__":
    serve()
