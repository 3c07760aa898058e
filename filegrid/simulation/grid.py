"""Run a whole grid in one process, with real nodes and clients on simulated machines.

Each node has its own host and disk. All share one clock and one network, and one seed determines
their behaviour.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import replace
from pathlib import Path
from types import MappingProxyType
from typing import Any, TypeVar

from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from filegrid.chunk.segments import SEGMENT_BYTES
from filegrid.chunk.service import ChunkServer, open_chunk_server
from filegrid.config.client import Tls
from filegrid.config.known_heads import KnownHeads
from filegrid.config.settings import ChunkSettings, GridSettings, NodeSettings, Settings
from filegrid.errors import GridError
from filegrid.head.log.journal import LogSizes
from filegrid.head.service import Head
from filegrid.head.startup import open_head
from filegrid.health.service import HealthNode, open_health_node
from filegrid.model import Address, Chunk, Identity, Peer, Role
from filegrid.monitoring.tracer import Tracer
from filegrid.runtime import Runtime
from filegrid.simulation.first_release import FIRST_RELEASE
from filegrid.simulation.machine.clock import SimulatedClock
from filegrid.simulation.machine.disk import SimulatedDisk
from filegrid.simulation.machine.network import SimulatedNetwork
from filegrid.simulation.machine.process import (
    WORK_SECONDS,
    ProcessClock,
    SimulatedThreads,
    deferreds,
    end_all,
)

T = TypeVar("T")

PORT = 7000

FIRST_SECOND = 1_700_000_000
"""The wall-clock time at which every simulation starts, in seconds since 1970."""

START_SECONDS = 30.0
"""The time within which a new grid must accept writes."""

_FINAL_DELIVERY_SECONDS = 0.01

_LATE_TIMERS_SECONDS = 0.002
"""How long a resumed process's timers are delayed, so that its pending data arrives first."""

SMALL_CHUNK_BYTES = 256 * 1024
"""A small chunk size, which keeps multi-chunk files small and runs fast. Chunks of up to half this
size are packed into segments, so both storage layouts occur.
"""

SIMULATED_SIZES = LogSizes(ahead_bytes=16 * 1024)
"""The default log sizes with less preallocation, which consumes memory in a simulation."""


class SimulationTimeout(AssertionError):
    """An operation did not finish within its limit of simulated time."""


