"""The chunk server, assembled from its store, its data plane and its links to the heads."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial

from google.protobuf.message import Message
from twisted.logger import Logger

from filegrid.chunk.disk_monitor import DiskMonitor
from filegrid.chunk.fence import Fence
from filegrid.chunk.head_links import HeadLinks
from filegrid.chunk.inventory import Inventory
from filegrid.chunk.load import Meter
from filegrid.chunk.replicator import Replicator
from filegrid.chunk.scrub import Scrub
from filegrid.chunk.segments import SEGMENT_BYTES
from filegrid.chunk.store import SMALL_BYTES, Store
from filegrid.chunk.throttle import RepairThrottle
from filegrid.chunk.ticket_check import TicketChecker
from filegrid.chunk.transfers import Transfers
from filegrid.chunk.volume import Volume
from filegrid.chunk.volumes import Volumes
from filegrid.config.settings import Settings
from filegrid.errors import Busy, DiskFailed, GridError, NoSpace, StaleEpoch, to_fault
from filegrid.model import HEADS, Address, Chunk, Epoch, Identity, Role
from filegrid.monitoring.exposition import Family, sample
from filegrid.net.certificate_renewal import ask_heads
from filegrid.net.chunks.merge import assemble
from filegrid.net.known_heads import remember_heads
from filegrid.net.revocation_list import RevokedList
from filegrid.net.rpc.calls import Caller, Handler, Method, answers, methods_of
from filegrid.net.rpc.dial import DataPool, acceptor
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import Tasks, gather, shielded
from filegrid.protocol.frames import Plane
from filegrid.protocol.hello import hello_of
from filegrid.protocol.wire import chunk_pb2 as wire
from filegrid.protocol.wire import frame_pb2
from filegrid.protocol.wire.joining_pb2 import Renew, Renewed
from filegrid.protocol.wire.values_pb2 import TicketKeys
from filegrid.runtime import Listener, Runtime
from filegrid.storage.data_folder import DataFolder

MAX_PAGE = 4096
"""The most chunks per inventory page: about 250 KiB, or a few milliseconds of a head's time."""

MAX_PROBED = 64
"""The most servers that one ``ReachServers`` request probes."""

TIDY_SECONDS = 10.0
"""The interval between maintenance passes, which compact segments and retry failed removals."""

COMPACT_STEP_BYTES = 1024 * 1024
COMPACT_STEP_SECONDS = 0.05
"""The pause after each compaction step, which limits compaction to about 20 MiB/s."""

_log = Logger()


