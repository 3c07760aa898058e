"""Find corrupt, missing and under-replicated chunks, for `filegrid fsck`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Any

from filegrid.client.core.paths import lookup_path
from filegrid.client.core.retry import RetryBudget
from filegrid.client.core.window import Window
from filegrid.client.grid import GridClient
from filegrid.client.read.manifest import LocatedChunk, Manifest
from filegrid.client.stat import MILLISECONDS, Stat
from filegrid.errors import (
    Busy,
    ContentCollected,
    GridError,
    IntegrityError,
    NoSuchPath,
    NotAFolder,
    NotPermitted,
    TicketRefused,
    Unavailable,
)
from filegrid.model import Address, ChunkId
from filegrid.net.tasks import gather
from filegrid.protocol.wire import chunk_pb2, head_pb2

INSPECT_BATCH_CHUNKS = 256
"""The most chunks in one inspection request. For small chunks the request costs more than the
read.
"""

INSPECT_BATCH_BYTES = 64 * 1024 * 1024
"""The most bytes that a chunk server verifies in one request, unless a single chunk is larger. A
busy disk can read this much within ``INSPECT_SECONDS``.
"""

GROUPS_IN_FLIGHT = 8
"""The number of groups of chunks verified at once, each on one server at a time. More would slow
the grid for other users.
"""

MANIFESTS_IN_FLIGHT = 16
"""The number of files whose manifests are fetched at once."""

MAX_VERSIONS = 100
"""The most versions tried of a file that changes faster than its manifest can be fetched."""

INSPECT_SECONDS = 60.0
"""The timeout for reading and hashing ``INSPECT_BATCH_BYTES`` on a busy disk."""

FLUSH_WAIT_SECONDS = 5.0
"""How long to wait for inline data to be flushed to chunk servers."""

LOCATE_SECONDS = 5.0
"""The timeout for asking a server where it stores a replica."""

DEFICITS_PAGE = 1000

STATE_NAMES = {
    head_pb2.REPLICA_STATE_GOOD: "good",
    head_pb2.REPLICA_STATE_SUSPECT: "suspect",
    head_pb2.REPLICA_STATE_CORRUPT: "corrupt",
    head_pb2.REPLICA_STATE_MISSING: "missing",
}


_READ = (head_pb2.REPLICA_STATE_GOOD, head_pb2.REPLICA_STATE_CORRUPT)
"""The states of a replica that was actually read."""


class ChunkProblem(Enum):
    """A problem with a chunk. If there are several, the worst is reported."""

    CORRUPT = "corrupt"  # a replica does not match its digest
    MISSING = "missing"  # no replica is left
    UNKNOWN = "unknown"  # the replicas cannot be reached now
    UNDER_REPLICATED = "under_replicated"
    IN_ONE_RACK = "in_one_rack"  # enough replicas, but all in the same rack


@dataclass(frozen=True, slots=True, kw_only=True)
class ReplicaStatus:
    """The result of inspecting one replica."""

    server: str
    state: head_pb2.ReplicaState.ValueType
    file: str = ""
    """The path within the node's data folder; empty if the server did not report it."""
    offset: int = 0
    verified_ms: int = 0
    """The time of the server's last full verification; 0 if there was none or it is unknown."""

    def document(self) -> dict[str, Any]:
        """Return the replica as JSON, with None for values that the server did not report.

        `verified` is in seconds since 1970, or None if the replica has never been verified.
        """
        return {
            "server": self.server,
            "state": STATE_NAMES[self.state],
            "file": self.file or None,
            "offset": self.offset if self.file else None,
            "verified": self.verified_ms / MILLISECONDS if self.verified_ms else None,
        }


@dataclass(frozen=True, slots=True, kw_only=True)
class Finding:
    """A chunk that has a problem."""

    trouble: ChunkProblem
    path: str
    """The path of the file; empty if only the trash references the chunk."""
    index: int
    chunk_id: bytes
    wanted: int
    replicas: Sequence[ReplicaStatus]
    waiting_seconds: float = 0.0
    """How long the leader has known of the problem; 0 if it is not reported."""

    def document(self) -> dict[str, Any]:
        """Return the finding as `filegrid fsck --json` prints it."""
        return {
            "path": self.path,
            "index": self.index,
            "chunk": self.chunk_id.hex(),
            "wanted": self.wanted,
            "waiting_seconds": self.waiting_seconds,
            "replicas": [replica.document() for replica in self.replicas],
        }


