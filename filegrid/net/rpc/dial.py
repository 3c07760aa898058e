"""Create RPC connections (links): connect once, reconnect persistently, or pool the connections
that carry chunk data.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import TypeVar

from google.protobuf.message import Message
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IDelayedCall
from twisted.internet.protocol import Protocol
from twisted.logger import Logger
from twisted.python.failure import Failure

from filegrid.errors import GridError, NotPermitted, Unavailable
from filegrid.model import Address, Identity, Role
from filegrid.net.rpc.admission import AcceptedLink, Admission
from filegrid.net.rpc.calls import NoService, Service
from filegrid.net.rpc.dispatch import Dispatcher
from filegrid.net.rpc.exchange import Answer
from filegrid.net.rpc.link import Link
from filegrid.protocol.frames import Plane
from filegrid.protocol.wire import frame_pb2 as wire
from filegrid.runtime import Runtime
from filegrid.trace import part

CONNECT_SECONDS = 5.0
"""The timeout for TCP, TLS and HELLO together. A slower machine is treated as down."""

MIN_BACKOFF_SECONDS = 0.1
MAX_BACKOFF_SECONDS = 2.0
"""The longest reconnect delay, which bounds how soon chunk servers rejoin a restarted head."""

IDLE_SECONDS = 30.0
"""A pooled data connection is closed after being idle for this long."""

KEPT_PER_PEER = 8
"""The number of idle connections per address that are kept for ``IDLE_SECONDS``. Each holds a few
hundred KiB of TLS buffers.
"""

MAX_IDLE_PER_PEER = 64
SPARE_SECONDS = 2.0
"""How long idle connections beyond ``KEPT_PER_PEER`` are kept, so that the next burst of transfers
can reuse them. A handshake costs both ends more than a transfer of a few hundred KiB.
"""

MAX_HEADS = 32
"""The most heads to stay connected to, including discovered ones. A grid has three or five."""

AnyLink = TypeVar("AnyLink", bound=Link)

_log = Logger()


def acceptor(
    plane: Plane, runtime: Runtime, hello: Callable[[], wire.Hello], service: Service
) -> Callable[[Identity], Protocol]:
    """Return the factory with which a listener builds a link for each authenticated peer."""
    admission = Admission(runtime)

    def build(peer: Identity) -> Link:
        if peer.role is Role.INVITED and "enroll" not in service.methods:
            raise NotPermitted(
                "an invitation can only be used to join the grid through a head", str(peer)
            )
        link = AcceptedLink(
            plane,
            clock=runtime.clock,
            hello=hello(),
            peer=peer,
            dispatcher=partial(Dispatcher, service=service, tracer=runtime.tracer),
        )
        link.admission = admission
        link.up.addErrback(_refused, link)
        return _watched(runtime, link)

    return build


def _refused(failure: Failure, link: AcceptedLink) -> None:
    if not link.rejected:
        _log.info(
            "{peer} did not complete the HELLO exchange: {reason}",
            peer=link.peer,
            reason=failure.value,
        )


def _watched(runtime: Runtime, link: AnyLink) -> AnyLink:
    """Arrange for a connection to close if its peer's certificate is revoked, and return the
    connection.
    """
    runtime.revocations.watch(link)
    link.on_end = runtime.revocations.forget
    return link


async def dial(
    runtime: Runtime,
    address: Address,
    *,
    plane: Plane,
    role: Role,
    hello: wire.Hello,
    service: Service | None = None,
    timeout_seconds: float = CONNECT_SECONDS,
) -> Link:
    """Connect to a node with the given role, and return the established link.

    :raises Unavailable: if the link is not established in time.
    :raises NotPermitted: if the peer has a different role or rejects the connection.
    """
    answering = service if service is not None else NoService()

    def build(peer: Identity) -> Link:
        if peer.role is not role:
            raise NotPermitted(
                f"expected a {role.value} node at this address, but found {peer}", str(address)
            )
        runtime.revocations.check(peer)
        link = Link(
            plane,
            clock=runtime.clock,
            hello=hello,
            peer=peer,
            dispatcher=partial(Dispatcher, service=answering, tracer=runtime.tracer),
        )
        return _watched(runtime, link)

    end = runtime.clock.seconds() + timeout_seconds
    link = await runtime.network.connect(address, build, timeout_seconds=timeout_seconds)
    assert isinstance(link, Link)
    late = Unavailable(f"the peer sent no HELLO within {timeout_seconds:g} s", str(address))
    timer = runtime.clock.callLater(max(0.0, end - runtime.clock.seconds()), link.abort, late)
    try:
        await link.up
    except CancelledError:
        link.abort(Unavailable("the connection attempt was cancelled", str(address)))
        raise
    finally:
        if timer.active():
            timer.cancel()
    return link


class Dialler:
    """Maintains a control link to one address, and reconnects whenever it is lost.

    :ivar link: the link, or None while it is down.
    :ivar trouble: the reason why the link is down.
    :ivar peer_name: the name of the last peer at this address, or empty before the first
        connection.
    """

    def __init__(
        self,
        runtime: Runtime,
        address: Address,
        *,
        role: Role,
        hello: Callable[[], wire.Hello],
        service: Service | None = None,
    ) -> None:
        self.address = address
        self.link: Link | None = None
        self.trouble: GridError = Unavailable("not connected yet", str(address))
        self.peer_name = ""
        self._runtime = runtime
        self._role = role
        self._hello = hello
        self._service = _LossReporter(service if service is not None else NoService(), self._lost)
        self._backoff_seconds = MIN_BACKOFF_SECONDS
        self._timer: IDelayedCall | None = None
        self._attempt: Deferred[None] | None = None
        self._waiting: list[Deferred[Link]] = []
        self._stopped = True

    def start(self) -> None:
        self._stopped = False
        self._dial()

    async def stop(self) -> None:
        """Close the link and stop reconnecting."""
        self._stopped = True
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if self._attempt is not None:
            self._attempt.cancel()
        if self.link is not None:
            self.link.close()
        waiting, self._waiting = self._waiting, []
        for waiter in waiting:
            waiter.errback(Failure(Unavailable("the connection was closed", str(self.address))))

    def when_up(self) -> Deferred[Link]:
        """Return a cancellable Deferred that fires with the link as soon as it is up."""
        waiter: Deferred[Link] = Deferred(self._waiting.remove)
        if self.link is not None:
            waiter.callback(self.link)
        else:
            self._waiting.append(waiter)
        return waiter

    def _dial(self) -> None:
        self._timer = None
        self._attempt = Deferred.fromCoroutine(self._connect())

    async def _connect(self) -> None:
        try:
            link = await dial(
                self._runtime,
                self.address,
                plane=Plane.CONTROL,
                role=self._role,
                hello=self._hello(),
                service=self._service,
            )
        except GridError as error:
            self._failed(error)
        except Exception as error:  # retry after unexpected errors too
            if not self._stopped:
                self._failed(
                    Unavailable(f"the connection attempt failed: {error!r}", str(self.address))
                )
        else:
            self._came_up(link)
        finally:
            self._attempt = None

    def _came_up(self, link: Link) -> None:
        if self._stopped:
            link.close()
            return
        _log.info("connected to {peer} at {address}", peer=link.peer, address=self.address)
        self._backoff_seconds = MIN_BACKOFF_SECONDS
        self.link, self.peer_name = link, link.peer.name
        waiting, self._waiting = self._waiting, []
        for waiter in waiting:
            waiter.callback(link)

    def _lost(self, link: Link, error: GridError) -> None:
        if self.link is link:
            self.link = None
            self._failed(error)

    def _failed(self, error: GridError) -> None:
        if str(error) != str(self.trouble):
            _log.info("no connection to {address}: {reason}", address=self.address, reason=error)
        self.trouble = error
        if self._stopped:
            return
        # Add jitter so that a restarted head is not hit by all its servers at once.
        pause_seconds = max(self._backoff_seconds, 2 * error.retry_after_seconds)
        delay = self._runtime.random.uniform(0.5, 1.0) * pause_seconds
        self._backoff_seconds = min(self._backoff_seconds * 2, MAX_BACKOFF_SECONDS)
        self._timer = self._runtime.clock.callLater(delay, self._dial)


class Diallers:
    """Persistent links to all heads, both configured and discovered later.

    :param make: creates the dialler for an address.
    :ivar stopped: whether :meth:`stop` has been called.
    """

    def __init__(self, make: Callable[[Address], Dialler], addresses: Iterable[Address]) -> None:
        self.stopped = False
        self._make = make
        self._all = [make(address) for address in addresses]
        self._configured = {dialler.address for dialler in self._all}
        self._started = False

    def __iter__(self) -> Iterator[Dialler]:
        return iter(self._all)

    def start(self) -> None:
        self._started = True
        for dialler in self._all:
            dialler.start()

    async def stop(self) -> None:
        self.stopped = True
        for dialler in self._all:
            await dialler.stop()

    def learn(self, addresses: Iterable[Address]) -> None:
        """Start connecting to any head addresses that are not yet known. They are handled in the
        given order, so that simulation is deterministic.
        """
        for address in addresses:
            is_known = any(dialler.address == address for dialler in self._all)
            if not is_known and not self.stopped and self._make_space():
                self._all.append(dialler := self._make(address))
                if self._started:
                    dialler.start()

    def _make_space(self) -> bool:
        """Return whether another head's address fits within ``MAX_HEADS``. If necessary, evict one
        that is disconnected and is not in the configuration.

        Eviction is needed because any number of heads may be replaced during a process's lifetime.
        """
        if len(self._all) < MAX_HEADS:
            return True
        discovered = (one for one in self._all if one.address not in self._configured)
        gone = next((one for one in discovered if one.link is None), None)
        if gone is not None:
            self._all.remove(gone)
            Deferred.fromCoroutine(gone.stop())
        return gone is not None

    def order(self, key: Callable[[Dialler], bool]) -> None:
        """Move the head connections for which `key` is true to the end of the iteration order,
        preserving the order otherwise.
        """
        self._all.sort(key=key)


class _LossReporter:
    """A service wrapper that also calls `lost` when a link goes down."""

    def __init__(self, service: Service, lost: Callable[[Link, GridError], None]) -> None:
        self._service = service
        self._lost = lost
        self.methods = service.methods

    def link_up(self, link: Link) -> None:
        self._service.link_up(link)

    def link_down(self, link: Link, error: GridError) -> None:
        self._service.link_down(link, error)
        self._lost(link, error)


class DataPool:
    """A pool of connections to chunk servers, each used by one transfer at a time."""

    def __init__(
        self,
        runtime: Runtime,
        hello: Callable[[], wire.Hello],
        connect_seconds: float = CONNECT_SECONDS,
    ) -> None:
        self._runtime = runtime
        self._hello = hello
        self._connect_seconds = connect_seconds
        self._idle: dict[Address, list[tuple[Link, IDelayedCall]]] = {}
        self._in_use: dict[Link, None] = {}  # ordered, for deterministic simulation
        self._closed = False

    async def acquire(self, address: Address) -> Link:
        """Return an idle or new link to the chunk server at `address`.

        :raises Unavailable: if no link is established in time.
        """
        if self._closed:
            raise Unavailable("this client is closed", str(address), advice="connect again")
        idle = self._idle.get(address, [])
        while idle:
            link, timer = idle.pop()
            timer.cancel()
            if link.alive:
                self._in_use[link] = None
                return link
        with part("connecting"):
            link = await self._dial(address)
        self._in_use[link] = None
        if self._closed:  # closed while connecting
            self.drop(link)
        return link

    async def reach(self, address: Address) -> None:
        """Check that a new connection to the chunk server at `address` succeeds.

        :raises GridError: if it fails.
        """
        (await self._dial(address)).close()

    async def _dial(self, address: Address) -> Link:
        return await dial(
            self._runtime,
            address,
            plane=Plane.DATA,
            role=Role.CHUNK,
            hello=self._hello(),
            timeout_seconds=self._connect_seconds,
        )

    def release(self, address: Address, link: Link) -> None:
        """Return a link to the pool after a successful transfer. Otherwise use :meth:`drop`."""
        self._in_use.pop(link, None)
        idle = self._idle.setdefault(address, [])
        if self._closed or not link.alive or link.needs_new_keys or len(idle) >= MAX_IDLE_PER_PEER:
            link.close()
            return
        seconds = IDLE_SECONDS if len(idle) < KEPT_PER_PEER else SPARE_SECONDS
        timer = self._runtime.clock.callLater(seconds, self._expire, address, link)
        idle.append((link, timer))

    def drop(self, link: Link) -> None:
        """Abort a link that may still carry data of an unfinished transfer."""
        self._in_use.pop(link, None)
        link.abort(Unavailable("the transfer was aborted", str(link.peer)))

    def close(self) -> None:
        """Close all links and refuse new ones."""
        self._closed = True
        idle, self._idle = self._idle, {}
        for links in idle.values():
            for link, timer in links:
                timer.cancel()
                link.close()
        for link in list(self._in_use):
            self.drop(link)

    async def ask(
        self, address: Address, request: Message, answer: type[Answer], *, timeout_seconds: float
    ) -> Answer:
        """Send a request that transfers no bulk data to the chunk server at `address` on a pooled
        connection, and return its response, of the type `answer`.
        """
        link = await self.acquire(address)
        try:
            found = await link.call(request, answer, timeout_seconds=timeout_seconds)
        except Exception:
            self.drop(link)
            raise
        self.release(address, link)
        return found

    def _expire(self, address: Address, link: Link) -> None:
        self._idle[address] = [pair for pair in self._idle[address] if pair[0] is not link]
        link.close()