class Machine:
    """A simulated host: the state that survives a crash, and the node while it runs.

    :ivar fatal: the error with which the node last exited by itself.
    :ivar left_bytes: the free disk space at that time.
    :ivar rate: the speed of its clock relative to the grid's; takes effect at the next start.
    :ivar work_seconds: the minimum duration of a blocking call.
    :ivar wall_offset_seconds: the error of its wall clock.
    :ivar is_first_release: whether a head runs release 0.1.0 from its next start.
    :ivar known_heads: stored beside its configuration, so it survives the loss of the data disk.
    """

    def __init__(self, grid: SimulatedGrid, identity: Identity, settings: Settings) -> None:
        self.identity = identity
        self.settings = settings
        self.disk = SimulatedDisk(random.Random(grid.random.getrandbits(64)), 1 << 34)
        self.node: Head | ChunkServer | HealthNode | None = None
        self.fatal: GridError | None = None
        self.left_bytes = 0
        self.rate = 1.0
        self.work_seconds = 0.0
        self.wall_offset_seconds = 0.0
        self.is_first_release = False
        self.known_heads = KnownHeads()
        self._grid = grid
        self._clock: ProcessClock | None = None
        self._threads: SimulatedThreads | None = None
        self._born = False

    @property
    def name(self) -> str:
        return self.identity.name

    @property
    def folders(self) -> list[str]:
        """The data folder, followed by the folders on a chunk server's additional disks."""
        return [str(self.settings.node.data), *map(str, self.settings.node.disks)]

    @property
    def paused(self) -> bool:
        return self._clock is not None and self._clock.paused

    @property
    def is_healthy(self) -> bool:
        """Whether the node is running, is not paused, and has a healthy disk."""
        return (
            self.node is not None
            and self._threads is not None
            and not (self.paused or self.work_seconds or self._threads.hangs or self.disk.fails)
        )

    def start(self) -> Deferred[None]:
        """Start the node, and return a Deferred that fires when it is serving."""
        runtime = self._grid.runtime(
            self.identity,
            self.disk,
            rate=self.rate,
            work_seconds=lambda: self.work_seconds,
            wall_offset=lambda: self.wall_offset_seconds,
        )
        runtime = replace(runtime, known_heads=self.known_heads)
        assert isinstance(runtime.clock, ProcessClock)
        assert isinstance(runtime.threads, SimulatedThreads)
        self._clock, self._threads = runtime.clock, runtime.threads
        create, self._born = not self._born, True
        node: Head | ChunkServer | HealthNode
        expires_ms = (FIRST_SECOND + 365 * 86_400) * 1000
        if self.identity.role is Role.HEAD:
            create = create and self.name == "head-1"  # the others join its grid (R1)
            node = open_head(
                runtime,
                self.settings,
                self.identity,
                create=create,
                certificate_expires_ms=lambda: expires_ms,
                on_fatal=self._die,
                sizes=self._grid.log_sizes,
                **(FIRST_RELEASE if self.is_first_release else {}),
            )
        elif self.identity.role is Role.HEALTH:
            node = open_health_node(
                runtime,
                self.settings,
                self.identity,
                certificate_expires_ms=lambda: expires_ms,
                on_fatal=self._die,
            )
        else:
            node = open_chunk_server(
                runtime,
                self.settings,
                self.identity,
                create=create,
                certificate_expires_ms=lambda: expires_ms,
                cpu_percent=lambda: 0.0,
                small_bytes=SMALL_CHUNK_BYTES // 2,
                segment_bytes=self._grid.segment_bytes,
            )
        self.node = node
        return Deferred.fromCoroutine(node.start())

    def stop(self) -> Deferred[None]:
        """Shut the node down cleanly."""
        node, self.node = self.node, None
        assert node is not None
        clock = self._clock
        stopped = Deferred.fromCoroutine(node.stop())
        # Its last messages are in flight, and arrive even though the process has exited.
        stopped.addCallback(lambda _: deferLater(self._grid.clock, _FINAL_DELIVERY_SECONDS))
        return stopped.addCallback(lambda _: self._end() if self._clock is clock else None)

    def kill(self) -> None:
        """Kill the node as `kill -9` does. All written data survives."""
        self.disk.kill()
        self._end()

    def crash(self) -> None:
        """Cut the machine's power. Unsynced data may be lost."""
        self.disk.crash()
        self._end(power=False)

    def pause(self) -> None:
        """Freeze the node, as SIGSTOP or a suspended machine would."""
        assert self._clock is not None
        self._clock.pause()
        self._grid.network.pause(self.name)

    def resume(self, *, data_first: bool = False) -> None:
        """Resume a paused node. Overdue timers run before pending data, or after it if
        `data_first`.

        Both orders occur in practice, because a process can be stopped while it waits for data or
        anywhere else.
        """
        clock = self._clock
        assert clock is not None
        if data_first:
            self._grid.clock.callLater(_LATE_TIMERS_SECONDS, clock.resume)
        else:
            clock.resume()
        self._grid.network.resume(self.name)

    def hang_disk(self) -> None:
        """Make all disk operations of the node hang until :meth:`unhang_disk` is called."""
        assert self._threads is not None
        self._threads.hang()

    def unhang_disk(self) -> None:
        assert self._threads is not None
        self._threads.unhang()

    def forget(self) -> None:
        """Mark the disk as empty, so that a chunk server is initialized again at its next start."""
        self._born = False

    def rot(self, chunk: Chunk, offset: int) -> bool:
        """Silently corrupt one byte of a replica. Return False if the replica is not found."""
        path, start = self._find(chunk)
        if path:
            self.disk.flip_bits(path, start + offset)
        return bool(path)

    def wear_out(self, chunk: Chunk) -> bool:
        """Make reads of a replica fail. Return False unless the replica has a file of its own."""
        path, _ = self._find(chunk)
        if not path.endswith(chunk.id.hex()):
            return False
        self.disk.fail_reads(path)
        return True

    def _find(self, chunk: Chunk) -> tuple[str, int]:
        """Return a replica's file and offset, or an empty path if the node or its disk is down."""
        if not isinstance(self.node, ChunkServer):
            return "", 0
        (place,) = self.node._store.locate([chunk])
        if isinstance(place, GridError):
            return "", 0
        file, start = place
        path = str(Path("/data") / file)
        return (path, start) if self.disk.exists(path) else ("", 0)

    def _die(self, error: GridError) -> None:
        self.fatal, self.left_bytes = error, self.disk.space("/")[1]
        node = self.node
        self._grid.clock.callLater(0, self._exit, node)

    def _exit(self, node: object) -> None:
        """Stop the node cleanly as twistd does; other nodes can reach it until it has stopped."""
        clock = self._clock
        if self.node is node and node is not None:
            self.stop().addErrback(lambda _: self.kill() if self._clock is clock else None)

    def _end(self, *, power: bool = True) -> None:
        self.node = None
        if self._clock is not None:
            self._clock.end()
        self._grid.network.crash(self.name, power=power)