@dataclass(slots=True)
class Summary:
    """The numbers of files, chunks, replicas and problems that one fsck run has counted."""

    files: int = 0
    chunks: int = 0
    replicas: int = 0
    troubles: dict[ChunkProblem, int] = field(default_factory=dict)
    incomplete: bool = False
    """Whether the result may be incomplete because a server has not yet reported its chunks to the
    leader.
    """


@dataclass(frozen=True, slots=True)
class _GroupChunk:
    """A chunk that is to be verified."""

    stat: Stat
    placed: LocatedChunk


@dataclass(slots=True)
class _Group:
    """Chunks that are verified together."""

    members: list[_GroupChunk] = field(default_factory=list)
    size: int = 0

    def can_add(self, placed: LocatedChunk) -> bool:
        if not self.members:
            return True
        size = self.size + placed.chunk.length
        return len(self.members) < INSPECT_BATCH_CHUNKS and size <= INSPECT_BATCH_BYTES

    def add(self, member: _GroupChunk) -> None:
        self.members.append(member)
        self.size += member.placed.chunk.length


class Fsck:
    """One check of a file or folder tree.

    :param found: called with each finding as it is made.
    """

    def __init__(self, client: GridClient, found: Callable[[Finding], None]) -> None:
        self._client = client
        self._context = client.context
        self._found = found
        self._group = _Group()
        self._reported: set[bytes] = set()
        self.summary = Summary()

    async def ask(self, path: str) -> None:
        """Report the problems that the leader already knows of at and below `path`."""
        path = lookup_path(path)
        status = await self._context.session.call(head_pb2.GetStatus(), head_pb2.Status)
        if path == "/":
            self.summary.files, self.summary.chunks = status.files, status.chunks.total
        else:
            await self._count(path)
        await self._wait_for_reports()
        async for deficit, incomplete in self._known(path):
            self._judge_deficit(deficit, incomplete=incomplete)

    async def _known(self, path: str) -> AsyncIterator[tuple[head_pb2.Deficit, bool]]:
        """Yield the leader's record of each chunk under `path` that lacks replicas or rack spread.

        Each comes with a flag that is true if some server has not reported its chunks yet.
        """
        after, more = b"", True
        while more:
            page = await self._deficits(after, DEFICITS_PAGE)
            for deficit in page.deficits:
                if path == "/" or deficit.path == path or deficit.path.startswith(path + "/"):
                    yield deficit, page.locations_incomplete
            more = page.more and bool(page.deficits)
            after = page.deficits[-1].chunk.id if more else b""

    async def verify(self, path: str) -> None:
        """Have every replica at and below `path` read and compared with its digest."""
        stat = await self._client.stat(path)
        async with Window(GROUPS_IN_FLIGHT) as reading:
            if not stat.is_folder:
                await self._gather(stat, reading)
            else:
                async with Window(MANIFESTS_IN_FLIGHT) as locating:
                    async for entry in self._client.walk(path):
                        if not entry.is_folder:
                            await locating.add(self._gather(entry, reading))
            await self._close_group(reading)
        # Only the leader knows which racks exist and which policies require rack spread.
        with suppress(NotPermitted):  # this requires permission to read all files
            async for deficit, incomplete in self._known(stat.path):
                if deficit.in_one_rack and deficit.chunk.id not in self._reported:
                    self._judge_deficit(deficit, incomplete=incomplete)

    async def _count(self, path: str) -> None:
        stat = await self._client.stat(path)
        if not stat.is_folder:
            self.summary.files, self.summary.chunks = 1, stat.chunk_count
            return
        async for entry in self._client.walk(path):
            self.summary.files += not entry.is_folder
            self.summary.chunks += entry.chunk_count

    async def _wait_for_reports(self) -> None:
        """Wait until all chunk servers have reported their chunks to a new leader, so that
        unreported replicas are not counted as missing (R18).
        """
        retry_budget = self._context.session.retry_budget()
        while (await self._deficits(b"", 1)).locations_incomplete:
            if not await retry_budget.pause():
                self.summary.incomplete = True
                return

    async def _deficits(self, after: bytes, limit: int) -> head_pb2.Deficits:
        request = head_pb2.ListDeficits(after=after, limit=limit, in_one_rack=True)
        return await self._context.session.call(request, head_pb2.Deficits)

    def _judge_deficit(self, deficit: head_pb2.Deficit, *, incomplete: bool) -> None:
        replicas = [ReplicaStatus(server=one.server, state=one.state) for one in deficit.replicas]
        finding = Finding(
            trouble=ChunkProblem.IN_ONE_RACK
            if deficit.in_one_rack
            else ChunkProblem.UNDER_REPLICATED,
            path=deficit.path,
            index=deficit.index,
            chunk_id=deficit.chunk.id,
            wanted=deficit.wanted,
            replicas=replicas,
            waiting_seconds=deficit.waiting_ms / 1000,
        )
        self._report(
            replace(finding, trouble=_worst_problem(replicas, incomplete) or finding.trouble)
        )

    async def _gather(self, stat: Stat, reading: Window) -> None:
        """Queue a file's chunks for verification in batches, and start verifying each batch that is
        full.
        """
        self.summary.files += 1
        known: set[ChunkId] = set()
        for _ in range(MAX_VERSIONS):
            with suppress(ContentCollected):
                await self._gather_version(stat, known, reading)
                return
            try:  # the file was removed, replaced or appended to
                stat = await self._client.stat(stat.path)
            except (NoSuchPath, NotAFolder):
                return
            if stat.is_folder:
                return

    async def _gather_version(self, stat: Stat, known: set[ChunkId], reading: Window) -> None:
        before = frozenset(known)  # from earlier versions; a version may repeat a chunk
        manifest = await stored_manifest(self._client, stat)
        async for placed in manifest.all_stored():
            if placed.chunk.id in before:
                continue
            while not self._group.can_add(placed):  # other files fill the group too
                await self._close_group(reading)
            self._group.add(_GroupChunk(stat, placed))
            known.add(placed.chunk.id)

    async def _close_group(self, reading: Window) -> None:
        group, self._group = self._group, _Group()
        await reading.add(self._verify(group))

    async def _verify(self, group: _Group) -> None:
        members = group.members
        try:
            found = await inspect(self._client, [one.placed for one in members], verify=True)
        except TicketRefused:  # the tickets expired while the group waited
            renewed = [await self._renewed(one) for one in members]
            members = [one for one in renewed if one is not None]
            found = await inspect(self._client, [one.placed for one in members], verify=True)
        for member, checked in zip(members, found, strict=True):
            self._judge(member, checked)

    async def _renewed(self, member: _GroupChunk) -> _GroupChunk | None:
        """Return the chunk with a new access ticket, or None if its file no longer contains it."""
        with suppress(ContentCollected):
            manifest = Manifest(self._context.session, member.stat, takes_data=True)
            placed = await manifest.placed(member.placed.index)
            for one in placed.parts or [placed]:
                if one.chunk == member.placed.chunk:
                    return _GroupChunk(member.stat, one)
        return None

    def _judge(self, member: _GroupChunk, checked: Sequence[ReplicaStatus]) -> None:
        stat, placed = member.stat, member.placed
        self.summary.chunks += 1
        self.summary.replicas += sum(one.state in _READ for one in checked)
        for one, replica in zip(checked, placed.replicas, strict=True):
            if one.state == head_pb2.REPLICA_STATE_CORRUPT != replica.state:
                reason = IntegrityError("fsck found it corrupt", placed.chunk.id.hex())
                self._context.complain(placed.chunk.id, replica.server, reason)
        good = sum(one.state == head_pb2.REPLICA_STATE_GOOD for one in checked)
        trouble = _worst_problem(checked, placed.incomplete)
        if trouble is None and good < stat.replication:
            trouble = ChunkProblem.UNDER_REPLICATED
        if trouble is not None:
            self._report(
                Finding(
                    trouble=trouble,
                    path=stat.path,
                    index=placed.index,
                    chunk_id=placed.chunk.id,
                    wanted=stat.replication,
                    replicas=checked,
                )
            )

    def _report(self, finding: Finding) -> None:
        troubles = self.summary.troubles
        troubles[finding.trouble] = troubles.get(finding.trouble, 0) + 1
        self._reported.add(finding.chunk_id)
        self._found(finding)


