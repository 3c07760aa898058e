"""Replica locations, as reported by the chunk servers.

This is soft state, rebuilt from the servers' inventories at every start. It is kept in memory
because it is updated on the reactor thread, which must never wait for a disk: under heavy
writeback, even an unsynced write can take long enough to cost a leader its lease (R5).
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence

from filegrid.head.servers.replica_table import FINGERPRINT_BYTES, ReplicaTable
from filegrid.model import Chunk, ChunkId


class Locations:
    """An index of replicas by chunk and by server.

    A replica counts only if its length and digest match the manifest (R15). Servers nearly always
    agree on these, so one fingerprint is stored per chunk, plus one for each server that differs.
    """

    def __init__(self) -> None:
        self._table = ReplicaTable()
        self._differing: dict[tuple[ChunkId, int], bytes] = {}
        self._numbers: dict[str, int] = {}
        self._names = [""]
        self._added_during_report: dict[str, set[ChunkId]] = {}

    def holders(self, chunk: Chunk) -> list[str]:
        """Return the servers whose replica matches this chunk's id, length and digest."""
        row = self._table.get(chunk.id)
        if row is None:
            return []
        fingerprint, numbers = row
        wanted = _fingerprint(chunk)
        if not self._differing:
            return [self._names[number] for number in numbers] if fingerprint == wanted else []
        return [
            self._names[number]
            for number in numbers
            if self._differing.get((chunk.id, number), fingerprint) == wanted
        ]

    def runs(self, chunks: Iterable[Chunk]) -> Iterator[tuple[list[ChunkId], list[str]]]:
        """Yield (chunk ids, holders) for runs of adjacent chunks that have the same holders.

        This is a bulk form of :meth:`holders`. Chunks without a holder may be omitted.
        """
        if self._differing:
            yield from (([chunk.id], self.holders(chunk)) for chunk in chunks)
            return
        for chunk_ids, numbers in self._table.runs(_rows(chunks)):
            yield chunk_ids, [self._names[number] for number in numbers]

    def reporters(self, chunk_id: bytes) -> list[str]:
        """Return the servers that hold a replica with this id, whatever its contents."""
        row = self._table.get(chunk_id)
        return [self._names[number] for number in row[1]] if row is not None else []

    def of_server(self, name: str, after: bytes) -> tuple[list[ChunkId], ChunkId | None]:
        """Return the next page of a server's chunk ids in ascending order. It may be empty.

        :returns: the ids, and the cursor for the next page, or None at the end.
        """
        return self._table.of_server(self._number(name), after)

    def ids_after(self, after: bytes, limit: int) -> list[ChunkId]:
        """Return up to `limit` ids after `after` that any server holds, in ascending order."""
        return self._table.ids_after(after, limit)

    def add(self, name: str, chunks: Sequence[Chunk]) -> None:
        """Record replicas from a server's incremental report."""
        if name in self._added_during_report:
            self._added_during_report[name].update(chunk.id for chunk in chunks)
        self.add_page(name, chunks)

    def remove(self, name: str, chunk_ids: Iterable[bytes]) -> None:
        number = self._number(name)
        for chunk_id in chunk_ids:
            self._table.remove(chunk_id, number)
            self._differing.pop((ChunkId(chunk_id), number), None)

    # Full inventories, which arrive page by page.

    def begin_report(self, name: str) -> set[ChunkId]:
        """Start reading a server's full list of chunks. Known replicas that the list omits are
        forgotten, unless the server reports them as added meanwhile.

        :returns: the set of ids added meanwhile, to pass to :meth:`end_report`.
        """
        self._added_during_report[name] = added = set[ChunkId]()
        return added

    def add_page(self, name: str, chunks: Sequence[Chunk]) -> None:
        """Record that a server holds replicas of these chunks, without forgetting its other
        replicas.
        """
        number = self._number(name)
        rows = _rows(chunks)
        differing = set(self._table.add(rows, number))
        if differing or self._differing:
            for chunk_id, fingerprint in rows:
                if chunk_id in differing:
                    self._differing[chunk_id, number] = fingerprint
                else:
                    self._differing.pop((chunk_id, number), None)

    def forget_stale(
        self, name: str, after: bytes, last: bytes | None, named: Collection[ChunkId]
    ) -> tuple[list[ChunkId], ChunkId | None]:
        """Forget one page of a server's replicas that its inventory no longer lists.

        :param after: the exclusive start of the id range.
        :param last: the inclusive end of the range, or None for no end.
        :param named: the ids that the inventory lists in that range.
        :returns: the forgotten ids, and the cursor for the next page, or None at the end.
        """
        ids, following = self.of_server(name, after)
        added = self._added_during_report[name]
        stale = [
            chunk_id
            for chunk_id in ids
            if (last is None or chunk_id <= last)
            and chunk_id not in named
            and chunk_id not in added
        ]
        self.remove(name, stale)
        is_end = following is None or (last is not None and following >= last)
        return stale, None if is_end else following

    def end_report(self, name: str, added: set[ChunkId]) -> None:
        """Finish or abandon reading a server's full list of chunks, unless a newer read has
        started.

        :param added: the set that :meth:`begin_report` returned, which identifies the read.
        """
        if self._added_during_report.get(name) is added:
            del self._added_during_report[name]

    def _number(self, name: str) -> int:
        if name not in self._numbers:
            self._numbers[name] = len(self._names)
            self._names.append(name)
        return self._numbers[name]


def _rows(chunks: Iterable[Chunk]) -> list[tuple[ChunkId, bytes]]:
    """Return sorted (chunk id, hash of length and digest) pairs. If an id repeats, its last one
    wins.
    """
    return sorted({chunk.id: _fingerprint(chunk) for chunk in chunks}.items())


def _fingerprint(chunk: Chunk) -> bytes:
    """Return a fingerprint of the chunk's length and digest.

    Python hashes bytes with a per-process key, so collisions cannot be constructed in advance.
    """
    return hash((chunk.length, chunk.digest)).to_bytes(8, "big", signed=True)[:FINGERPRINT_BYTES]
