"""Choose and check ports for the nodes of a local grid."""

from __future__ import annotations

import errno
import random
import socket
from collections.abc import Iterable

from filegrid.errors import Unavailable

HOST = "127.0.0.1"

_PORTS = range(15000, 32000)
"""Ports below Linux's ephemeral range (32768 to 60999), so that an outgoing connection cannot take
the port of a stopped node.
"""

_held: list[socket.socket] = []
"""The chosen ports stay bound until this process exits, so that a grid created concurrently cannot
pick them. Nodes can still listen on them, because they set SO_REUSEADDR.
"""


def free_ports(count: int, *, given: Iterable[int] = ()) -> list[int]:
    """Return `count` unused local ports.

    :param given: ports to exclude because they belong to nodes that may be stopped.
    """
    found: list[int] = []
    others = sorted(set(_PORTS).difference(given))
    for port in random.SystemRandom().sample(others, len(others)):
        if len(found) == count:
            break
        probe = socket.socket()
        try:
            probe.bind((HOST, port))
        except OSError as error:
            probe.close()
            if error.errno not in (errno.EADDRINUSE, errno.EACCES):
                raise
        else:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            _held.append(probe)
            found.append(port)
    if len(found) < count:
        raise Unavailable(
            f"fewer than {count} ports are free", HOST, advice="choose ports with --base-port"
        )
    return found


def check_ports(ports: Iterable[int]) -> None:
    """Check that the ports are free before a grid is created.

    :raises Unavailable: if a port is in use.
    """
    for port in ports:
        with socket.socket() as probe:
            # Match what listeners do, so that connections in TIME_WAIT do not count.
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((HOST, port))
            except OSError as error:
                raise Unavailable(
                    f"cannot listen on this address ({error.strerror})",
                    f"{HOST}:{port}",
                    advice="choose a different --base-port",
                ) from None
