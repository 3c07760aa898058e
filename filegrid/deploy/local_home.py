"""The layout of a local grid's home folder, and its description in home.json.

======================  ==========================================================
``home.json``           the grid's shape; written last, so it marks a complete home
``ca/``                 the certificate authority
``certificates/*.pem``  certificates for each node, one client and one operator
``etc/NODE.toml``       each node's settings
``nodes/NODE/``         each node's data
``run/NODE.pid``        the process ids of running nodes
``log/NODE.log``        the nodes' logs
``grid.toml``           the client configuration; ``operator.toml`` is the operator's
``s3.env``              the S3 endpoint and access key; ``web.env`` has the HTTPS URL
======================  ==========================================================
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path

from filegrid.config.schema import Toml, keys, parse_text
from filegrid.config.settings import GridSettings, Settings, check_overrides
from filegrid.errors import InvalidRequest, NoSuchPath, UnsupportedVersion
from filegrid.formats import HOME
from filegrid.storage.disk import RealDisk, replace_file

FORMAT = HOME.newest

MAX_HEADS = 7
"""The maximum number of heads. Every change waits for a majority of them."""

MAX_HEALTH = 7
"""The maximum number of health nodes. Each contacts all others several times a second."""

_PER_NODE_SETTINGS = (
    "node.name",
    "node.data",
    "node.listen",
    "node.advertise",
    "node.heads",
    "node.health",
    "node.rack",
    "tls.certificate",
    "tls.authority",
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Shape:
    """The node counts, ports and settings with which a local grid is created."""

    heads: int = 3
    health: int = 3
    chunk_servers: int = 5
    racks: int = 3
    base_port: int | None = None
    """The first of the nodes' consecutive ports, or None to pick free ports."""
    settings: dict[str, str] = field(default_factory=dict)
    """Unparsed setting values by ``section.key``."""

    def __post_init__(self) -> None:
        if self.chunk_servers < GridSettings().min_replicas:  # else no write could succeed
            self.settings.setdefault("grid.min_replicas", "1")

    def check(self) -> None:
        """Raise InvalidRequest if the node counts, ports or settings are invalid."""
        if not 1 <= self.heads <= MAX_HEADS or self.heads % 2 == 0:
            raise InvalidRequest(
                "invalid number of heads",
                f"--heads {self.heads}",
                advice=f"use an odd number up to {MAX_HEADS}, because heads decide by majority",
            )
        if not 0 <= self.health <= MAX_HEALTH or (self.health and self.health % 2 == 0):
            raise InvalidRequest(
                "invalid number of health nodes",
                f"--health {self.health}",
                advice=f"use 0 or an odd number up to {MAX_HEALTH}, because health nodes decide "
                "by majority",
            )
        if not self.racks >= 1:
            raise InvalidRequest("a grid needs at least one rack", f"--racks {self.racks}")
        if not 1 <= self.chunk_servers <= 1000:
            raise InvalidRequest(
                "a local grid must have 1 to 1000 chunk servers",
                f"--chunk-servers {self.chunk_servers}",
            )
        if self.base_port is not None and not 1 <= self.base_port <= 65536 - len(self.nodes()):
            raise InvalidRequest(
                f"the grid needs {len(self.nodes())} consecutive ports between 1 and 65535",
                f"--base-port {self.base_port}",
            )
        for own in _PER_NODE_SETTINGS:
            if own in self.settings:
                raise InvalidRequest(
                    "this setting differs for each node and cannot be set for the whole grid",
                    f"--set {own}",
                )
        check_overrides(self.settings, "--set")

    def nodes(self) -> list[str]:
        """Return the names of all nodes, heads first."""
        counts = (("head", self.heads), ("health", self.health), ("chunk", self.chunk_servers))
        return [f"{role}-{number}" for role, count in counts for number in range(1, count + 1)]


@dataclass(frozen=True, slots=True, kw_only=True)
class Home:
    """The contents of home.json."""

    shape: Shape
    ports: dict[str, int]
    created: bool = False
    """Whether the namespace has been created. It must never be created a second time (R1)."""
    gateways: dict[str, int] = field(default_factory=dict)
    """The gateways' ports by name. They are kept outside :class:`Shape`, because the number of
    gateways can change after the grid is created.
    """


def role_of(node: str) -> str:
    return node.partition("-")[0]


def has_home(folder: Path) -> bool:
    """Return whether `folder` is the home of a grid."""
    return (folder / "home.json").exists()


def load_home(folder: Path) -> Home:
    """Read home.json in `folder`.

    :raises NoSuchPath: if `folder` is not the home of a grid.
    """
    try:
        text = (folder / "home.json").read_text(encoding="utf-8")
    except (FileNotFoundError, NotADirectoryError):
        raise NoSuchPath(
            "this folder is not the home of a grid",
            str(folder),
            advice="create one with: filegrid up --home DIR",
        ) from None
    try:
        document = json.loads(text)
        if document["format"] != FORMAT:
            raise UnsupportedVersion(
                f"the file has format version {document['format']}, but this release reads "
                f"version {FORMAT}",
                str(folder / "home.json"),
                advice="use the release that created the grid",
            )
        return Home(
            shape=Shape(**document["shape"]),
            ports=document["ports"],
            created=document["created"],
            gateways=document.get("gateways", {}),  # absent in 0.1.0
        )
    except (ValueError, KeyError, TypeError) as error:
        raise InvalidRequest(f"the file is damaged ({error})", str(folder / "home.json")) from None


def save_home(folder: Path, home: Home) -> None:
    """Write home.json atomically and durably."""
    text = json.dumps({"format": FORMAT, **asdict(home)}, indent=2)
    replace_file(RealDisk(), str(folder / "home.json"), text.encode())


def check_same(home: Home, given: Mapping[str, object], settings: Mapping[str, str]) -> None:
    """Reject flags that contradict those that the grid was created with.

    :param given: the :class:`Shape` fields from the command line, with None for those not given.
    """
    for name, value in given.items():
        made_with = getattr(home.shape, name)
        if value is not None and value != made_with:
            flag = "--" + name.replace("_", "-")
            raise InvalidRequest(
                f"this grid was created with {'the default' if made_with is None else made_with}",
                f"{flag} {value}",
                advice="omit the flag, or create another grid",
            )
    check_overrides(settings, "--set")
    for dotted, value in settings.items():
        if settings_of(settings)[dotted] != settings_of(home.shape.settings).get(dotted):
            raise InvalidRequest(
                "this grid was created with a different value",
                f"--set {dotted}={value}",
                advice="change it in etc/NODE.toml and restart the nodes",
            )


def settings_of(texts: Mapping[str, str]) -> dict[str, Toml]:
    """Convert setting values from text to their types. :func:`check_overrides` must have validated
    them.
    """
    known = {key.dotted: key for key in keys(Settings)}
    return {dotted: parse_text(known[dotted], text) for dotted, text in texts.items()}
