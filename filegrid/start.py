"""Start a service under twistd, reporting failures in one line and with a non-zero exit code.

Startup can fail at three points. The earlier, the better:

1. ``make_service(options)`` raises. twistd has not daemonized yet, so the message goes to standard
   error and the exit code is 1. Settings, certificates and ports are checked here. It is too early
   to open databases, lock files or start threads, because they do not survive the fork.
2. ``startService()`` raises. The message goes to standard error and the log, and twistd exits with
   1, even if it daemonizes.
3. The service calls :func:`fail_start` once the reactor runs. The message goes to the log, and to
   standard error unless twistd has daemonized. The service process exits with 1.
"""

from __future__ import annotations

import atexit
import contextlib
import os
import socket
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any

from twisted.application.service import Application, IService, MultiService
from twisted.logger import ILogObserver, Logger
from twisted.python.components import Componentized
from twisted.python.reflect import namedAny
from twisted.python.usage import UsageError

from filegrid.errors import GridError, Unavailable, one_line
from filegrid.model import Address
from filegrid.service import log_format
from filegrid.service.requirements import check_system
from filegrid.storage.descriptors import raise_limit

_log = Logger()


class StartFailed(Exception):
    """A service failed to start. The cause has already been reported."""


def maker(module: str, command: str) -> Callable[[Any], IService]:
    """Return the service factory that twistd calls for `module`.

    :param module: the name of a module that defines ``make_service(options)``.
    :param command: the prefix of error messages, such as ``filegrid-head``.
    """

    def make(options: Any) -> IService:
        raise_limit()
        try:
            check_system()
            service: IService = namedAny(module).make_service(options)
        except (GridError, OSError) as error:
            raise SystemExit(_line(command, error)) from None
        return _StartupGuard(command, service, options)

    return make


def application(role: str, config: Path) -> Any:
    """Return the Twisted application that runs one service, for use in a .tac file.

    A .tac file takes no flags. Set the environment variable FILEGRID_CREATE instead of --create.

    :param role: ``head``, ``chunk``, ``health`` or ``gateway``.
    :param config: the TOML settings file. The environment variable FILEGRID_CONFIG overrides it.
    """
    module, command = f"filegrid.{role}.plugin", f"filegrid-{role}"
    options = namedAny(module).Options()
    flags = ["--create"] if os.environ.get("FILEGRID_CREATE") else []
    options.parseOptions(["--config", os.environ.get("FILEGRID_CONFIG") or str(config), *flags])
    made = Application(command)
    maker(module, command)(options).setServiceParent(made)
    return made


def check_port(address: Address) -> None:
    """Check that `address` is free, so that a port conflict is reported early.

    :raises Unavailable: if the address cannot be listened on.
    """
    family = socket.AF_INET6 if ":" in address.host else socket.AF_INET
    try:
        with socket.socket(family) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((address.host, address.port))
            # Binding is not enough: with SO_REUSEADDR, two sockets can bind but only one listen.
            probe.listen(1)
    except OSError as error:
        raise Unavailable(
            f"cannot listen on this address ({error.strerror or error})",
            str(address),
            advice="stop the process that uses the port, or change node.listen",
        ) from None


def fail_start(reactor: Any, command: str, error: BaseException) -> None:
    """Report a startup failure that occurred in the reactor, stop twistd and exit with 1."""
    _report(_line(command, error), error)
    # twistd always exits with 0 when its reactor stops, so override the exit code at exit.
    atexit.register(_exit_with_1)
    reactor.callWhenRunning(reactor.stop)


def _exit_with_1() -> None:
    with contextlib.suppress(OSError, ValueError):
        sys.stdout.flush()
    os._exit(1)


class _StartupGuard(MultiService):
    """A wrapper that reports a service's startup failure in one line instead of a traceback."""

    def __init__(self, command: str, service: IService, options: Any) -> None:
        super().__init__()  # type: ignore[no-untyped-call]  # Twisted's
        self._command = command
        self._options = options
        service.setServiceParent(self)
        # twistd redirects standard error to /dev/null when it daemonizes.
        self._stderr = None
        with contextlib.suppress(OSError):
            self._stderr = os.dup(2)

    def setServiceParent(self, parent: Any) -> None:
        """Install the configured log observer, which twistd fetches from the application next."""
        super().setServiceParent(parent)  # type: ignore[no-untyped-call]  # Twisted's
        settings = self._options.settings()
        twistd = self._options.parent or _twistd_options()
        if isinstance(parent, Componentized) and twistd is not None:
            as_json = settings.log.format == "json"
            log = log_format.observer(twistd, settings.node.name, as_json=as_json)
            if log is not None:
                parent.setComponent(ILogObserver, log)

    def privilegedStartService(self) -> None:
        with self._one_line():
            super().privilegedStartService()  # type: ignore[no-untyped-call]  # Twisted's

    def startService(self) -> None:
        with self._one_line():
            super().startService()  # type: ignore[no-untyped-call]  # Twisted's
        self._close_stderr()

    @contextlib.contextmanager
    def _one_line(self) -> Any:
        try:
            yield
        except Exception as error:
            from twisted.internet import reactor

            line = _line(self._command, error)
            _report(line, error, self._stderr)
            self._close_stderr()
            # Running threads would keep the process alive. The shutdown event stops them.
            reactor.fireSystemEvent("shutdown")
            # The user sees only the message. If this is a bug, the traceback is in the log.
            sys.excepthook = lambda *_: None
            raise StartFailed(line) from None

    def _close_stderr(self) -> None:
        if self._stderr is not None:
            os.close(self._stderr)
            self._stderr = None


def _twistd_options() -> Any:
    """Parse twistd's own options, which a .tac file is not given. Return None outside twistd."""
    from twisted.scripts.twistd import ServerOptions  # type: ignore[attr-defined]

    options = ServerOptions()
    try:
        options.parseOptions()
    except (UsageError, SystemExit):
        return None
    return options


def _line(command: str, error: BaseException) -> str:
    if isinstance(error, (GridError, OSError)):
        return f"{command}: {one_line(error)}"
    what = f"{type(error).__name__}: {one_line(error)}"
    return f"{command}: {what}; this is a bug, and the traceback is in the log"


def _report(line: str, error: BaseException, stderr: int | None = 2) -> None:
    """Write an error message to the log and to standard error."""
    if isinstance(error, (GridError, OSError)):
        _log.critical("{line}", line=line)
    else:
        _log.critical("{line}", line=line, log_failure=_failure(error))
    if stderr is not None:
        with contextlib.suppress(OSError):
            os.write(stderr, f"{line}\n".encode())


def _failure(error: BaseException) -> Any:
    from twisted.python.failure import Failure

    return Failure(error)
