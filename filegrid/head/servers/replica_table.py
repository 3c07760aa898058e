"""A compact in-memory table from chunk ids to the servers that hold them: about 15 bytes a chunk.

Ten million rows would be too large as Python objects, so rows are packed into sorted blocks of a
few hundred. Each block stores the common prefix of its ids once, which saves most of each id
because sessions number their chunks consecutively. Chunks that are reported together are usually
adjacent, so runs of rows are found, inserted and updated in bulk.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from functools import cache
from typing import TypeAlias

from filegrid.model import CHUNK_ID_BYTES, ChunkId

FINGERPRINT_BYTES = 6

MAX_ROWS = 256
"""The maximum number of rows per block. Changing one row copies up to 4 KiB."""

MAX_SCANNED = 4096
MAX_FOUND = 256
"""The limits on the rows scanned and returned per page, which takes about a millisecond."""

MAX_SERVERS = 127 * 128

_CODE_BYTES = 2

Rows: TypeAlias = Sequence[tuple[ChunkId, bytes]]
"""Pairs of chunk id and fingerprint, sorted by id and without duplicates."""


class ReplicaTable:
    """A map from chunk ids to the servers that hold them, sorted by id.

    Each row has a fingerprint of `FINGERPRINT_BYTES` bytes, which detects replicas that differ, and
    at least one server number below `MAX_SERVERS`.
    """

    def __init__(self) -> None:
        self._firsts: list[ChunkId] = []
        self._blocks: list[_Block] = []

    def get(self, chunk_id: bytes) -> tuple[bytes, list[int]] | None:
        """Return a chunk's fingerprint and sorted server numbers, or None if it has no row."""
        return self._blocks[self._index(chunk_id)].get(chunk_id) if self._blocks else None

    def runs(self, rows: Rows) -> Iterator[tuple[list[ChunkId], list[int]]]:
        """Yield (ids, server numbers) for runs of adjacent rows that have the same servers.

        Rows that are absent, or stored with another fingerprint, are skipped.
        """
        for index, part in self._by_block(rows):
            yield from self._blocks[index].runs(part)

    def add(self, rows: Rows, server: int) -> list[ChunkId]:
        """Record that a server holds these chunks, creating the rows that do not exist.

        :returns: the ids of the rows that already had a different fingerprint, which they keep.
        """
        code = _code(server)
        if rows and not self._blocks:
            chunk_id, fingerprint = rows[0]
            self._blocks, self._firsts = [_Block([chunk_id], fingerprint, [code])], [chunk_id]
        differing: list[ChunkId] = []
        for index, part in self._by_block(rows):
            block = self._blocks[index]
            differing += block.add(part, code)
            self._firsts[index] = min(self._firsts[index], part[0][0])
            if len(block) > MAX_ROWS:
                # Sequential inserts, as from inventories and uploads, leave full blocks behind.
                parts = block.split(are_filled=block.id(-1) == part[-1][0])
                self._blocks[index : index + 1] = parts
                self._firsts[index : index + 1] = [one.id(0) for one in parts]
        return differing

    def _by_block(self, rows: Rows) -> Iterator[tuple[int, Rows]]:
        """Group rows by the block that they belong in. The caller may split blocks meanwhile."""
        start = 0
        while start < len(rows) and self._blocks:
            index, end = self._index(rows[start][0]), len(rows)
            if index + 1 < len(self._firsts):
                end = bisect_left(rows, (self._firsts[index + 1],), start)
            yield index, rows[start:end]
            start = end

    def remove(self, chunk_id: bytes, server: int) -> None:
        """Remove a server from a row if it is there, and drop the row if no server remains."""
        if not self._blocks:
            return
        index = self._index(chunk_id)
        block = self._blocks[index]
        block.remove(chunk_id, _code(server))
        if len(block):
            self._firsts[index] = block.id(0)
        else:
            del self._blocks[index], self._firsts[index]

    def of_server(self, server: int, after: bytes) -> tuple[list[ChunkId], ChunkId | None]:
        """Return the next page of a server's chunk ids in ascending order. It may be empty.

        :returns: the ids, and the cursor for the next page, or None at the end.
        """
        code = _code(server)
        found: list[ChunkId] = []
        scanned = 0
        for index in range(self._index(after), len(self._blocks)):
            if scanned >= MAX_SCANNED or len(found) >= MAX_FOUND:
                return found, self._blocks[index - 1].id(-1)
            block = self._blocks[index]
            scanned += len(block)
            ids = block.with_server(code)
            found += ids if after < self._firsts[index] else (one for one in ids if one > after)
        return found, None

    def ids_after(self, after: bytes, limit: int) -> list[ChunkId]:
        """Return up to `limit` ids after `after`, in ascending order."""
        found: list[ChunkId] = []
        for index in range(self._index(after), len(self._blocks)):
            found += (one for one in self._blocks[index].ids() if one > after)
            if len(found) >= limit:
                break
        return found[:limit]

    def _index(self, chunk_id: bytes) -> int:
        """Return the index of the block that this id belongs in."""
        return max(0, bisect_right(self._firsts, chunk_id) - 1)


