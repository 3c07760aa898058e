"""Making the folder of a whole grid on one machine; nothing is started here."""

from __future__ import annotations

import shutil
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from filegrid.cli.common.authority import authority_folder, certificate_file
from filegrid.config.schema import Toml, keys, write_toml
from filegrid.config.settings import Settings
from filegrid.deploy.local_home import Home, Shape, role_of, save_home, settings_of
from filegrid.deploy.local_ports import HOST, free_ports
from filegrid.errors import AlreadyExists
from filegrid.model import DEFAULT_CHUNK_BYTES, Role

if TYPE_CHECKING:
    from filegrid.deploy.previous_home import PreviousHome

GATEWAY_HOSTS = (HOST, "localhost")
"""The host names in the certificate of a local gateway."""

_MAKING = ".making"


def make_home(
    folder: Path,
    shape: Shape,
    *,
    previous_home: PreviousHome | None = None,
    fill: Callable[[Path], None] = lambda _: None,
) -> Home:
    """Make the folder of a new grid; nothing is started.

    All is made in a corner and moved into place, so that what an interrupted run leaves behind
    can be told from a grid.

    :param previous_home: what an earlier grid leaves to this one.
    :param fill: puts more into the corner, once the rest is there.
    :raises InvalidRequest: where there can be no such grid; nothing was made.
    :raises AlreadyExists: where `folder` holds anything.
    """
    shape.check()
    folder.mkdir(parents=True, exist_ok=True)
    shutil.rmtree(folder / _MAKING, ignore_errors=True)
    held = sorted(path.name for path in folder.iterdir())
    if held:
        raise AlreadyExists(
            f"is not empty: it holds {held[0]}", str(folder), advice="choose a new folder"
        )
    home = Home(
        shape=shape,
        ports=(previous_home and previous_home.ports) or _ports(shape),
        created=previous_home is not None,  # none of its heads is to make a namespace (R1)
        gateways=previous_home.gateways if previous_home is not None else {},
    )
    corner = folder / _MAKING
    for name in ("etc", "nodes", "run", "log"):
        (corner / name).mkdir(mode=0o700, parents=True)
    grid_id = _write_certificates(corner, home, previous_home)
    _write_configurations(corner, home, grid_id)
    try:
        if previous_home is not None:
            previous_home.leave_settings(corner)
            previous_home.leave_chunks(corner)
        fill(corner)
    except BaseException:
        if previous_home is not None:
            previous_home.take_back()
        raise
    for path in sorted(corner.iterdir()):
        path.rename(folder / path.name)
    corner.rmdir()
    save_home(folder, home)
    return home


def _ports(shape: Shape) -> dict[str, int]:
    nodes = shape.nodes()
    if shape.base_port is None:
        return dict(zip(nodes, free_ports(len(nodes)), strict=True))
    return {node: shape.base_port + place for place, node in enumerate(nodes)}


def _write_certificates(folder: Path, home: Home, previous_home: PreviousHome | None) -> str:
    """Make the authority and everybody's certificate, as far as they are not inherited; return the
    grid's id."""
    from filegrid.net.pki.authority import Authority

    grid_id = previous_home.grid_id if previous_home is not None else uuid.uuid4().hex
    inherited = previous_home is not None and previous_home.leave_certificates(folder)
    if not inherited:
        Authority.create(authority_folder(folder), grid_id)
    holders = [(Role(role_of(node)), node) for node in (*home.shape.nodes(), *home.gateways)]
    holders += [(Role.CLIENT, "client"), (Role.OPERATOR, "operator")]
    missing = [one for one in holders if not certificate_file(folder, one[1]).exists()]
    if missing:
        authority = Authority.load(authority_folder(folder))
        for role, name in missing:
            hosts = GATEWAY_HOSTS if role is Role.GATEWAY else ()
            authority.issue(role, name, hosts=hosts).write(certificate_file(folder, name))
    return grid_id


def _write_configurations(folder: Path, home: Home, grid_id: str) -> None:
    heads = _head_addresses(home)
    health = [
        f"{node}={HOST}:{port}" for node, port in home.ports.items() if role_of(node) == "health"
    ]
    chunk_bytes = settings_of(home.shape.settings).get("grid.chunk_bytes", DEFAULT_CHUNK_BYTES)
    for user, file in (("client", "grid.toml"), ("operator", "operator.toml")):
        text = write_toml(
            {
                "grid": {"id": grid_id, "heads": heads, "chunk_bytes": chunk_bytes},
                "tls": tls_section(folder, folder, user),
            }
        )
        (folder / file).write_text(text, encoding="utf-8")
    for node, port in home.ports.items():
        sections = _node_sections(folder, home.shape, node, port, heads, health)
        (folder / "etc" / f"{node}.toml").write_text(write_toml(sections), encoding="utf-8")
    for gateway, port in home.gateways.items():
        write_gateway_settings(folder, home, gateway, port)


def write_gateway_settings(folder: Path, home: Home, name: str, port: int) -> None:
    """Write the default configuration of a gateway."""
    settings = write_toml(
        {
            "node": {"name": name, "listen": f"{HOST}:{port}", "heads": _head_addresses(home)},
            "tls": tls_section(folder, folder / "etc", name),
        }
    )
    (folder / "etc" / f"{name}.toml").write_text(settings, encoding="utf-8")


def _head_addresses(home: Home) -> list[str]:
    return [f"{HOST}:{port}" for node, port in home.ports.items() if role_of(node) == "head"]


def _node_sections(
    folder: Path, shape: Shape, node: str, port: int, heads: list[str], health: list[str]
) -> dict[str, dict[str, Toml]]:
    role = role_of(node)
    own: dict[str, Toml] = {
        "name": node,
        "data": f"../nodes/{node}",
        "listen": f"{HOST}:{port}",
        "heads": heads,
    }
    if role != "chunk":
        own["health"] = health
    else:
        own["rack"] = f"dc1/r{(int(node.partition('-')[2]) - 1) % shape.racks + 1}"
    sections = {"node": own, "tls": tls_section(folder, folder / "etc", node)}
    values = settings_of(shape.settings)
    for key in keys(Settings, role):
        if key.dotted in values:
            sections.setdefault(key.section, {})[key.name] = values[key.dotted]
    return sections


def tls_section(folder: Path, base: Path, name: str) -> dict[str, Toml]:
    """Paths relative to `base`: a grid's folder can be moved as a whole."""
    up = "" if base == folder else "../"
    certificate = certificate_file(folder, name).relative_to(folder)
    authority = (authority_folder(folder) / "ca.pem").relative_to(folder)
    return {"certificate": f"{up}{certificate}", "authority": f"{up}{authority}"}