class ChunkServer:
    """A chunk server. Its data is already loaded on construction, and :meth:`start` begins serving.

    :param identity: the identity in its certificate, which expires at `certificate_expires_ms`.
    :param cpu_percent: returns the machine's CPU usage for the load report.
    """

    def __init__(
        self,
        runtime: Runtime,
        settings: Settings,
        identity: Identity,
        *,
        folder: DataFolder,
        store: Volumes,
        inventory: Inventory,
        fence: Fence,
        gate: TicketChecker,
        cpu_percent: Callable[[], float],
        certificate_expires_ms: Callable[[], int] = lambda: 0,
    ) -> None:
        self._runtime = runtime
        self._settings = settings
        self._identity = identity
        self._certificate_expires_ms = certificate_expires_ms
        self._folder = folder
        self._store = store
        self._inventory = inventory
        self._fence = fence
        self._tickets = gate
        self._run = runtime.random.getrandbits(64)
        self._fence_error = ""  # why the fence could not be stored
        self._meter = Meter(runtime.clock, cpu_percent)
        self._pool = DataPool(runtime, self._hello)
        self._transfers = Transfers(
            runtime, store, inventory, self._pool, self._meter, gate, name=identity.name
        )
        self._scrub = self._transfers.scrub = Scrub(
            runtime,
            inventory,
            self._meter,
            days=settings.scrub.days,
            rot_found=len(store.damaged),
            verify=self._transfers.verify,
            path=folder.within("verified.sqlite"),
        )
        self._throttle = RepairThrottle(runtime, self._meter, settings.repair.mib_per_second)
        self._replicator = Replicator(
            runtime, store, inventory, self._pool, self._meter, self._scrub, self._throttle
        )
        self._disks = DiskMonitor(runtime, store, inventory)
        self._revoked = RevokedList(runtime, folder)
        self._tasks = Tasks("tidying")
        self._links: dict[Link, None] = {}  # ordered, for deterministic simulation
        self._listener: Listener | None = None
        self._heads = HeadLinks(
            runtime,
            settings.node.heads,
            inventory,
            hello=self._hello,
            methods=methods_of(self),
            join=self._join,
            run=self._run,
        )
        self.methods = {
            name: Method(method.roles, self._measured(method.handle))
            for name, method in methods_of(self._transfers).items()
        }

    async def start(self) -> None:
        """Start listening for chunk reads and writes, connect to the heads, and start the
        background tasks.

        :raises Unavailable: if the port is in use.
        """
        build = acceptor(Plane.DATA, self._runtime, self._hello, self)
        self._listener = await self._runtime.network.listen(self._settings.node.listen, build)
        self._disks.start()
        self._heads.start()
        self._tasks.begin(self._tidy())
        self._scrub.start()
        _log.info(
            "{name} is serving {chunks} chunks at {address}",
            name=self._identity.name,
            chunks=len(self._inventory),
            address=self._listener.address,
        )

    async def stop(self) -> None:
        """Announce the shutdown to the heads, then stop all work in progress."""
        await self._heads.stop()
        await self._revoked.stop()
        await self._tasks.stop()
        await self._scrub.stop()
        await self._disks.stop()
        if self._listener is not None:
            await self._listener.close()
        for link in list(self._links):
            link.close()
        self._pool.close()
        self._transfers.close()
        self._folder.close()

    def trouble(self) -> str:
        """Return why this server cannot accept writes, or an empty string if it can."""
        if not self._heads.has_leader:
            return "the chunk server is not registered with a leader"
        return self._disks.trouble or self._fence_error

    def figures(self) -> Iterator[Family]:
        capacity_bytes, free_bytes = self._disks.space
        for name, what, value in (
            ("capacity_bytes", "Total capacity of this chunk server's disks.", capacity_bytes),
            ("free_bytes", "Space available for new chunks on this chunk server.", free_bytes),
            ("held_bytes", "Total size of the chunks on this chunk server.", self._inventory.bytes),
            ("chunks", "Number of chunks on this chunk server.", len(self._inventory)),
            ("transfers", "Number of chunk transfers in progress.", self._meter.transfers),
            (
                "scrub_unread",
                "Number of replicas that have never been verified.",
                self._scrub.report.never_verified,
            ),
        ):
            yield sample(f"filegrid_own_{name}", what, value)

    async def renew(self, request: Renew) -> Renewed:
        """Ask the leader to sign this node's next certificate."""
        return await ask_heads(self._runtime, self._settings.node.heads, self._hello(), request)

    def _measured(self, handle: Handler) -> Handler:
        """Wrap a handler to count client requests, so that re-replication can yield to them."""

        async def serve(caller: Caller, request: Message) -> Message:
            is_writing = isinstance(request, wire.WriteChunk)
            is_peer = caller.peer.role is Role.CHUNK and not is_writing
            if is_peer or isinstance(request, wire.InspectChunks):
                return await handle(caller, request)
            with self._meter.client():
                return await handle(caller, request)

        return serve

    # Data plane links.

    def link_up(self, link: Link) -> None:
        self._links[link] = None

    def link_down(self, link: Link, error: GridError) -> None:
        self._links.pop(link, None)

    # Requests from heads. Each order runs only after it has passed the fence (R13).

    async def _check_order(self, order: wire.Order) -> None:
        """Check that a head's order comes from the newest known leader, and write that leader's
        epoch to disk.

        :raises StaleEpoch: if the order is from a former leader or for another run of this server.
        """
        if order.run != self._run:
            raise StaleEpoch(
                "the order was issued for another run of this chunk server", self._identity.name
            )
        while self._fence.admit(order.lineage, Epoch(order.epoch)):
            # Store the fence first, then check again: a newer order may have arrived meanwhile.
            await self._runtime.threads.lane("fence").run(self._fence.store)

    async def _check_read_only_order(self, order: wire.Order) -> None:
        """Check that a read-only order comes from the newest known leader, even if that leader's
        epoch cannot be written to disk.

        On a read-only disk, for example, this process still rejects older leaders, and after a
        restart it reports its inventory again. The server reports itself as unwritable, so the
        leader does not count its replicas when removing surplus ones elsewhere (R17).
        """
        try:
            await self._check_order(order)
        except (Busy, DiskFailed, NoSpace) as error:
            self._fence_error = str(error)
        else:
            self._fence_error = ""

    @answers(HEADS, wire.Heartbeat)
    async def _heartbeat(self, caller: Caller, request: wire.Heartbeat) -> wire.Load:
        await self._check_read_only_order(request.order)
        self._heads.set_leader(caller.link)
        self._heads.learn(request.heads)
        remember_heads(self._runtime, request.heads)
        if request.HasField("revoked"):
            self._revoked.heard(caller.link, request.revoked)
        if request.HasField("tickets"):
            await self._update_ticket_keys(request.tickets)
        await self._disks.refresh()
        return self._load()

    async def _update_ticket_keys(self, keys: TicketKeys) -> None:
        """Apply the leader's keys for verifying access tickets. If writing them to disk fails, the
        next heartbeat retries.
        """
        if self._tickets.learn(keys):
            try:
                await self._runtime.threads.lane("fence").run(self._tickets.store)
            except (Busy, DiskFailed, NoSpace) as error:
                _log.warn("could not store the ticket keys: {error}", error=error)

    @answers(HEADS, wire.Inventory)
    async def _page(self, caller: Caller, request: wire.Inventory) -> wire.InventoryPage:
        if request.HasField("order"):  # followers also fetch the inventory, without an order
            await self._check_read_only_order(request.order)
        if request.listed and self._heads.flush_changes(caller.link):
            return wire.InventoryPage(listed=True, lost_disks=self._inventory.lost_disks)
        chunks, more = self._inventory.page(request.after, min(request.limit, MAX_PAGE))
        return wire.InventoryPage(
            chunks=[chunk.to_wire() for chunk in chunks],
            more=more,
            lost_disks=self._inventory.lost_disks,
        )

    @answers(HEADS, wire.CopyChunks)
    async def _copy(self, caller: Caller, request: wire.CopyChunks) -> wire.Copied:
        await self._check_order(request.order)
        return await self._replicator.copy(request.copies)

    @answers(HEADS, wire.Assemble)
    async def _assemble(self, caller: Caller, request: wire.Assemble) -> wire.Written:
        await self._check_order(request.order)

        async def pause(length: int) -> None:
            self._throttle.spend(length, critical=False)
            await self._throttle.ready()

        return await assemble(self._pool, request, pause)

    @answers(HEADS, wire.DiscardChunks)
    async def _discard(self, caller: Caller, request: wire.DiscardChunks) -> frame_pb2.Done:
        await self._check_order(request.order)
        # Nothing else has run since the fence check, so accepting a removal and updating the
        # inventory are atomic (R17). Files are deleted afterwards; a leftover is reported again.
        leaving = [self._inventory.remove(chunk_id) for chunk_id in request.chunk_ids]
        # Finish even if the head disconnects, because the order would not be repeated.
        await shielded(self._remove([chunk for chunk in leaving if chunk is not None]))
        return frame_pb2.Done()

    @answers(HEADS, wire.InspectChunks)
    async def _inspect(self, caller: Caller, request: wire.InspectChunks) -> wire.Inspection:
        return await self._transfers.inspect(caller, request)

    async def _remove(self, chunks: Sequence[Chunk]) -> None:
        for chunk in chunks:
            await self._runtime.threads.run(self._store.remove, chunk.id)

    @answers(HEADS, wire.ReachServers)
    async def _reach(self, caller: Caller, request: wire.ReachServers) -> wire.Reached:
        answer = wire.Reached()

        async def reach(hop: wire.Hop) -> None:
            try:
                await self._pool.reach(Address.parse(hop.address))
            except GridError as error:
                answer.failures.add(server=hop.server, fault=to_fault(error), unreached=True)

        await gather(reach(hop) for hop in request.servers[:MAX_PROBED])
        return answer

    # Background maintenance.

    async def _tidy(self) -> None:
        while True:
            await self._runtime.sleep(TIDY_SECONDS)
            await self._runtime.threads.run(self._store.tidy)
            more = True
            while more:
                try:
                    more = await self._compact_step()
                except GridError as error:
                    _log.warn("segment compaction failed: {error}", error=error)
                    break
                await self._runtime.sleep(COMPACT_STEP_SECONDS)

    async def _compact_step(self) -> bool:
        more, damaged = await self._runtime.threads.run(self._store.compact, COMPACT_STEP_BYTES)
        for chunk in damaged:
            await self._transfers.condemn(chunk, "verification failed during compaction")
        return more

    # Status reports.

    def _hello(self) -> frame_pb2.Hello:
        return hello_of(
            self._identity,
            incarnation=self._folder.incarnation,
            boot_count=self._folder.boot_count,
            obeyed=self._fence.highest,
        )

    def _join(self) -> wire.Join:
        return wire.Join(
            rack=self._settings.node.rack,
            address=str(self._settings.address),
            incarnation=self._folder.incarnation,
            run=self._run,
            load=self._load(),
        )

    def _load(self) -> wire.Load:
        self._meter.read()
        capacity_bytes, free_bytes = self._disks.space
        trouble = self._disks.trouble or self._fence_error
        return wire.Load(
            capacity_bytes=capacity_bytes,
            free_bytes=free_bytes,
            chunks=len(self._inventory),
            cpu_percent=self._meter.cpu_percent,
            network_bytes_per_second=self._meter.network_bytes_per_second,
            disk_bytes_per_second=self._meter.disk_bytes_per_second,
            transfers=self._meter.transfers,
            writable=not trouble,
            trouble=trouble,
            disks=self._disks.report,
            held_bytes=self._inventory.bytes,
            writers=self._store.writers,
            scrubbed=self._scrub.report,
            certificate_expires_ms=self._certificate_expires_ms(),
            checks_tickets=True,
            heads=self._heads.joined(),
        )


