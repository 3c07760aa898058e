"""The client configuration, grid.toml. It is separate from the service settings to load quickly."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from filegrid.config.schema import expand_home, fill, read_toml, setting
from filegrid.errors import InvalidRequest, NoSuchPath
from filegrid.model import BLOCK_BYTES, DEFAULT_CHUNK_BYTES, Address

DAY_SECONDS = 86400

MAX_CHUNK_BYTES = 1024**3
"""The maximum configurable chunk size. Above it, a chunk's block digests (32 bytes per 64 KiB)
exceed 512 KiB, and the first random read of a chunk has to fetch them all.
"""

RACK = r"[A-Za-z0-9._-]{1,64}(/[A-Za-z0-9._-]{1,64}){0,7}"
RACK_ALLOWED = "names made of letters, digits, '.', '_' and '-', separated by /"


@dataclass(frozen=True, slots=True, kw_only=True)
class Tls:
    """The node's certificate and the certificate authority that it trusts."""

    certificate: Path = setting("PEM file with this node's certificate and private key")
    authority: Path = setting("PEM file with the certificate of the grid's certificate authority")


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientGrid:
    """The grid that the client connects to."""

    id: str = setting(
        "the grid id, as it appears in the grid's certificates",
        pattern=r"[a-z0-9-]{1,64}",
        allowed="a grid id",
    )
    heads: tuple[Address, ...] = setting("HOST:PORT of each head")
    chunk_bytes: int = setting(
        "the grid's chunk size, used to compute the digests of local files",
        default=DEFAULT_CHUNK_BYTES,
        minimum=BLOCK_BYTES,
        maximum=MAX_CHUNK_BYTES,
        multiple_of=BLOCK_BYTES,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Client:
    """Client behaviour."""

    rack: str = setting(
        "the client's rack, in the same form as a chunk server's; nearby replicas are read first",
        default="",
        pattern=RACK + "|",
        allowed=RACK_ALLOWED,
    )
    timeout_seconds: float = setting(
        "how long an operation waits for the grid before it fails",
        default=30.0,
        minimum=0.1,
        maximum=DAY_SECONDS,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientConfig:
    """The contents of grid.toml."""

    grid: ClientGrid
    tls: Tls
    client: Client = field(default_factory=Client)


def load_client(path: Path) -> ClientConfig:
    """Load a client configuration file. It raises the same errors as
    :func:`filegrid.config.settings.load`.
    """
    config = fill(ClientConfig, read_toml(path), source=str(path), base=path.parent)
    if not config.grid.heads:
        raise InvalidRequest(
            "no heads are listed",
            f"{path}: grid.heads",
            advice="add the address of at least one head",
        )
    return config


def find_client_config(explicit: str | None, environ: Mapping[str, str]) -> Path:
    """Return the path of the client configuration file.

    The order of precedence is `explicit`, $FILEGRID_GRID, ./grid.toml,
    ~/.config/filegrid/grid.toml.

    :raises NoSuchPath: if the named file does not exist, or none is named or found.
    """
    named = explicit or environ.get("FILEGRID_GRID")
    if named:
        path = expand_home(named)
        if not path.exists():
            raise NoSuchPath("no such configuration file", named)
        return path
    home = environ.get("HOME") or os.path.expanduser("~")  # noqa: PTH111  # must not raise
    for path in (Path("grid.toml"), Path(home) / ".config" / "filegrid" / "grid.toml"):
        if path.exists():
            return path
    raise NoSuchPath(
        "no grid.toml in the current folder or in ~/.config/filegrid",
        advice="specify one with --grid FILE or the environment variable FILEGRID_GRID",
    )