async def inspect(
    client: GridClient, chunks: Sequence[LocatedChunk], *, verify: bool = False
) -> list[list[ReplicaStatus]]:
    """Ask the chunk servers about their replicas, using the leader's view for unreachable ones.

    :param chunks: at most ``INSPECT_BATCH_CHUNKS`` chunks.
    :param verify: have the replicas read and compared with their digests.
    :returns: the replicas of each chunk, in order.
    :raises TicketRefused: if the chunks' tickets have expired.
    """
    by_server: dict[str, list[LocatedChunk]] = {}
    for placed in chunks:
        for replica in placed.replicas:
            by_server.setdefault(replica.address, []).append(placed)
    found: dict[tuple[str, bytes], chunk_pb2.Inspected] = {}

    async def ask(address: str, here: Sequence[LocatedChunk]) -> None:
        for placed, inspected in zip(here, await _ask(client, address, here, verify), strict=False):
            found[address, placed.chunk.id] = inspected

    if verify:  # one server at a time, to limit the load on other users
        for address, here in by_server.items():
            await ask(address, here)
    else:
        await gather(ask(address, here) for address, here in by_server.items())
    return [
        [
            _checked(placed, replica, found.get((replica.address, placed.chunk.id)))
            for replica in placed.replicas
        ]
        for placed in chunks
    ]


