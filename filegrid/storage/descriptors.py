"""The file descriptor limit of this process, and the reserve that connections may not use.

Files and connections share one limit. The kernel always assigns the lowest free number, so a
connection's own descriptor shows how many are in use. The high numbers are reserved:

==================  ====================================================
the lower half      any connection
the third quarter   connections from the grid's own nodes
the last quarter    files and outgoing connections
==================  ====================================================

Otherwise, idle clients could keep a head from writing its vote, or a chunk server from opening its
files.
"""

from __future__ import annotations

import resource
from contextlib import suppress

from filegrid.errors import Busy
from filegrid.model import Identity, Role

RETRY_SECONDS = 1.0
"""The retry delay after running out of descriptors or threads."""

RETURN_SECONDS = 5.0
"""The retry delay for a client that was rejected for lack of descriptors. It is longer than
RETRY_SECONDS because each attempt costs a TLS handshake.
"""

_USERS = frozenset({Role.CLIENT, Role.OPERATOR, Role.INVITED})


def raise_limit() -> None:
    """Raise the soft limit on open files to the hard limit.

    The low default of shells and systemd exists only for programs that use select().
    """
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(OSError, ValueError):  # continue with the current limit
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def open_file_limit() -> int:
    """Return the limit on open files for this process."""
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def descriptor_limit_error(subject: str) -> Busy:
    """Return the error for running out of file descriptors."""
    return Busy(
        "too many files are open",
        subject,
        advice="raise the limit on open files (ulimit -Hn, LimitNOFILE)",
        retry_after_seconds=RETRY_SECONDS,
    )


def thread_limit_error(error: RuntimeError) -> Busy:
    """Return the error for failing to start a thread."""
    return Busy(
        str(error),
        "this process",
        advice="raise the limit on processes and threads (ulimit -u, TasksMax)",
        retry_after_seconds=RETRY_SECONDS,
    )


def check_reserve(number: int, limit: int, peer: Identity | None = None) -> None:
    """Check that an accepted connection has not taken one of the high file descriptors that are
    reserved for files and for the grid's own nodes.

    :param number: the connection's file descriptor.
    :param limit: the limit on open files.
    :param peer: the peer's identity, if it is already known.
    :raises Busy: if the descriptor is reserved for other uses.
    """
    if peer is not None and peer.role in _USERS:
        taken, kind = number >= limit // 2, "clients"
    else:
        taken, kind = number >= limit * 3 // 4, "connections"
    if taken:
        raise Busy(
            f"the node has as many {kind} as its limit of {limit} open files allows",
            advice="close some connections, or raise the limit (ulimit -Hn, LimitNOFILE)",
            retry_after_seconds=RETURN_SECONDS,
        )
