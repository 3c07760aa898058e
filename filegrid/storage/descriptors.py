"""The descriptors of this process: how many it may have, and who may take the last ones.

Files and connections share one limit. The kernel gives out the lowest number that is free, so a
connection is told by its own number how many are taken, and the high ones are kept back:

==================  ====================================================
the lower half      for every connection
the third quarter   for connections of the grid's own nodes
the last quarter    for files, and for connections that this node makes
==================  ====================================================

Otherwise clients that only stay connected would keep a head from writing its vote, and a chunk
server from its disk.
"""

from __future__ import annotations

import resource
from contextlib import suppress

from filegrid.errors import Busy
from filegrid.model import Identity, Role

RETRY_SECONDS = 1.0
"""Until a descriptor may be free again."""

RETURN_SECONDS = 5.0
"""Until a client that found no room may come again: each time costs a handshake."""

_USERS = frozenset({Role.CLIENT, Role.OPERATOR, Role.INVITED})


def raise_limit() -> None:
    """Take as many as this process may: what shells and systemd give at first is for programs that
    use select()."""
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    with suppress(OSError, ValueError):  # it goes on with what it has
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def most_open() -> int:
    """How many this process may have open at once."""
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def no_descriptor(subject: str) -> Busy:
    """What it means where a file or a connection cannot be opened for want of one."""
    return Busy(
        "too many files are open",
        subject,
        advice="raise the limit of open files (ulimit -Hn, LimitNOFILE)",
        retry_after_seconds=RETRY_SECONDS,
    )


def no_thread(error: RuntimeError) -> Busy:
    """What it means where the system gives this process no other thread."""
    return Busy(
        str(error),
        "this process",
        advice="raise the limit of processes and threads (ulimit -u, TasksMax)",
        retry_after_seconds=RETRY_SECONDS,
    )


def check_room(number: int, most: int, peer: Identity | None = None) -> None:
    """Judge a connection that was accepted.

    :param number: of its descriptor.
    :param most: that may be open at once.
    :param peer: who is at the other end, where that is known already.
    :raises Busy: where its descriptor is kept for others.
    """
    if peer is not None and peer.role in _USERS:
        taken, who = number >= most // 2, "clients"
    else:
        taken, who = number >= most * 3 // 4, "connections"
    if taken:
        raise Busy(
            f"it has as many {who} as its limit of {most} open files allows",
            advice="close some, or raise that limit (ulimit -Hn, LimitNOFILE)",
            retry_after_seconds=RETURN_SECONDS,
        )
