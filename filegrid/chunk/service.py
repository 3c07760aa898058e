"""The chunk server: its store, its data plane, and its links to the heads, put together."""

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
from filegrid.chunk.throttle import Pace
from filegrid.chunk.ticket_check import Gate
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
"""Chunks in one page of the inventory: some 250 KiB, a few milliseconds of a head's time."""

MAX_REACHED = 64
"""Other servers that are dialled for one question."""

TIDY_SECONDS = 10.0
"""How often we look whether removed small chunks have left room that is worth taking back, and
try again to take away what a disk that failed did not let go."""

COMPACT_STEP_BYTES = 1024 * 1024
COMPACT_STEP_SECONDS = 0.05
"""Moved at once, and the pause after it: some 20 MiB a second, in the background."""

_log = Logger()


class ChunkServer:
    """One chunk server. Everything is open and loaded when it is made; :meth:`start` serves.

    :param identity: by its certificate, which expires at `certificate_expires_ms`.
    :param cpu_percent: how busy the machine is, for the load report.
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
        gate: Gate,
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
        self._gate = gate
        self._run = runtime.random.getrandbits(64)
        self._unfenced = ""  # why the fence could not be stored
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
        self._pace = Pace(runtime, self._meter, settings.repair.mib_per_second)
        self._copying = Replicator(
            runtime, store, inventory, self._pool, self._meter, self._scrub, self._pace
        )
        self._disks = DiskMonitor(runtime, store, inventory)
        self._revoked = RevokedList(runtime, folder)
        self._tasks = Tasks("tidying")
        self._links: dict[Link, None] = {}  # in order: every run is alike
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
        """Listen on the data plane and dial the heads.

        :raises Unavailable: where the port is taken.
        """
        build = acceptor(Plane.DATA, self._runtime, self._hello, self)
        self._listener = await self._runtime.network.listen(self._settings.node.listen, build)
        self._disks.start()
        self._heads.start()
        self._tasks.begin(self._tidy())
        self._scrub.start()
        _log.info(
            "{name} serves {chunks} chunks at {address}",
            name=self._identity.name,
            chunks=len(self._inventory),
            address=self._listener.address,
        )

    async def stop(self) -> None:
        """Take leave of the heads, then end what is under way."""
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
        """Why the grid stores nothing here; empty where it does."""
        if not self._heads.has_leader:
            return "no head that leads has taken it"
        return self._disks.trouble or self._unfenced

    def figures(self) -> Iterator[Family]:
        capacity_bytes, free_bytes = self._disks.space
        for name, what, value in (
            ("capacity_bytes", "Of its disks.", capacity_bytes),
            ("free_bytes", "On its disks.", free_bytes),
            ("held_bytes", "In the chunks that it holds.", self._inventory.bytes),
            ("chunks", "Chunks that it holds.", len(self._inventory)),
            ("transfers", "That are under way.", self._meter.transfers),
            (
                "scrub_unread",
                "Replicas that were never read back.",
                self._scrub.report.never_verified,
            ),
        ):
            yield sample(f"filegrid_own_{name}", what, value)

    async def renew(self, request: Renew) -> Renewed:
        """Have a head sign the next certificate of this node."""
        return await ask_heads(self._runtime, self._settings.node.heads, self._hello(), request)

    def _measured(self, handle: Handler) -> Handler:
        """Copies give way to what clients ask; peers read in order to copy."""

        async def serve(caller: Caller, request: Message) -> Message:
            is_writing = isinstance(request, wire.WriteChunk)
            is_peer = caller.peer.role is Role.CHUNK and not is_writing
            if is_peer or isinstance(request, wire.InspectChunks):
                return await handle(caller, request)
            with self._meter.client():
                return await handle(caller, request)

        return serve

    # Links of the data plane.

    def link_up(self, link: Link) -> None:
        self._links[link] = None

    def link_down(self, link: Link, error: GridError) -> None:
        self._links.pop(link, None)

    # What heads may ask. Each order is obeyed only after the fence has let it pass (R13).

    async def _obey(self, order: wire.Order) -> None:
        """:raises StaleEpoch: for an order of an older head, or for another run of this server."""
        if order.run != self._run:
            raise StaleEpoch("an order for another run of this server", self._identity.name)
        while self._fence.admit(order.lineage, Epoch(order.epoch)):
            # Stored before it is obeyed; a newer order may have come meanwhile, so judge again.
            await self._runtime.threads.lane("fence").run(self._fence.store)

    async def _hear(self, order: wire.Order) -> None:
        """As :meth:`_obey`, where nothing is to be changed here: also of a fence that cannot be
        stored, as on a read-only disk.

        In this run no older head is obeyed any more, all the same; and the next run reports anew.
        The head is told that nothing can be written here, and lets no replica go for ours (R17).
        """
        try:
            await self._obey(order)
        except (Busy, DiskFailed, NoSpace) as error:
            self._unfenced = str(error)
        else:
            self._unfenced = ""

    @answers(HEADS, wire.Heartbeat)
    async def _heartbeat(self, caller: Caller, request: wire.Heartbeat) -> wire.Load:
        await self._hear(request.order)
        self._heads.leads(caller.link)
        self._heads.learn(request.heads)
        remember_heads(self._runtime, request.heads)
        if request.HasField("revoked"):
            self._revoked.heard(caller.link, request.revoked)
        if request.HasField("tickets"):
            await self._learn(request.tickets)
        await self._disks.look()
        return self._load()

    async def _learn(self, keys: TicketKeys) -> None:
        """It holds from now on; where it cannot be stored, the next heartbeat tries again."""
        if self._gate.learn(keys):
            try:
                await self._runtime.threads.lane("fence").run(self._gate.store)
            except (Busy, DiskFailed, NoSpace) as error:
                _log.warn("what tickets are checked with is not stored: {error}", error=error)

    @answers(HEADS, wire.Inventory)
    async def _page(self, caller: Caller, request: wire.Inventory) -> wire.InventoryPage:
        if request.HasField("order"):  # a head that only follows asks too, and orders nothing
            await self._hear(request.order)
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
        await self._obey(request.order)
        return await self._copying.copy(request.copies)

    @answers(HEADS, wire.Assemble)
    async def _assemble(self, caller: Caller, request: wire.Assemble) -> wire.Written:
        await self._obey(request.order)

        async def pause(length: int) -> None:
            self._pace.spend(length, critical=False)
            await self._pace.ready()

        return await assemble(self._pool, request, pause)

    @answers(HEADS, wire.DiscardChunks)
    async def _discard(self, caller: Caller, request: wire.DiscardChunks) -> frame_pb2.Done:
        await self._obey(request.order)
        # From the fence to here nothing else ran: accepting a removal, and what the next report
        # says, are one step (R17). The files go afterwards; one left over is reported again.
        leaving = [self._inventory.remove(chunk_id) for chunk_id in request.chunk_ids]
        # To the end, also where the head is gone meanwhile: nobody would order it again.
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

        await gather(reach(hop) for hop in request.servers[:MAX_REACHED])
        return answer

    # Its own work.

    async def _tidy(self) -> None:
        while True:
            await self._runtime.sleep(TIDY_SECONDS)
            await self._runtime.threads.run(self._store.tidy)
            more = True
            while more:
                try:
                    more = await self._compact_step()
                except GridError as error:
                    _log.warn("small chunks are not compacted: {error}", error=error)
                    break
                await self._runtime.sleep(COMPACT_STEP_SECONDS)

    async def _compact_step(self) -> bool:
        more, damaged = await self._runtime.threads.run(self._store.compact, COMPACT_STEP_BYTES)
        for chunk in damaged:
            await self._transfers.condemn(chunk, "it was found damaged while it was moved")
        return more

    # What this server says of itself.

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
        trouble = self._disks.trouble or self._unfenced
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
    """Open a chunk server's data folder and read what is in it. Blocks.

    :param create: make the folder where it is missing: the server is new.
    :param small_bytes: up to this length chunks share files, of `segment_bytes` about.
    :raises GridError: one line: what is wrong with the folder, and what mends it.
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
    gate = Gate(runtime.disk, folder.within("tickets"), runtime.clock.seconds)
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
