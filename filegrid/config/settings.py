"""The settings of the services, with their defaults, limits and help.

A service reads a TOML file with one table for each section below. Every key is also a command-line
flag (:class:`filegrid.service.options.ServiceOptions`), which takes precedence over the file.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import MISSING, dataclass, field
from pathlib import Path

from filegrid.config.client import DAY_SECONDS, MAX_CHUNK_BYTES, RACK, RACK_ALLOWED, Tls
from filegrid.config.schema import fill, flag_name, keys, read_toml, setting
from filegrid.errors import InvalidRequest
from filegrid.model import (
    BLOCK_BYTES,
    DEFAULT_CHUNK_BYTES,
    MAX_INLINE_BYTES,
    MAX_REPLICATION,
    Address,
    Peer,
)

_MIB = 1024 * 1024

NAME_PATTERN = r"[A-Za-z0-9][A-Za-z0-9._-]{0,63}"
NAME_ALLOWED = "a name of up to 64 letters, digits, '.', '_' and '-'"

_PER_NODE_PREFIXES = ("node.", "tls.", "election.priority")

HEAD = ("head",)
CHUNK = ("chunk",)
HEALTH = ("health",)
GATEWAY = ("gateway",)
_NODES = HEAD + CHUNK + HEALTH
"""The roles that accept connections from other nodes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GridSettings:
    """Grid-wide settings for files."""

    chunk_bytes: int = setting(
        "the size of the chunks into which files are split",
        default=DEFAULT_CHUNK_BYTES,
        minimum=BLOCK_BYTES,
        maximum=MAX_CHUNK_BYTES,
        multiple_of=BLOCK_BYTES,
        roles=HEAD + CHUNK,
    )
    replication: int = setting(
        "the default number of replicas of each chunk",
        default=3,
        minimum=1,
        maximum=MAX_REPLICATION,
        roles=HEAD,
    )
    min_replicas: int = setting(
        "replicas that must be on disk before a write is acknowledged if a server fails during "
        "the write (capped at the file's replication)",
        default=2,
        minimum=1,
        maximum=MAX_REPLICATION,
        roles=HEAD,
    )
    trash_seconds: int = setting(
        "how long removed and replaced files stay in the trash; 0 disables the trash",
        default=DAY_SECONDS,
        minimum=0,
        maximum=3650 * DAY_SECONDS,
        roles=HEAD,
    )
    collection_grace_seconds: int = setting(
        "how long unreferenced chunks are kept before garbage collection; below an hour, reads "
        "of a replaced file may fail midway",
        default=3600,
        minimum=0,
        maximum=365 * DAY_SECONDS,
        roles=HEAD,
    )
    inline_bytes: int = setting(
        "files up to this size are committed with their metadata and flushed to chunk servers "
        "soon after; 0 disables inline data",
        default=16 * 1024,
        minimum=0,
        maximum=MAX_INLINE_BYTES,
        roles=HEAD,
    )
    ticket_seconds: int = setting(
        "if grants are in use, how long a client may access a file's chunks before the heads "
        "check its permissions again; a removed permission can last up to twice as long",
        default=300,
        minimum=1,
        maximum=DAY_SECONDS,
        roles=HEAD,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class ElectionSettings:
    """Settings for the election of the leader and of the health coordinator."""

    lease_seconds: float = setting(
        "the length of the leader's lease, and roughly the pause after a leader dies",
        default=1.0,
        minimum=0.5,
        maximum=60,
        roles=HEAD + HEALTH,
    )
    priority: int = setting(
        "this head's preference for leadership; a head whose priority exceeds the current "
        "leader's takes over gracefully once its log has caught up",
        default=0,
        minimum=0,
        maximum=1000,
        roles=HEAD,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class HealthSettings:
    """Settings for the health nodes' monitoring of the leader."""

    probe_seconds: float = setting(
        "the interval between probes of a head",
        default=0.2,
        minimum=0.05,
        maximum=1,
        roles=HEALTH,
    )
    silent_seconds: float = setting(
        "how long the leader may be unresponsive before the health nodes declare it unfit to "
        "lead; allow several probes, so that one can be lost",
        default=0.7,
        minimum=0.1,
        maximum=60,
        roles=HEALTH,
    )
    stuck_seconds: float = setting(
        "how long the leader's disk may hang, or its log stall, before the health nodes declare "
        "it unfit to lead",
        default=3.0,
        minimum=0.5,
        maximum=600,
        roles=HEALTH,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class ChunkSettings:
    """Settings for the failure detection of chunk servers."""

    heartbeat_seconds: float = setting(
        "the interval between a chunk server's heartbeats",
        default=1.0,
        minimum=0.05,
        maximum=60,
        roles=HEAD + CHUNK,
    )
    suspect_seconds: float = setting(
        "time without a heartbeat after which a chunk server receives no new chunks",
        default=2.0,
        minimum=0.1,
        maximum=600,
        roles=HEAD + CHUNK,
    )
    dead_seconds: float = setting(
        "time without a heartbeat after which a chunk server's chunks are re-replicated",
        default=5.0,
        minimum=0.2,
        maximum=DAY_SECONDS,
        roles=HEAD + CHUNK,
    )
    maintenance_seconds: float = setting(
        "how long a cleanly stopped chunk server may be down before its chunks are re-replicated",
        default=60.0,
        minimum=0,
        maximum=DAY_SECONDS,
        roles=HEAD + CHUNK,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class RepairSettings:
    """Settings for re-replication."""

    mib_per_second: float = setting(
        "each chunk server's limit, in MiB/s, for reads and for writes by repair and balancing; "
        "capped at 64 while it serves clients, and four times higher for chunks with one "
        "replica left; 0 means unlimited",
        default=200.0,
        minimum=0,
        maximum=1_000_000,
        roles=HEAD + CHUNK,
    )
    restraint_seconds: float = setting(
        "the repair delay after a rack or more than a third of the chunk servers fail together; "
        "chunks with one replica left are repaired without delay",
        default=15.0,
        alias="repair.delay_seconds",
        minimum=0,
        maximum=DAY_SECONDS,
        roles=HEAD,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class ScrubSettings:
    """Settings for scrubbing: the periodic verification of stored chunks."""

    days: float = setting(
        "the period in which a chunk server reads and verifies all of its data; 0 disables "
        "scrubbing",
        default=14.0,
        minimum=0,
        maximum=365,
        roles=CHUNK,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class BalanceSettings:
    """Settings for balancing disk usage across chunk servers."""

    band_percent: float = setting(
        "how far a chunk server's usage may be from the mean, in percent of its capacity, "
        "before replicas are moved",
        default=5.0,
        minimum=0.1,
        maximum=100,
        roles=HEAD,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class BackupSettings:
    """Settings for automatic metadata backups."""

    interval_seconds: int = setting(
        "the interval between metadata backups, which are stored on the grid's own chunk "
        "servers (the last 24 are kept); 0 disables them",
        default=3600,
        minimum=0,
        maximum=30 * DAY_SECONDS,
        roles=HEAD,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSettings:
    """Settings that are specific to one node."""

    name: str = setting(
        "the node's name, as it appears in its certificate",
        pattern=NAME_PATTERN,
        allowed=NAME_ALLOWED,
    )
    data: Path = setting("the node's data folder", roles=_NODES)
    listen: Address = setting(
        "HOST:PORT to listen on; use [::]:PORT or 0.0.0.0:PORT for all interfaces"
    )
    advertise: str = setting(
        "HOST:PORT at which other nodes reach this one; if empty, node.listen is used",
        default="",
        pattern=r"(.+:\d+)?",
        allowed="HOST:PORT",
        roles=_NODES,
    )
    monitor: str = setting(
        "HOST:PORT for this node's /metrics, /health/live and /health/ready, served by HTTP on "
        "127.0.0.1 and by HTTPS on other addresses; empty disables them",
        default="",
        pattern=r"(.+:\d+)?",
        allowed="HOST:PORT",
        roles=_NODES,
    )
    heads: tuple[Address, ...] = setting("HOST:PORT of each head")
    health: tuple[Peer, ...] = setting(
        "NAME=HOST:PORT of each health node; list an odd number of them, or none",
        default=(),
        roles=HEAD + HEALTH,
    )
    disks: tuple[Path, ...] = setting(
        "additional chunk folders, each on its own disk; if a disk fails, only its chunks are "
        "re-replicated",
        default=(),
        roles=CHUNK,
    )
    rack: str = setting(
        "the node's failure domain, largest unit first, such as room/rack; replicas are spread "
        "across racks",
        default="default/r1",
        pattern=RACK,
        allowed=RACK_ALLOWED,
        roles=CHUNK + GATEWAY,
    )
    reserve_bytes: int = setting(
        "disk space to keep free; with less, the server accepts no new chunks",
        default=256 * _MIB,
        minimum=0,
        roles=CHUNK,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class GatewaySettings:
    """Settings for the HTTPS and S3 gateway."""

    shared_port: str = setting(
        "if yes, several gateway processes of the same user can listen on one port and share "
        "the load",
        default="no",
        pattern="yes|no",
        allowed="yes or no",
        roles=GATEWAY,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class LogSettings:
    """Settings for logging."""

    format: str = setting(
        "the format of log lines", default="text", pattern="text|json", allowed="text or json"
    )
    slow_seconds: float = setting(
        "log a timing breakdown of requests that take longer than this, plus one second per 16 "
        "MiB transferred; 0 disables it",
        default=1.0,
        minimum=0,
        maximum=3600,
    )


@dataclass(frozen=True, slots=True, kw_only=True)
class Settings:
    """All settings of a service. Those that its role does not use have their defaults, or None."""

    grid: GridSettings = field(default_factory=GridSettings)
    election: ElectionSettings = field(default_factory=ElectionSettings)
    health: HealthSettings = field(default_factory=HealthSettings)
    chunk: ChunkSettings = field(default_factory=ChunkSettings)
    repair: RepairSettings = field(default_factory=RepairSettings)
    scrub: ScrubSettings = field(default_factory=ScrubSettings)
    balance: BalanceSettings = field(default_factory=BalanceSettings)
    backup: BackupSettings = field(default_factory=BackupSettings)
    gateway: GatewaySettings = field(default_factory=GatewaySettings)
    log: LogSettings = field(default_factory=LogSettings)
    node: NodeSettings
    tls: Tls

    @property
    def address(self) -> Address:
        """The address at which other nodes reach this one."""
        return Address.parse(self.node.advertise) if self.node.advertise else self.node.listen

    @property
    def other_heads(self) -> tuple[Address, ...]:
        """The configured heads, excluding this node."""
        return tuple(one for one in self.node.heads if not one.is_same(self.address))


def load(path: Path | None, role: str, overrides: Mapping[str, str] | None = None) -> Settings:
    """Load and validate the settings of a service.

    :param path: the TOML file, or None if all settings come from the command line.
    :param role: ``head``, ``chunk``, ``health`` or ``gateway``.
    :param overrides: unparsed values by ``section.key``.
    :raises InvalidRequest: with the file, the setting, its value and the valid values.
    :raises NoSuchPath: if the file does not exist.
    """
    document = read_toml(path) if path else {}
    base = path.parent if path else Path.cwd()
    source = str(path) if path else "command line"
    settings = fill(Settings, document, source=source, base=base, overrides=overrides, role=role)
    _check_consistency(settings, source)
    if role != "gateway":
        _check_address(settings, source)
    return settings


def check_overrides(overrides: Mapping[str, str], source: str) -> Settings:
    """Validate `overrides`, and return the default settings with them applied.

    :param overrides: unparsed values by ``section.key``, for any role.
    :param source: the name of their origin in error messages.
    :raises InvalidRequest: if a setting is unknown or invalid.
    """
    placeholders: dict[str, dict[str, object]] = {
        "node": {"name": "node", "data": "data", "listen": "localhost:1", "heads": ["localhost:1"]},
        "tls": {"certificate": "node.pem", "authority": "ca.pem"},
    }
    settings = fill(
        Settings,
        placeholders,
        source=source,
        base=Path.cwd(),
        overrides=overrides,
        overrides_source=source,
    )
    _check_consistency(settings, source)
    return settings


def flags(role: str) -> Iterator[tuple[str, str, object, str]]:
    """Yield the dotted name, flag, default (None if required) and help of each setting of
    `role`.
    """
    for key in keys(Settings, role):
        default = None if key.default is MISSING else key.default
        yield key.dotted, key.flag, default, key.rule.help
        if alias := key.rule.alias:
            yield alias, flag_name(alias), default, f"an alias of {key.dotted}"


def grid_wide_settings(settings: Settings) -> dict[str, str]:
    """Return a head's grid-wide settings that differ from their defaults, keyed by ``section.key``.
    Nodes that join the grid adopt them.
    """
    found = {}
    for key in keys(Settings, "head"):
        value = getattr(getattr(settings, key.section), key.name)
        if not key.dotted.startswith(_PER_NODE_PREFIXES) and value != key.default:
            found[key.dotted] = str(value)
    return found


def _check_consistency(settings: Settings, source: str) -> None:
    """Check the constraints that relate several settings to each other."""
    chunk = settings.chunk
    # If dead_seconds is below suspect_seconds, a silent server is declared dead without first being
    # suspect.
    silence_seconds = min(chunk.suspect_seconds, chunk.dead_seconds)
    if chunk.heartbeat_seconds >= silence_seconds:
        raise InvalidRequest(
            f"the heartbeat interval ({chunk.heartbeat_seconds:g} s) is not shorter than the "
            f"heartbeat timeout ({silence_seconds:g} s)",
            f"{source}: chunk.heartbeat_seconds",
            advice="make it shorter than suspect_seconds and dead_seconds",
        )
    if settings.health.silent_seconds < 2 * settings.health.probe_seconds:
        raise InvalidRequest(
            f"with a probe every {settings.health.probe_seconds:g} s, a single lost probe would "
            "make the leader unfit",
            f"{source}: health.silent_seconds",
            advice="set it to at least twice probe_seconds",
        )
    names = {peer.name for peer in settings.node.health}
    if len(names) != len(settings.node.health) or (names and len(names) % 2 == 0):
        raise InvalidRequest(
            "health nodes decide by majority, so list an odd number of them, each once",
            f"{source}: node.health",
        )
    if not settings.node.heads:
        raise InvalidRequest(
            "no heads are listed",
            f"{source}: node.heads",
            advice="add the address of at least one head",
        )


def _check_address(settings: Settings, source: str) -> None:
    """Check that the node has an address that other nodes can connect to."""
    if settings.node.advertise:
        try:
            Address.parse(settings.node.advertise)
        except InvalidRequest as error:
            raise InvalidRequest(str(error), f"{source}: node.advertise") from None
    elif settings.node.listen.host in ("0.0.0.0", "::"):
        raise InvalidRequest(
            "this setting is required if node.listen is a wildcard address",
            f"{source}: node.advertise",
            advice="set it to the HOST:PORT at which other nodes reach this one",
        )