async def stored_manifest(client: GridClient, stat: Stat) -> Manifest:
    """Return a file's manifest (its chunks and their locations). If the heads still hold its data
    inline, first wait briefly for that to be flushed to chunk servers.
    """
    session = client.context.session
    manifest = Manifest(session, stat, takes_data=True)
    last = stat.chunk_count - 1
    if last >= 0 and (await manifest.placed(last)).data:
        with suppress(Unavailable):
            soon = Manifest(
                session, stat, retry_budget=RetryBudget(client.context.runtime, FLUSH_WAIT_SECONDS)
            )
            await soon.placed(last)
            return soon
    return manifest


async def good_replicas(client: GridClient, stat: Stat) -> AsyncIterator[list[str]]:
    """Yield, for each stored chunk of a file, the servers that have a good replica of it."""
    async for placed in (await stored_manifest(client, stat)).all_stored():
        yield [one.server for one in placed.replicas if one.state == head_pb2.REPLICA_STATE_GOOD]


async def inspect_file(
    client: GridClient, stat: Stat
) -> list[tuple[LocatedChunk, list[ReplicaStatus]]]:
    """Return each stored chunk of a file with its replicas, as their servers report them."""
    manifest = await stored_manifest(client, stat)
    chunks = [placed async for placed in manifest.all_stored()]
    found: list[list[ReplicaStatus]] = []
    for start in range(0, len(chunks), INSPECT_BATCH_CHUNKS):
        found += await inspect(client, chunks[start : start + INSPECT_BATCH_CHUNKS])
    return list(zip(chunks, found, strict=True))


async def _ask(
    client: GridClient, address: str, chunks: Sequence[LocatedChunk], verify: bool
) -> Sequence[chunk_pb2.Inspected]:
    """Ask one chunk server for the state of its replicas of `chunks`. Return an empty result if the
    server is unavailable.
    """
    tickets = [placed.ticket for placed in chunks]
    request = chunk_pb2.InspectChunks(
        chunk_ids=[placed.chunk.id for placed in chunks],
        verify=verify,
        tickets=tickets if any(tickets) else (),
    )
    retry_budget = client.context.session.retry_budget()
    while True:
        try:
            answer = await client.context.pool.ask(
                Address.parse(address),
                request,
                chunk_pb2.Inspection,
                timeout_seconds=(
                    INSPECT_SECONDS if verify else client.context.cap_timeout(LOCATE_SECONDS)
                ),
            )
        except Busy as error:
            if not await retry_budget.pause(error.retry_after_seconds):
                return ()
        except TicketRefused:
            raise
        except GridError:
            return ()
        else:
            return answer.replicas


def _checked(
    placed: LocatedChunk, replica: head_pb2.Replica, found: chunk_pb2.Inspected | None
) -> ReplicaStatus:
    if found is None:
        state = replica.state
        if state == head_pb2.REPLICA_STATE_GOOD:
            state = head_pb2.REPLICA_STATE_SUSPECT
        return ReplicaStatus(server=replica.server, state=state)
    state = found.state
    if state == head_pb2.REPLICA_STATE_MISSING and replica.state == head_pb2.REPLICA_STATE_CORRUPT:
        state = replica.state  # quarantined, so that a good replica can replace it
    if state == head_pb2.REPLICA_STATE_GOOD and found.chunk != placed.chunk.to_wire():
        state = head_pb2.REPLICA_STATE_CORRUPT  # only a match with the manifest counts (R15)
    return ReplicaStatus(
        server=replica.server,
        state=state,
        file=found.file,
        offset=found.offset,
        verified_ms=found.verified_ms,
    )


def _worst_problem(replicas: Sequence[ReplicaStatus], incomplete: bool) -> ChunkProblem | None:
    """Classify a chunk as corrupt, missing or unknown from the states of its replicas. Return None
    if a replica is good and none is corrupt, even if there are too few.

    :param incomplete: whether some server has not yet reported its chunks to the leader.
    """
    states = {one.state for one in replicas}
    if head_pb2.REPLICA_STATE_CORRUPT in states:
        return ChunkProblem.CORRUPT
    if head_pb2.REPLICA_STATE_GOOD in states:
        return None
    if head_pb2.REPLICA_STATE_SUSPECT in states or incomplete:
        return ChunkProblem.UNKNOWN
    return ChunkProblem.MISSING
