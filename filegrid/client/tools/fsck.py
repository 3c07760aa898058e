"""What is wrong with the replicas of the grid's files: the work behind `filegrid fsck`."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import Enum
from typing import Any

from filegrid.client.core.paths import findable
from filegrid.client.core.retry import Patience
from filegrid.client.core.window import Window
from filegrid.client.grid import GridClient
from filegrid.client.read.manifest import Manifest, Placed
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

INSPECTED_TOGETHER = 256
"""Chunks in one question to a server: for small ones, asking costs more than reading."""

READ_TOGETHER_BYTES = 64 * 1024 * 1024
"""Of one question, unless a single chunk is longer: it is answered within ``INSPECT_SECONDS``."""

GROUPS_IN_FLIGHT = 8
"""Each has one server at a time read its disk; more would be felt by everybody else."""

LOCATED_AT_ONCE = 16
"""Files whose chunks the head is asked for."""

MOST_VERSIONS = 100
"""Of a file that is written on faster than the head can be asked where its chunks are."""

INSPECT_SECONDS = 60.0
"""For reading and hashing ``READ_TOGETHER_BYTES`` on a busy disk."""

SOON_SECONDS = 5.0
"""For the contents of a short file to come to chunk servers."""

LOCATE_SECONDS = 5.0
"""For asking where a replica lies."""

DEFICITS_PAGE = 1000

STATE_NAMES = {
    head_pb2.REPLICA_STATE_GOOD: "good",
    head_pb2.REPLICA_STATE_SUSPECT: "suspect",
    head_pb2.REPLICA_STATE_CORRUPT: "corrupt",
    head_pb2.REPLICA_STATE_MISSING: "missing",
}


_READ = (head_pb2.REPLICA_STATE_GOOD, head_pb2.REPLICA_STATE_CORRUPT)
"""What a replica is found to be that was read."""


class Trouble(Enum):
    """What a chunk can suffer from, the worst of it where there are several."""

    CORRUPT = "corrupt"  # a replica is not what was written
    MISSING = "missing"  # no replica is left
    UNKNOWN = "unknown"  # the replicas cannot be reached now
    UNDER_REPLICATED = "under_replicated"
    IN_ONE_RACK = "in_one_rack"  # there are enough, and the loss of a rack would lose all


@dataclass(frozen=True, slots=True, kw_only=True)
class Checked:
    """One replica, as it was found."""

    server: str
    state: head_pb2.ReplicaState.ValueType
    file: str = ""
    """Within the node's data folder; empty where the server did not say."""
    offset: int = 0
    verified_ms: int = 0
    """When the server last read all of it back; 0 where it never did, or did not say."""

    def document(self) -> dict[str, Any]:
        """As commands print it; None stands for what the server did not say.

        `verified` is in seconds since 1970, None where it was never read back since it came.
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
    """A chunk that is not as it should be."""

    trouble: Trouble
    path: str
    """Empty where only the trash names the chunk."""
    index: int
    chunk_id: bytes
    wanted: int
    replicas: Sequence[Checked]
    waiting_seconds: float = 0.0
    """For how long the head has known of it; 0 where it did not say."""

    def document(self) -> dict[str, Any]:
        """As `filegrid fsck --json` prints it."""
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
    """What was looked at."""

    files: int = 0
    chunks: int = 0
    replicas: int = 0
    troubles: dict[Trouble, int] = field(default_factory=dict)
    incomplete: bool = False
    """Some server has not told the head yet what it holds."""


@dataclass(frozen=True, slots=True)
class _Member:
    """A chunk that is to be verified."""

    stat: Stat
    placed: Placed


@dataclass(slots=True)
class _Group:
    """Chunks that are verified together."""

    members: list[_Member] = field(default_factory=list)
    size: int = 0

    def has_room(self, placed: Placed) -> bool:
        if not self.members:
            return True
        size = self.size + placed.chunk.length
        return len(self.members) < INSPECTED_TOGETHER and size <= READ_TOGETHER_BYTES

    def add(self, member: _Member) -> None:
        self.members.append(member)
        self.size += member.placed.chunk.length


class Checker:
    """One check of a part of the grid.

    :param found: told of each finding as it is made.
    """

    def __init__(self, client: GridClient, found: Callable[[Finding], None]) -> None:
        self._client = client
        self._context = client.context
        self._found = found
        self._group = _Group()
        self._reported: set[bytes] = set()
        self.summary = Summary()

    async def ask(self, path: str) -> None:
        """Report what the head knows to be wrong at `path` and below."""
        path = findable(path)
        status = await self._context.session.call(head_pb2.GetStatus(), head_pb2.Status)
        if path == "/":
            self.summary.files, self.summary.chunks = status.files, status.chunks.total
        else:
            await self._count(path)
        await self._wait_for_reports()
        async for deficit, incomplete in self._known(path):
            self._judge_deficit(deficit, incomplete=incomplete)

    async def _known(self, path: str) -> AsyncIterator[tuple[head_pb2.Deficit, bool]]:
        """What the head knows there, and whether some server has not told yet what it holds."""
        after, more = b"", True
        while more:
            page = await self._deficits(after, DEFICITS_PAGE)
            for deficit in page.deficits:
                if path == "/" or deficit.path == path or deficit.path.startswith(path + "/"):
                    yield deficit, page.locations_incomplete
            more = page.more and bool(page.deficits)
            after = page.deficits[-1].chunk.id if more else b""

    async def verify(self, path: str) -> None:
        """Have every replica of what is at `path` and below read and compared with its digest."""
        stat = await self._client.stat(path)
        async with Window(GROUPS_IN_FLIGHT) as reading:
            if not stat.is_folder:
                await self._gather(stat, reading)
            else:
                async with Window(LOCATED_AT_ONCE) as locating:
                    async for entry in self._client.walk(path):
                        if not entry.is_folder:
                            await locating.add(self._gather(entry, reading))
            await self._close_group(reading)
        # Of racks the head alone knows which there are, and who asks for them.
        with suppress(NotPermitted):  # it tells only those who may read everything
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
        """After a start of the head, give the servers their time: unknown is not missing (R18)."""
        patience = self._context.session.patience()
        while (await self._deficits(b"", 1)).locations_incomplete:
            if not await patience.pause():
                self.summary.incomplete = True
                return

    async def _deficits(self, after: bytes, limit: int) -> head_pb2.Deficits:
        request = head_pb2.ListDeficits(after=after, limit=limit, in_one_rack=True)
        return await self._context.session.call(request, head_pb2.Deficits)

    def _judge_deficit(self, deficit: head_pb2.Deficit, *, incomplete: bool) -> None:
        replicas = [Checked(server=one.server, state=one.state) for one in deficit.replicas]
        finding = Finding(
            trouble=Trouble.IN_ONE_RACK if deficit.in_one_rack else Trouble.UNDER_REPLICATED,
            path=deficit.path,
            index=deficit.index,
            chunk_id=deficit.chunk.id,
            wanted=deficit.wanted,
            replicas=replicas,
            waiting_seconds=deficit.waiting_ms / 1000,
        )
        self._report(replace(finding, trouble=_trouble(replicas, incomplete) or finding.trouble))

    async def _gather(self, stat: Stat, reading: Window) -> None:
        """Put the chunks of a file into groups, and have those that are full read."""
        self.summary.files += 1
        known: set[ChunkId] = set()
        for _ in range(MOST_VERSIONS):
            with suppress(ContentCollected):
                await self._gather_version(stat, known, reading)
                return
            try:  # it was removed meanwhile, or has another version, as what is appended to
                stat = await self._client.stat(stat.path)
            except (NoSuchPath, NotAFolder):
                return
            if stat.is_folder:
                return

    async def _gather_version(self, stat: Stat, known: set[ChunkId], reading: Window) -> None:
        before = frozenset(known)  # of other versions; one may have a chunk twice
        manifest = await stored_manifest(self._client, stat)
        async for placed in manifest.all_stored():
            if placed.chunk.id in before:
                continue
            while not self._group.has_room(placed):  # others fill it too
                await self._close_group(reading)
            self._group.add(_Member(stat, placed))
            known.add(placed.chunk.id)

    async def _close_group(self, reading: Window) -> None:
        group, self._group = self._group, _Group()
        await reading.add(self._verify(group))

    async def _verify(self, group: _Group) -> None:
        members = group.members
        try:
            found = await inspect(self._client, [one.placed for one in members], verify=True)
        except TicketRefused:  # they have ended while the group waited
            renewed = [await self._renewed(one) for one in members]
            members = [one for one in renewed if one is not None]
            found = await inspect(self._client, [one.placed for one in members], verify=True)
        for member, checked in zip(members, found, strict=True):
            self._judge(member, checked)

    async def _renewed(self, member: _Member) -> _Member | None:
        """With another ticket; None where the file does not have that chunk any more."""
        with suppress(ContentCollected):
            manifest = Manifest(self._context.session, member.stat, takes_data=True)
            placed = await manifest.placed(member.placed.index)
            for one in placed.parts or [placed]:
                if one.chunk == member.placed.chunk:
                    return _Member(member.stat, one)
        return None

    def _judge(self, member: _Member, checked: Sequence[Checked]) -> None:
        stat, placed = member.stat, member.placed
        self.summary.chunks += 1
        self.summary.replicas += sum(one.state in _READ for one in checked)
        for one, replica in zip(checked, placed.replicas, strict=True):
            if one.state == head_pb2.REPLICA_STATE_CORRUPT != replica.state:
                reason = IntegrityError("fsck found it corrupt", placed.chunk.id.hex())
                self._context.complain(placed.chunk.id, replica.server, reason)
        good = sum(one.state == head_pb2.REPLICA_STATE_GOOD for one in checked)
        trouble = _trouble(checked, placed.incomplete)
        if trouble is None and good < stat.replication:
            trouble = Trouble.UNDER_REPLICATED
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
    client: GridClient, chunks: Sequence[Placed], *, verify: bool = False
) -> list[list[Checked]]:
    """Ask the chunk servers for their replicas; where one cannot be asked, the head's word stands.

    :param chunks: at most ``INSPECTED_TOGETHER``.
    :param verify: have them read and compared with their digests.
    :returns: for each chunk its replicas, in their order.
    :raises TicketRefused: where the chunks were placed too long ago.
    """
    by_server: dict[str, list[Placed]] = {}
    for placed in chunks:
        for replica in placed.replicas:
            by_server.setdefault(replica.address, []).append(placed)
    found: dict[tuple[str, bytes], chunk_pb2.Inspected] = {}

    async def ask(address: str, here: Sequence[Placed]) -> None:
        for placed, inspected in zip(here, await _ask(client, address, here, verify), strict=False):
            found[address, placed.chunk.id] = inspected

    if verify:  # one after the other: more disks that read would be felt by everybody else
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
    """Where a file is, once it has replicas: a short one gets them in a moment, where there are
    servers that take them."""
    session = client.context.session
    manifest = Manifest(session, stat, takes_data=True)
    last = stat.chunk_count - 1
    if last >= 0 and (await manifest.placed(last)).data:
        with suppress(Unavailable):
            soon = Manifest(session, stat, patience=Patience(client.context.runtime, SOON_SECONDS))
            await soon.placed(last)
            return soon
    return manifest


async def good_replicas(client: GridClient, stat: Stat) -> AsyncIterator[list[str]]:
    """Yield, for each stored chunk of a file, the servers that have a good replica of it."""
    async for placed in (await stored_manifest(client, stat)).all_stored():
        yield [one.server for one in placed.replicas if one.state == head_pb2.REPLICA_STATE_GOOD]


async def inspect_file(client: GridClient, stat: Stat) -> list[tuple[Placed, list[Checked]]]:
    """All that is stored of a file and where their replicas lie, as their own servers say."""
    manifest = await stored_manifest(client, stat)
    chunks = [placed async for placed in manifest.all_stored()]
    found: list[list[Checked]] = []
    for start in range(0, len(chunks), INSPECTED_TOGETHER):
        found += await inspect(client, chunks[start : start + INSPECTED_TOGETHER])
    return list(zip(chunks, found, strict=True))


async def _ask(
    client: GridClient, address: str, chunks: Sequence[Placed], verify: bool
) -> Sequence[chunk_pb2.Inspected]:
    """Nothing where the server cannot be asked."""
    tickets = [placed.ticket for placed in chunks]
    request = chunk_pb2.InspectChunks(
        chunk_ids=[placed.chunk.id for placed in chunks],
        verify=verify,
        tickets=tickets if any(tickets) else (),
    )
    patience = client.context.session.patience()
    while True:
        try:
            answer = await client.context.pool.ask(
                Address.parse(address),
                request,
                chunk_pb2.Inspection,
                timeout_seconds=(
                    INSPECT_SECONDS if verify else client.context.at_most(LOCATE_SECONDS)
                ),
            )
        except Busy as error:
            if not await patience.pause(error.retry_after_seconds):
                return ()
        except TicketRefused:
            raise
        except GridError:
            return ()
        else:
            return answer.replicas


def _checked(
    placed: Placed, replica: head_pb2.Replica, found: chunk_pb2.Inspected | None
) -> Checked:
    if found is None:
        state = replica.state
        if state == head_pb2.REPLICA_STATE_GOOD:
            state = head_pb2.REPLICA_STATE_SUSPECT
        return Checked(server=replica.server, state=state)
    state = found.state
    if state == head_pb2.REPLICA_STATE_MISSING and replica.state == head_pb2.REPLICA_STATE_CORRUPT:
        state = replica.state  # set aside, so that a good one can take its place
    if state == head_pb2.REPLICA_STATE_GOOD and found.chunk != placed.chunk.to_wire():
        state = head_pb2.REPLICA_STATE_CORRUPT  # only a match with the manifest counts (R15)
    return Checked(
        server=replica.server,
        state=state,
        file=found.file,
        offset=found.offset,
        verified_ms=found.verified_ms,
    )


def _trouble(replicas: Sequence[Checked], incomplete: bool) -> Trouble | None:
    """The worst that there is to say whatever the number of replicas."""
    states = {one.state for one in replicas}
    if head_pb2.REPLICA_STATE_CORRUPT in states:
        return Trouble.CORRUPT
    if head_pb2.REPLICA_STATE_GOOD in states:
        return None
    if head_pb2.REPLICA_STATE_SUSPECT in states or incomplete:
        return Trouble.UNKNOWN
    return Trouble.MISSING
