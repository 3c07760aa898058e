"""Where a new node listens, and where others reach it."""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Sequence

from filegrid.errors import Unavailable
from filegrid.model import Address, Role
from filegrid.start import check_port

_FIRST_PORT = {Role.HEAD: 7101, Role.CHUNK: 7201, Role.HEALTH: 7301, Role.GATEWAY: 7401}
_PORTS = 99
"""Tried from the first on: there may be more nodes on one machine."""

_SAY = "say --address HOST:PORT"


def find_address(role: Role, heads: Sequence[Address]) -> Address:
    """The address of this machine on its way to the heads, and a port that is free.

    :raises Unavailable: where there is none.
    """
    host = _own_host(heads)
    for port in range(_FIRST_PORT[role], _FIRST_PORT[role] + _PORTS):
        try:
            check_port(Address(host, port))
        except Unavailable:
            continue
        return Address(host, port)
    raise Unavailable(f"no port from {_FIRST_PORT[role]} on is free", host, advice=_SAY)


def listen_for(address: Address) -> Address:
    """Where to listen so that others reach this machine at `address`.

    That is all that it has where the address is a name, which may mean something else in here than
    outside, or where somebody else has it and passes on what comes.
    """
    if _is_ours(address.host):
        return address
    return Address("::" if _is_v6(address.host) else "0.0.0.0", address.port)


def _own_host(heads: Sequence[Address]) -> str:
    for head in heads:
        try:
            family, where = _look_up(head)
            with socket.socket(family, socket.SOCK_DGRAM) as probe:
                probe.connect(where)  # sends nothing: it only finds the way
                return str(probe.getsockname()[0])
        except OSError:
            continue
    raise Unavailable("this machine has no address on the way to the heads", advice=_SAY)


def _is_ours(host: str) -> bool:
    try:
        if host != "localhost":
            ipaddress.ip_address(host)
        family, where = _look_up(Address(host, 0))
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind(where)
    except (OSError, ValueError):
        return False
    return True


def _is_v6(host: str) -> bool:
    try:
        return _look_up(Address(host, 0))[0] == socket.AF_INET6
    except OSError:
        return False


def _look_up(address: Address) -> tuple[socket.AddressFamily, tuple[object, ...]]:
    """An IPv4 address where there is one."""
    found = socket.getaddrinfo(address.host, address.port, type=socket.SOCK_DGRAM)
    family, _, _, _, where = min(found, key=lambda one: one[0] != socket.AF_INET)
    return family, where