def open_chunk_server(
    runtime: Runtime,
    settings: Settings,
    identity: Identity,
    *,
    create: bool,
    cpu_percent: Callable[[], float],
    certificate_expires_ms: Callable[[], int] = lambda: 0,
    small_bytes: int = SMALL_BYTES,
    segment_bytes: int = SEGMENT_BYTES,
) -> ChunkServer:
    """Open a chunk server's data folder and load its chunks. This call blocks.

    :param create: create the folder if it is missing, for a new server.
    :param small_bytes: chunks up to this size share segments of about `segment_bytes`.
    :raises GridError: with a one-line description of the problem and its fix.
    """

    def open_folder(path: str, create: bool) -> DataFolder:
        return DataFolder.open(
            runtime.disk,
            path,
            identity=identity,
            create=create,
            rng=runtime.random,
            must_write=False,
        )

    def volume(
        path: str,
        open: Callable[[bool], DataFolder] | None = None,
        blamed: GridError | None = None,
    ) -> Volume:
        store = Store(
            runtime.disk,
            path,
            grid_id=identity.grid_id,
            reserve_bytes=settings.node.reserve_bytes,
            small_bytes=small_bytes,
            segment_bytes=segment_bytes,
            rng=runtime.random,
        )
        return Volume(runtime.disk, path, store, open, create=create, blamed=blamed)

    folder = open_folder(str(settings.node.data), create)
    fence = Fence(runtime.disk, folder.within("fence"))
    fence.load()
    gate = TicketChecker(runtime.disk, folder.within("tickets"), runtime.clock.seconds)
    gate.load()
    further = [str(path) for path in settings.node.disks]
    store = Volumes(
        [
            volume(folder.path, blamed=folder.unwritten),
            *(volume(path, partial(open_folder, path)) for path in further),
        ],
        runtime.random,
    )
    return ChunkServer(
        runtime,
        settings,
        identity,
        folder=folder,
        store=store,
        inventory=Inventory(store.load()),
        fence=fence,
        gate=gate,
        cpu_percent=cpu_percent,
        certificate_expires_ms=certificate_expires_ms,
    )
