"""Interfaces to the outside world: clock, network, disk, threads and random numbers.

Every service and client receives one :class:`Runtime` in its constructor and performs all I/O
through it. :mod:`filegrid.net.reactor` builds the real runtime, and :mod:`filegrid.simulation`
builds a deterministic one from a seed.
"""

from __future__ import annotations

import random
import secrets
import sqlite3
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Protocol, TypeAlias, TypeVar

from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IProtocol, IPushProducer, IReactorTime

from filegrid.auth.revocations import Revocations
from filegrid.config.known_heads import KnownHeads
from filegrid.model import Address, Identity
from filegrid.monitoring.tracer import Tracer

T = TypeVar("T")

Bytes: TypeAlias = bytes | bytearray | memoryview


class Transport(Protocol):
    """The connection that a network gives to a protocol: a Twisted transport and consumer."""

    @property
    def descriptor(self) -> int:
        """The connection's file descriptor. The kernel assigns the lowest free number, so it shows
        how many descriptors were in use when the connection was made.
        """

    @property
    def unsent_bytes(self) -> int:
        """The number of bytes written but not yet handed to the network."""

    @property
    def untaken_bytes(self) -> int:
        """The number of bytes written but not yet received by the peer, as far as is known."""

    @property
    def received_bytes(self) -> int:
        """The number of bytes received from the peer, including those not yet decrypted."""

    def write(self, data: Bytes) -> None:
        """Send data. The buffer is not copied and must not change until it has been sent."""

    def writeSequence(self, data: Sequence[Bytes]) -> None:
        """Send several buffers, without copying them, in as few packets as possible."""

    def registerProducer(self, producer: IPushProducer, streaming: bool) -> None: ...

    def unregisterProducer(self) -> None: ...

    def pauseProducing(self) -> None: ...

    def resumeProducing(self) -> None: ...

    def loseConnection(self) -> None: ...

    def abortConnection(self) -> None: ...


class Listener(Protocol):
    """A listening port."""

    @property
    def address(self) -> Address:
        """The listening address. If port 0 was requested, it has the assigned port."""

    def close(self) -> Deferred[None]:
        """Stop accepting connections. Established connections stay open."""


class Network(Protocol):
    """Authenticated, encrypted connections between the nodes of one grid.

    A protocol object is built only after the peer has authenticated, and receives the peer's
    identity. Code above this interface never sees unauthenticated data.
    """

    def listen(
        self, address: Address, build: Callable[[Identity], IProtocol]
    ) -> Deferred[Listener]:
        """Listen on `address`, and call `build` for each authenticated peer.

        :raises filegrid.errors.Unavailable: (in the Deferred) if the port cannot be bound.
        """

    def connect(
        self,
        address: Address,
        build: Callable[[Identity], IProtocol],
        *,
        timeout_seconds: float,
    ) -> Deferred[IProtocol]:
        """Connect to `address`, and fire with the protocol after its connectionMade has run.

        :raises filegrid.errors.Unavailable: (in the Deferred) if the peer does not answer in time.
        :raises filegrid.errors.NotPermitted: if the peer's certificate is not from this grid.
        """


class File(Protocol):
    """An open file. Its methods block, so call them in a thread. They raise OSError."""

    def pwrite(self, pieces: Sequence[Bytes], offset: int) -> None:
        """Write all pieces consecutively, starting at `offset`."""

    def pwrite_synced(self, pieces: Sequence[Bytes], offset: int) -> None:
        """Write all pieces at `offset` and make them durable.

        This has the effect of :meth:`pwrite` and :meth:`datasync` for these bytes, but releases and
        reacquires the GIL only once.
        """

    def pread(self, length: int, offset: int) -> bytes:
        """Read `length` bytes at `offset`, or fewer at the end of the file."""

    def pread_cached(self, length: int, offset: int) -> Bytes | None:
        """Read `length` bytes from the page cache without blocking, or return None."""

    def size(self) -> int: ...

    def truncate(self, length: int) -> None: ...

    def reserve(self, length: int) -> None:
        """Allocate disk space for the first `length` bytes without writing them.

        :raises OSError: if the disk is full, regardless of what :meth:`Disk.space` reports.
        """

    def start_writeback(self, offset: int, length: int) -> None:
        """Start writing a range to disk in the background. This is only a hint."""

    def uncache(self) -> None:
        """Drop the file from the page cache so that reads hit the disk. This is only a hint."""

    def read_no_further(self) -> None:
        """Disable read-ahead for this file. This is only a hint."""

    def datasync(self) -> None:
        """Make the contents and length durable. After an OSError, treat them as lost (R16)."""

    def close(self) -> None: ...


class Lock(Protocol):
    """A held file lock. It is released when it is closed or the process exits."""

    def close(self) -> None: ...


