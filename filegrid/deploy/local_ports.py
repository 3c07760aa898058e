"""Ports for the nodes of a grid on one machine."""

from __future__ import annotations

import errno
import random
import socket
from collections.abc import Iterable

from filegrid.errors import Unavailable

HOST = "127.0.0.1"

_PORTS = range(15000, 32000)
"""Below what Linux gives to outgoing connections (32768 to 60999): one of those could take the
port of a node that is stopped for a while."""

_held: list[socket.socket] = []
"""Those found are bound until this process ends, so that no grid which is made at the same time
gets them. Whoever sets SO_REUSEADDR, as nodes do, can listen nevertheless."""


def free_ports(count: int, *, given: Iterable[int] = ()) -> list[int]:
    """Ports of this machine that nobody has.

    :param given: to nodes that may be stopped now; they are left out.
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
        raise Unavailable(f"fewer than {count} ports are free", HOST, advice="give --base-port")
    return found


def check_ports(ports: Iterable[int]) -> None:
    """Find out before a grid is made whether its nodes could listen.

    :raises Unavailable: where one is taken.
    """
    for port in ports:
        with socket.socket() as probe:
            # As listeners do: connections that ended a moment ago are no obstacle.
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((HOST, port))
            except OSError as error:
                raise Unavailable(
                    f"cannot listen here: {error.strerror}",
                    f"{HOST}:{port}",
                    advice="give another --base-port",
                ) from None
