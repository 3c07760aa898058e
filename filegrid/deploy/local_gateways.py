"""Create the certificates, ports and settings of a local grid's gateways."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from filegrid.deploy.authority_files import authority_folder, certificate_file
from filegrid.deploy.local_home import Home, load_home, save_home
from filegrid.deploy.local_ports import free_ports
from filegrid.deploy.local_setup import GATEWAY_HOSTS, write_gateway_settings
from filegrid.model import Role


def set_gateway_count(folder: Path, count: int) -> None:
    """Configure exactly `count` gateways, keeping existing ones unchanged. None is started."""
    home = load_home(folder)
    gateways = dict(list(home.gateways.items())[:count])
    for place in range(len(gateways), count):
        if home.shape.base_port is None:
            (port,) = free_ports(1, given=[*home.ports.values(), *gateways.values()])
        else:
            port = home.shape.base_port + len(home.ports) + place
        name = f"gateway-{place + 1}"
        _configure(folder, home, name, port)
        gateways[name] = port
    if gateways != home.gateways:
        save_home(folder, replace(home, gateways=gateways))


def _configure(folder: Path, home: Home, name: str, port: int) -> None:
    from filegrid.net.pki.authority import Authority

    authority = Authority.load(authority_folder(folder))
    authority.issue(Role.GATEWAY, name, hosts=GATEWAY_HOSTS).write(certificate_file(folder, name))
    write_gateway_settings(folder, home, name, port)
