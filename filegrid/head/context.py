"""The parts of a head that outlive a term of leadership."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from filegrid.config.settings import Settings
from filegrid.head.cluster.verdicts import HealthVerdicts
from filegrid.head.disk_space import DiskSpace
from filegrid.head.log.corruption import CorruptionGuard
from filegrid.head.log.head_log import HeadLog
from filegrid.head.log.rollback import RollbackDetector
from filegrid.head.log.upgrade import RollingUpgrade
from filegrid.head.recovery.backups import Backups
from filegrid.head.servers.fleet import Fleet
from filegrid.head.state.namespace import Namespace
from filegrid.model import Identity
from filegrid.net.election_driver import ElectionDriver
from filegrid.net.rpc.dial import DataPool
from filegrid.net.rpc.link import Link
from filegrid.runtime import Runtime


@dataclass(frozen=True, slots=True, kw_only=True)
class HeadContext:
    """The long-lived objects from which a leader builds its workers and request handlers.

    :ivar create: whether this head may create the grid if none exists (R1).
    :ivar install: sends the metadata database to a head that is too far behind for log replication.
    :ivar clients: returns the names of the clients that are connected to this head.
    :ivar upgrade_type: the simulator substitutes the behaviour of an earlier release here.
    """

    runtime: Runtime
    settings: Settings
    identity: Identity
    create: bool
    log: HeadLog
    election_driver: ElectionDriver
    verdicts: HealthVerdicts
    namespace: Namespace
    fleet: Fleet
    install: Callable[[Link, int], Awaitable[int]]
    rollback: RollbackDetector
    disk_space: DiskSpace
    backups: Backups
    pool: DataPool
    guard: CorruptionGuard
    certificate_expires_ms: Callable[[], int]
    clients: Callable[[], frozenset[str]]
    upgrade_type: type[RollingUpgrade] = RollingUpgrade
