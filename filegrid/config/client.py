"""What clients are told: grid.toml. Apart from the services' settings, as each command reads it."""

from __future__ import annotations

import os
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path

from filegrid.config.schema import expanded, fill, read_toml, setting
from filegrid.errors import InvalidRequest, NoSuchPath
from filegrid.model import BLOCK_BYTES, DEFAULT_CHUNK_BYTES, Address

DAY_SECONDS = 86400

MAX_CHUNK_BYTES = 1024**3
"""Above this, the list of a chunk's block digests (32 bytes for 64 KiB) passes half a mebibyte,
and every random read of a new chunk begins with fetching it."""

RACK = r"[A-Za-z0-9._-]{1,64}(/[A-Za-z0-9._-]{1,64}){0,7}"
RACK_ALLOWED = "names of letters, digits, '.', '_' and '-' with / between them"


@dataclass(frozen=True, slots=True, kw_only=True)
class Tls:
    """Who this node is, and whom it trusts."""

    certificate: Path = setting("PEM file with this node's certificate and its key")
    authority: Path = setting("PEM file with the certificate of the grid's authority")


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientGrid:
    """The grid that a client uses."""

    id: str = setting(
        "the grid's id, as in its certificates", pattern=r"[a-z0-9-]{1,64}", allowed="a grid id"
    )
    heads: tuple[Address, ...] = setting("HOST:PORT of every head of the grid")
    chunk_bytes: int = setting(
        "length of the grid's chunks, for digests of local files",
        default=DEFAULT_CHUNK_BYTES,
        minimum=BLOCK_BYTES,
        maximum=MAX_CHUNK_BYTES,
        multiple_of=BLOCK_BYTES,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Client:
    """How a client behaves."""

    rack: str = setting(
        "the rack in which it is, as chunk servers say theirs; it reads from near ones",
        default="",
        pattern=RACK + "|",
        allowed=RACK_ALLOWED,
    )
    timeout_seconds: float = setting(
        "how long each operation waits for the grid", default=30.0, minimum=0.1, maximum=DAY_SECONDS
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class ClientConfig:
    """All that a client is told: grid.toml."""

    grid: ClientGrid
    tls: Tls
    client: Client = field(default_factory=Client)


def load_client(path: Path) -> ClientConfig:
    """A client's configuration; raises as :func:`filegrid.config.settings.load` does."""
    config = fill(ClientConfig, read_toml(path), source=str(path), base=path.parent)
    if not config.grid.heads:
        raise InvalidRequest("names no head", f"{path}: grid.heads", advice="give their addresses")
    return config


def find_client_config(explicit: str | None, environ: Mapping[str, str]) -> Path:
    """Where a client's configuration is: as told, or FILEGRID_GRID, or ./grid.toml, or
    ~/.config/filegrid/grid.toml, the first that is said or exists.

    :raises NoSuchPath: where there is none.
    """
    told = explicit or environ.get("FILEGRID_GRID")
    if told:
        path = expanded(told)
        if not path.exists():
            raise NoSuchPath("there is no such configuration file", told)
        return path
    home = environ.get("HOME") or os.path.expanduser("~")  # noqa: PTH111  # it may stay as it is
    for path in (Path("grid.toml"), Path(home) / ".config" / "filegrid" / "grid.toml"):
        if path.exists():
            return path
    raise NoSuchPath(
        "no grid.toml here, nor in ~/.config/filegrid",
        advice="name it with --grid FILE or the variable FILEGRID_GRID",
    )
