"""Choose the listening and advertised addresses of a new node."""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Sequence

from filegrid.errors import Unavailable
from filegrid.model import Address, Role
from filegrid.start import check_port

_FIRST_PORT = {Role.HEAD: 7101, Role.CHUNK: 7201, Role.HEALTH: 7301, Role.GATEWAY: 7401}
_PORTS = 99
"""The number of consecutive ports to try, since one machine may run several nodes."""

_ADDRESS_ADVICE = "specify one with --address HOST:PORT"


def find_address(role: Role, heads: Sequence[Address]) -> Address:
    """Return the local address that routes to the heads, with a free port.

    :raises Unavailable: if there is no such address or port.
    """
    host = _own_host(heads)
    for port in range(_FIRST_PORT[role], _FIRST_PORT[role] + _PORTS):
        try:
            check_port(Address(host, port))
        except Unavailable:
            continue
        return Address(host, port)
    raise Unavailable(
        f"no free port was found at or above {_FIRST_PORT[role]}", host, advice=_ADDRESS_ADVICE
    )


def listen_for(address: Address) -> Address:
    """Return the address to listen on so that other nodes can connect to `address`.

    This is the wildcard address if `address` is a host name, which may resolve differently on this
    machine, or if it belongs to another machine that forwards connections.
    """
    if _is_local_host(address.host):
        return address
    return Address("::" if _is_v6(address.host) else "0.0.0.0", address.port)


def _own_host(heads: Sequence[Address]) -> str:
    for head in heads:
        try:
            family, where = _look_up(head)
            with socket.socket(family, socket.SOCK_DGRAM) as probe:
                probe.connect(where)  # sends nothing; it only selects a route
                return str(probe.getsockname()[0])
        except OSError:
            continue
    raise Unavailable(
        "this machine has no address with a route to the heads", advice=_ADDRESS_ADVICE
    )


def _is_local_host(host: str) -> bool:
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
    """Resolve an address, preferring IPv4."""
    found = socket.getaddrinfo(address.host, address.port, type=socket.SOCK_DGRAM)
    family, _, _, _, where = min(found, key=lambda one: one[0] != socket.AF_INET)
    return family, where