class SimulatedGrid:
    """A simulated grid of heads, health nodes and chunk servers, with any number of clients.

    :param log_sizes: the sizes of the heads' logs.
    :param segment_bytes: the segment size of the chunk servers.
    :param sections: the sections of the settings that differ from the defaults, by name.
    :param settings: the fields of :class:`filegrid.config.settings.GridSettings`.
    :ivar work_seconds: the duration of a blocking call; may be changed at any time.
    :ivar most_open: the file descriptor limit of each process that starts from now on.
    :ivar made: the number of machines ever created, by role.
    """

    def __init__(
        self,
        *,
        seed: int = 0,
        heads: int = 1,
        health: int = 0,
        chunk_servers: int = 5,
        racks: int = 3,
        disks: int = 1,
        log_sizes: LogSizes = SIMULATED_SIZES,
        segment_bytes: int = SEGMENT_BYTES,
        sections: Mapping[str, Any] = MappingProxyType({}),
        **settings: int,
    ) -> None:
        self._others = deferreds()
        self.random = random.Random(seed)
        self.clock = SimulatedClock()
        self.work_seconds = WORK_SECONDS
        self.most_open = 1 << 20
        self.log_sizes = log_sizes
        self.segment_bytes = segment_bytes
        self.network = SimulatedNetwork(self.clock, random.Random(self.random.getrandbits(64)))
        self._further_disks = tuple(Path(f"/disk-{number}") for number in range(2, disks + 1))
        usual = {"chunk_bytes": SMALL_CHUNK_BYTES, "inline_bytes": 0}  # no inline data by default
        self.grid_settings = GridSettings(**{**usual, **settings})
        self._sections = {"chunk": ChunkSettings(), **sections}
        names = [f"head-{number + 1}" for number in range(heads)]
        self.head_addresses = tuple(Address(name, PORT) for name in names)
        health_names = [f"health-{number + 1}" for number in range(health)]
        self.health_peers = tuple(Peer(name, Address(name, PORT)) for name in health_names)
        self.heads = [self._machine(Role.HEAD, name, "") for name in names]
        self.chunk_servers = [
            self._machine(Role.CHUNK, f"chunk-{number + 1}", f"dc1/r{number % racks + 1}")
            for number in range(chunk_servers)
        ]
        self.health_nodes = [self._machine(Role.HEALTH, name, "") for name in health_names]
        self.made = Counter({Role.HEAD: heads, Role.CHUNK: chunk_servers})

    def _machine(self, role: Role, name: str, rack: str) -> Machine:
        settings = Settings(
            grid=self.grid_settings,
            **self._sections,
            node=NodeSettings(
                name=name,
                data=Path("/data"),
                listen=Address(name, PORT),
                heads=self.head_addresses,
                health=self.health_peers,
                rack=rack or "default/r1",
                disks=self._further_disks if role is Role.CHUNK else (),
            ),
            tls=Tls(certificate=Path("/node.pem"), authority=Path("/ca.pem")),
        )
        return Machine(self, Identity("simulated", role, name), settings)

    def machine(self, name: str) -> Machine:
        return next(one for one in self.machines if one.name == name)

    @property
    def machines(self) -> list[Machine]:
        return [*self.heads, *self.chunk_servers, *self.health_nodes]

    @property
    def head(self) -> Machine:
        """The first head."""
        return self.heads[0]

    def leader(self) -> Machine | None:
        """Return the machine of the current leader, or None."""
        for machine in self.heads:
            if isinstance(machine.node, Head) and machine.node.leads:
                return machine
        return None

    def leading(self) -> Head | None:
        """Return the node of the current leader, or None."""
        leader = self.leader()
        return leader.node if leader is not None and isinstance(leader.node, Head) else None

    def coordinator(self) -> Machine | None:
        """Return the machine of the elected health node, which decides which nodes are faulty, or
        None.
        """
        for machine in self.health_nodes:
            if isinstance(machine.node, HealthNode) and machine.node.coordinates:
                return machine
        return None

    def add_head(self) -> Machine:
        """Create a head machine that the others do not know yet. The caller must start it."""
        self.made[Role.HEAD] += 1
        machine = self._machine(Role.HEAD, f"head-{self.made[Role.HEAD]}", "")
        self.heads.append(machine)
        return machine

    def add_chunk_server(self, rack: str) -> Machine:
        """Create a chunk server machine. The caller must start it."""
        self.made[Role.CHUNK] += 1
        machine = self._machine(Role.CHUNK, f"chunk-{self.made[Role.CHUNK]}", rack)
        self.chunk_servers.append(machine)
        return machine

    def retire(self, machine: Machine) -> None:
        """Remove a machine from the grid. The caller must kill it."""
        for machines in (self.heads, self.chunk_servers):
            if machine in machines:
                machines.remove(machine)

    def runtime(
        self,
        identity: Identity,
        disk: SimulatedDisk,
        *,
        rate: float = 1.0,
        work_seconds: Callable[[], float] = lambda: 0.0,
        wall_offset: Callable[[], float] = lambda: 0.0,
    ) -> Runtime:
        """Return the runtime of a new process on the host that is named after `identity`."""
        clock = ProcessClock(self.clock, rate)
        rng = random.Random(self.random.getrandbits(64))
        return Runtime(
            clock=clock,
            network=self.network.host(identity.name, identity),
            disk=disk,
            threads=SimulatedThreads(clock, lambda: max(self.work_seconds, work_seconds())),
            random=rng,
            secret_bytes=rng.randbytes,
            wall_seconds=lambda: FIRST_SECOND + self.clock.seconds() + wall_offset(),
            most_open=self.most_open,
            tracer=Tracer(clock.seconds),
        )

    def client_runtime(
        self, name: str = "client-1", role: Role = Role.CLIENT
    ) -> tuple[Runtime, Identity]:
        """Return the runtime and identity for a new client or operator."""
        identity = Identity("simulated", role, name)
        disk = SimulatedDisk(random.Random(self.random.getrandbits(64)))
        return self.runtime(identity, disk), identity

    # Simulated time.

    def start(self) -> None:
        """Start all machines and wait until the grid accepts writes."""
        for machine in self.machines:
            self.wait(machine.start())
        end = self.clock.seconds() + START_SECONDS
        while not self._accepts_writes():
            if self.clock.seconds() > end:
                raise SimulationTimeout(
                    f"the grid does not accept writes after {START_SECONDS} simulated seconds"
                )
            self.advance(0.1)

    def _accepts_writes(self) -> bool:
        """Return whether all nodes have joined and a leader and any coordinator are elected."""
        leader = self.leading()
        if leader is None:
            return False
        if self.health_nodes and self.coordinator() is None:
            return False
        return leader.voters == len(self.heads) and leader.live_chunk_servers == len(
            self.chunk_servers
        )

    def stop(self) -> None:
        """Cleanly stop all running nodes."""
        for machine in reversed(self.machines):
            if machine.node is not None:
                self.wait(machine.stop())

    def end(self) -> None:
        """Abandon the grid without cleanup, so that its objects can be garbage collected."""
        end_all(self.clock, but=self._others)

    def advance(self, seconds: float) -> None:
        """Advance the simulated clock by `seconds`, one event at a time."""
        end = self.clock.seconds() + seconds
        while (at := self.clock.next_at) <= end:
            self.clock.advance_to(at)
        self.clock.advance_to(end)

    def run(self, work: Coroutine[Deferred[Any], Any, T], *, seconds: float = 120.0) -> T:
        """Advance the clock until the coroutine ends, and return its result or raise its error.

        :raises SimulationTimeout: if it does not end within `seconds` of simulated time.
        """
        return self.wait(Deferred.fromCoroutine(work), seconds=seconds)

    def wait(self, work: Deferred[T], *, seconds: float = 120.0) -> T:
        """Advance the clock until the Deferred fires, and return its result or raise its error."""
        outcome: list[T | Failure] = []
        work.addBoth(outcome.append)
        end = self.clock.seconds() + seconds
        while not outcome:
            if (at := self.clock.next_at) > end:
                raise SimulationTimeout(
                    f"the operation did not finish within {seconds} simulated seconds"
                )
            self.clock.advance_to(at)
        result = outcome[0]
        if isinstance(result, Failure):
            result.raiseException()
        return result