class _Block:
    """Adjacent rows of the replica table, stored as three columns: chunk id suffixes, fingerprints,
    and zero-padded two-byte server numbers (codes).
    """

    __slots__ = ("_codes", "_codes_bytes", "_fingerprints", "_id_bytes", "_ids", "_prefix")

    def __init__(self, ids: Sequence[ChunkId], fingerprints: bytes, codes: Sequence[bytes]) -> None:
        self._fingerprints = fingerprints
        self._set_ids(ids, ids[0], ids[-1])
        self._set_codes(codes)

    def _set_ids(self, ids: Sequence[ChunkId], first: ChunkId, last: ChunkId) -> None:
        """Store the ids without the common prefix of `first` and `last`, the lowest and highest ids
        that the block holds or is about to receive.
        """
        cut = min(_common_prefix(first, last), CHUNK_ID_BYTES - 1)
        self._prefix, self._id_bytes = first[:cut], CHUNK_ID_BYTES - cut
        self._ids = b"".join([one[cut:] for one in ids])

    def _set_codes(self, codes: Sequence[bytes]) -> None:
        self._codes_bytes = width = max(map(len, codes))
        self._codes = b"".join([one.ljust(width, b"\0") for one in codes])

    def __len__(self) -> int:
        return len(self._fingerprints) // FINGERPRINT_BYTES

    def id(self, row: int) -> ChunkId:
        start = row % len(self) * self._id_bytes
        return ChunkId(self._prefix + self._ids[start : start + self._id_bytes])

    def ids(self) -> list[ChunkId]:
        prefix, ids, size = self._prefix, self._ids, self._id_bytes
        return [ChunkId(prefix + ids[start : start + size]) for start in range(0, len(ids), size)]

    def _all_codes(self) -> list[bytes]:
        codes, size = self._codes, self._codes_bytes
        return [codes[at : at + size].rstrip(b"\0") for at in range(0, len(codes), size)]

    def get(self, chunk_id: bytes) -> tuple[bytes, list[int]] | None:
        row = self._find(chunk_id)
        if row < 0:
            return None
        return self._fingerprints[
            row * FINGERPRINT_BYTES : (row + 1) * FINGERPRINT_BYTES
        ], _numbers(self._codes_of(row))

    def runs(self, rows: Rows) -> Iterator[tuple[list[ChunkId], list[int]]]:
        """Implement :meth:`ReplicaTable.runs` for this block."""
        rows = [one for one in rows if one[0].startswith(self._prefix)]
        ids = [chunk_id for chunk_id, _ in rows]
        fingerprints = b"".join([fingerprint for _, fingerprint in rows])
        for start, end, row, are_here in self._match(ids):
            while are_here and start < end:
                codes = self._codes_of(row)
                count = min(
                    _common_prefix(
                        fingerprints[start * FINGERPRINT_BYTES : end * FINGERPRINT_BYTES],
                        self._fingerprints[row * FINGERPRINT_BYTES :],
                    )
                    // FINGERPRINT_BYTES,
                    _common_prefix(codes * (end - start), self._codes[row * len(codes) :])
                    // len(codes),
                )
                if count:
                    yield ids[start : start + count], _numbers(codes)
                start, row = start + (count or 1), row + (count or 1)

    def add(self, rows: Rows, code: bytes) -> list[ChunkId]:
        """Implement :meth:`ReplicaTable.add` for this block."""
        ids = [chunk_id for chunk_id, _ in rows]
        if not (ids[0].startswith(self._prefix) and ids[-1].startswith(self._prefix)):
            self._set_ids(self.ids(), min(self.id(0), ids[0]), max(self.id(-1), ids[-1]))
        fingerprints = b"".join([fingerprint for _, fingerprint in rows])
        differing: list[ChunkId] = []
        for start, end, row, are_here in self._match(ids):
            new = fingerprints[start * FINGERPRINT_BYTES : end * FINGERPRINT_BYTES]
            if not are_here:
                self._insert(row, ids[start:end], new, code)
                continue
            if not self._fingerprints.startswith(new, row * FINGERPRINT_BYTES):
                differing += [
                    chunk_id
                    for at, (chunk_id, fingerprint) in enumerate(rows[start:end], row)
                    if not self._fingerprints.startswith(fingerprint, at * FINGERPRINT_BYTES)
                ]
            self._add_server(row, row + end - start, code)
        return differing

    def _match(self, ids: Sequence[ChunkId]) -> Iterator[tuple[int, int, int, bool]]:
        """Split ids into runs that are, or would be, adjacent in this block.

        Yields (start, end, first row, whether the run is present). The caller may insert an absent
        run before continuing.

        :param ids: sorted ids that all have the block's prefix.
        """
        cut, size = len(self._prefix), self._id_bytes
        wanted = b"".join([one[cut:] for one in ids])
        start, end = 0, len(ids)
        while start < end:
            row = self._row(wanted[start * size : (start + 1) * size])
            here = self._ids[row * size : (row + end - start) * size]
            count = _common_prefix(wanted[start * size :], here) // size if here else 0
            if count:
                yield start, start + count, row, True
            else:
                count = (bisect_left(ids, self.id(row), start) if here else end) - start
                yield start, start + count, row, False
            start += count

    def _find(self, chunk_id: bytes) -> int:
        """Return the row of this id, or -1 if it is absent."""
        if not chunk_id.startswith(self._prefix):
            return -1
        rest = chunk_id[len(self._prefix) :]
        row = self._row(rest)
        return row if self._ids.startswith(rest, row * self._id_bytes) else -1

    def _row(self, rest: bytes) -> int:
        """Return the row at which the id with suffix `rest` is, or would be inserted."""
        ids, size = self._ids, self._id_bytes
        if rest > ids[-size:]:
            return len(ids) // size  # the usual case for a new id
        start = ids.rfind(rest)
        while start > 0 and start % size:
            start = ids.rfind(rest, 0, start + size - 1)
        if start >= 0:
            return start // size
        starts = range(0, len(ids), size)
        return bisect_left(starts, rest, key=lambda start: ids[start : start + size])

    def _codes_of(self, row: int) -> bytes:
        return self._codes[row * self._codes_bytes : (row + 1) * self._codes_bytes]

    def _insert(self, row: int, ids: Sequence[ChunkId], fingerprints: bytes, code: bytes) -> None:
        cut = len(self._prefix)
        rests = b"".join([one[cut:] for one in ids])
        codes = code.ljust(self._codes_bytes, b"\0") * len(ids)
        self._ids = _splice(self._ids, row * self._id_bytes, rests)
        self._fingerprints = _splice(self._fingerprints, row * FINGERPRINT_BYTES, fingerprints)
        self._codes = _splice(self._codes, row * self._codes_bytes, codes)

    def _add_server(self, row: int, end: int, code: bytes) -> None:
        """Add a server to the rows from `row` up to, but not including, `end`."""
        size = self._codes_bytes
        codes, count = self._codes_of(row), end - row
        if not self._codes.startswith(codes * count, row * size):
            middle = (row + end) // 2
            self._add_server(row, middle, code)
            self._add_server(middle, end, code)
        elif code not in codes:
            codes = codes.rstrip(b"\0") + code
            if len(codes) <= size:
                codes = codes.ljust(size, b"\0") * count
                self._codes = _splice(self._codes, row * size, codes, end * size)
            else:
                all_codes = self._all_codes()
                all_codes[row:end] = [codes] * count
                self._set_codes(all_codes)

    def remove(self, chunk_id: bytes, code: bytes) -> None:
        """Implement :meth:`ReplicaTable.remove` for this block."""
        row = self._find(chunk_id)
        if row < 0:
            return
        size, end = self._codes_bytes, row + 1
        codes = self._codes_of(row).replace(code, b"").ljust(size, b"\0")
        if codes[0]:
            self._codes = _splice(self._codes, row * size, codes, end * size)
        else:
            self._ids = _splice(self._ids, row * self._id_bytes, b"", end * self._id_bytes)
            self._fingerprints = _splice(
                self._fingerprints, row * FINGERPRINT_BYTES, b"", end * FINGERPRINT_BYTES
            )
            self._codes = _splice(self._codes, row * size, b"", end * size)

    def with_server(self, code: bytes) -> list[ChunkId]:
        """Return the ids of the rows that have this server, in ascending order."""
        found = []
        at = self._codes.find(code)
        while at >= 0:
            found.append(self.id(at // self._codes_bytes))
            at = self._codes.find(code, at + _CODE_BYTES)
        return found

    def split(self, *, are_filled: bool) -> list[_Block]:
        """Split this block into as few blocks as possible: full ones if `are_filled`, otherwise of
        equal size.
        """
        ids, codes = self.ids(), self._all_codes()
        size = MAX_ROWS if are_filled else -(-len(ids) // -(-len(ids) // MAX_ROWS))
        return [
            _Block(
                ids[row : row + size],
                self._fingerprints[row * FINGERPRINT_BYTES : (row + size) * FINGERPRINT_BYTES],
                codes[row : row + size],
            )
            for row in range(0, len(ids), size)
        ]


def _splice(column: bytes, start: int, piece: bytes, end: int | None = None) -> bytes:
    """Return `column` with `piece` replacing ``[start:end]``, or inserted at `start`."""
    return column[:start] + piece + column[start if end is None else end :]


def _common_prefix(one: bytes, other: bytes) -> int:
    """Return the length of the common prefix of two byte strings."""
    size = min(len(one), len(other))
    if one[:size] == other[:size]:
        return size
    unlike = int.from_bytes(one[:size], "big") ^ int.from_bytes(other[:size], "big")
    return size - (unlike.bit_length() + 7) // 8


@cache
def _code(server: int) -> bytes:
    """Encode a server number in two bytes of seven bits each.

    Neither byte is 0, which is padding. The two bytes use disjoint ranges, so a search for a code
    cannot match across two neighbouring codes.
    """
    high, low = divmod(server, 128)
    return bytes((1 + high, 128 + low))


def _numbers(codes: bytes) -> list[int]:
    """Decode server codes into sorted server numbers."""
    used = codes.rstrip(b"\0")
    return sorted(
        [(high - 1) * 128 + low - 128 for high, low in zip(used[::2], used[1::2], strict=True)]
    )
