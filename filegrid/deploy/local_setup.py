"""Create the home folder of a local grid, without starting any node."""

from __future__ import annotations

import shutil
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

from filegrid.config.schema import Toml, keys, write_toml
from filegrid.config.settings import Settings
from filegrid.deploy.authority_files import authority_folder, certificate_file
from filegrid.deploy.local_home import Home, Shape, role_of, save_home, settings_of
from filegrid.deploy.local_ports import HOST, free_ports
from filegrid.errors import AlreadyExists
from filegrid.model import DEFAULT_CHUNK_BYTES, Role

if TYPE_CHECKING:
    from filegrid.deploy.previous_home import PreviousHome

GATEWAY_HOSTS = (HOST, "localhost")
"""The host names in the certificate of a local gateway."""

_STAGING = ".making"


def make_home(
    folder: Path,
    shape: Shape,
    *,
    previous_home: PreviousHome | None = None,
    fill: Callable[[Path], None] = lambda _: None,
) -> Home:
    """Create the home folder of a new grid.

    The files are built in a staging folder and then moved into place, so that the remains of an
    interrupted run are not mistaken for a grid.

    :param previous_home: a lost grid whose certificates, settings and chunks are taken over.
    :param fill: called with the staging folder to add more files, once the rest is in place.
    :raises InvalidRequest: if the shape is invalid. Nothing is created in that case.
    :raises AlreadyExists: if `folder` is not empty.
    """
    shape.check()
    folder.mkdir(parents=True, exist_ok=True)
    shutil.rmtree(folder / _STAGING, ignore_errors=True)
    held = sorted(path.name for path in folder.iterdir())
    if held:
        raise AlreadyExists(
            f"the folder is not empty (it contains {held[0]})",
            str(folder),
            advice="choose a new folder",
        )
    home = Home(
        shape=shape,
        ports=(previous_home and previous_home.ports) or _ports(shape),
        created=previous_home is not None,  # no head may create a new namespace (R1)
        gateways=previous_home.gateways if previous_home is not None else {},
    )
    staging = folder / _STAGING
    for name in ("etc", "nodes", "run", "log"):
        (staging / name).mkdir(mode=0o700, parents=True)
    grid_id = _write_certificates(staging, home, previous_home)
    _write_configurations(staging, home, grid_id)
    try:
        if previous_home is not None:
            previous_home.copy_settings(staging)
            previous_home.copy_chunks(staging)
        fill(staging)
    except BaseException:
        if previous_home is not None:
            previous_home.roll_back()
        raise
    for path in sorted(staging.iterdir()):
        path.rename(folder / path.name)
    staging.rmdir()
    save_home(folder, home)
    return home


def _ports(shape: Shape) -> dict[str, int]:
    nodes = shape.nodes()
    if shape.base_port is None:
        return dict(zip(nodes, free_ports(len(nodes)), strict=True))
    return {node: shape.base_port + place for place, node in enumerate(nodes)}


def _write_certificates(folder: Path, home: Home, previous_home: PreviousHome | None) -> str:
    """Create the certificate authority and the certificates of a new grid, except those that can be
    copied from `previous_home`. Return the grid id.
    """
    from filegrid.net.pki.authority import Authority

    grid_id = previous_home.grid_id if previous_home is not None else uuid.uuid4().hex
    inherited = previous_home is not None and previous_home.copy_certificates(folder)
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
    """Return the [tls] section for `name`, with relative paths so that the home can be moved."""
    up = "" if base == folder else "../"
    certificate = certificate_file(folder, name).relative_to(folder)
    authority = (authority_folder(folder) / "ca.pem").relative_to(folder)
    return {"certificate": f"{up}{certificate}", "authority": f"{up}{authority}"}