class Disk(Protocol):
    """A file system with absolute paths. Call its blocking methods in a thread. They raise
    OSError.
    """

    def create(self, path: str) -> File:
        """Create a file for reading and writing. Raise FileExistsError if it exists."""

    def create_bulk(self, path: str) -> File:
        """Create a file for large sequential writes that will not be read soon.

        Data that was not synced may be missing after the file is closed.
        """

    def open(self, path: str, *, writable: bool = False) -> File: ...

    def settle(self, path: str) -> None:
        """Ensure that subsequent reads of a file return what is really on disk.

        After a failed sync, the kernel may serve data that was never written, even to later
        processes, and report success for the next sync (Rebello et al., "Can Applications Recover
        from fsync Failures?", USENIX ATC 2020). Call this before trusting data that another process
        appended. It is not needed for a file that was renamed into place after being synced.
        """

    def rename(self, source: str, target: str) -> None: ...

    def remove(self, path: str) -> None: ...

    def sync_folder(self, path: str) -> None:
        """Make the creations, renames and removals in a folder durable."""

    def make_folders(self, path: str) -> None:
        """Durably create a folder and its parents, unless it already exists."""

    def names(self, path: str) -> list[str]:
        """Return the sorted names in a folder."""

    def exists(self, path: str) -> bool: ...

    def space(self, path: str) -> tuple[int, int]:
        """Return the capacity and free bytes of the file system that holds `path`.

        The free bytes are 0 if the file system is out of inodes: see :meth:`takes_files`.
        """

    def takes_files(self, path: str) -> bool:
        """Return whether the file system that holds `path` has enough free inodes to create
        files.
        """

    def lock(self, path: str) -> Lock:
        """Lock the file at `path`, creating it if necessary.

        :raises BlockingIOError: if another process holds the lock.
        """

    def database(self, path: str) -> sqlite3.Connection:
        """Open an SQLite database. Any thread may use the connection, but only one at a time."""

    def copy_database(
        self, database: sqlite3.Connection, path: str, *, without: Sequence[str] = ()
    ) -> None:
        """Copy a snapshot of `database` to a new, unsynced file that :meth:`database` can open.

        Other connections and Python threads keep running during the copy.

        :param without: tables to leave empty in the copy, with no trace of their rows.
        """


class Threads(Protocol):
    """A thread pool for blocking work."""

    def run(self, work: Callable[..., T], *args: object) -> Deferred[T]:
        """Run `work` in a thread. Calls may run concurrently and in any order."""

    def lane(self, name: str) -> Threads:
        """Return a dedicated thread that runs its calls one at a time, in order."""


class LentFile(Protocol):
    """A read-only file descriptor received from another process. Its methods raise OSError."""

    def pread(self, length: int, offset: int) -> bytes:
        """Read `length` bytes at `offset`, or fewer at the end of the file."""

    def pread_cached(self, length: int, offset: int) -> Bytes | None:
        """Read `length` bytes from the page cache without blocking, or return None."""

    def close(self) -> None: ...


class Lending(Protocol):
    """File descriptor passing between processes on one machine."""

    def lend(self, file: File) -> tuple[str, bytes]:
        """Offer a file's descriptor to another process on this machine.

        The first process that presents the token receives the descriptor. The offer soon expires,
        and the file is then closed.

        :returns: the address to connect to, and the token.
        """

    def borrow(self, where: str, token: bytes) -> LentFile:
        """Receive the file descriptor that another process offered with :meth:`lend`. This call
        blocks.

        :raises OSError: if no file is offered under this token.
        """


@dataclass(frozen=True, slots=True, kw_only=True)
class Runtime:
    """The clock, network, disk, threads and random numbers through which a node does all I/O."""

    clock: IReactorTime
    network: Network
    disk: Disk
    threads: Threads
    random: random.Random
    wall_seconds: Callable[[], float]
    """The wall clock, in seconds since 1970. It is for display; correctness never depends on it."""
    most_open: int = 1 << 20
    """The maximum number of files and connections that this process may have open."""
    lending: Lending | None = None
    """File descriptor passing, or None if all data has to go over the network."""
    revocations: Revocations = field(default_factory=Revocations)
    """The revoked certificates. This process refuses connections to and from their holders."""
    known_heads: KnownHeads = field(default_factory=KnownHeads)
    """The addresses of the heads, as the grid reported them to this process or to an earlier
    run.
    """
    secret_bytes: Callable[[int], bytes] = secrets.token_bytes
    """A source of cryptographically secure random bytes, which :attr:`random` is not."""
    more_threads: Callable[[], None] = lambda: None
    """Add threads to :attr:`threads`, so that queued work proceeds when the existing ones hang."""
    tracer: Tracer = field(default_factory=Tracer)
    """The collector of request latencies in this process."""

    def sleep(self, seconds: float) -> Deferred[None]:
        """Return a Deferred that fires after `seconds`. Cancel it to stop waiting."""
        waking = Deferred[None](lambda _: call.cancel())
        call = self.clock.callLater(seconds, waking.callback, None)
        return waking
