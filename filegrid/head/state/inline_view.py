"""Read unflushed inline data (see :mod:`.inline`).

The `in_memory` arguments hold the data that is not in the database.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from filegrid.head.state import policies
from filegrid.head.state.inline import ChunkKey, InlineData
from filegrid.head.state.nodes import names_to, origin_path
from filegrid.head.state.rows import read_rows
from filegrid.model import join_path, recovery_attributes
from filegrid.protocol.wire import values_pb2 as wire
from filegrid.protocol.wire.chunk_pb2 import ChunkOrigin

_DATA = "SELECT data FROM inline WHERE content_id = ? AND position = ?"
_KEYS = "SELECT content_id, position FROM inline"
_KEYS_OF = f"{_KEYS} WHERE content_id = ?"
_UNFLUSHED = """SELECT chunks.content_id, chunks.position, data, chunks.digest,
        contents.replication, chunk_bytes, chunk_count, mtime_ms, attributes, parent, name
    FROM chunks LEFT JOIN inline USING (content_id, position) JOIN contents USING (content_id)
        JOIN nodes ON nodes.id = contents.node LEFT JOIN attributes ON attributes.node = nodes.id
    WHERE (chunks.content_id, chunks.position) IN (SELECT * FROM (VALUES (ROWS)))
        AND chunk_id = x''"""


class UnflushedChunk(NamedTuple):
    """A chunk of inline data that has not been flushed to chunk servers.

    :ivar origin: the metadata to store with its replicas.
    """

    data: bytes
    digest: bytes
    origin: ChunkOrigin
    spread: wire.Spread.ValueType

    @property
    def key(self) -> ChunkKey:
        return self.origin.content_id, self.origin.index


def data_of(
    database: sqlite3.Connection, in_memory: Mapping[bytes, InlineData], key: ChunkKey
) -> bytes | None:
    content_id, position = key
    if position == 0 and (kept := in_memory.get(content_id)) is not None:
        return kept.data
    row = database.execute(_DATA, key).fetchone()
    return row[0] if row else None


def keys(database: sqlite3.Connection, in_memory: Mapping[bytes, InlineData]) -> list[ChunkKey]:
    return [*((content_id, 0) for content_id in list(in_memory)), *database.execute(_KEYS)]


def keys_of(
    database: sqlite3.Connection, in_memory: Mapping[bytes, InlineData], content_id: bytes
) -> list[ChunkKey]:
    return (
        [(content_id, 0)]
        if content_id in in_memory
        else [*database.execute(_KEYS_OF, (content_id,))]
    )


def unflushed_chunks(
    database: sqlite3.Connection, in_memory: Mapping[bytes, InlineData], wanted: Sequence[ChunkKey]
) -> list[UnflushedChunk]:
    """Return those of the given inline chunks that are not yet on chunk servers, in order."""
    folders: dict[int, tuple[list[str] | None, wire.Spread.ValueType]] = {}
    found: dict[ChunkKey, UnflushedChunk] = {}
    for row in list(read_rows(database, _UNFLUSHED, wanted)):
        content_id, position, data, digest, *numbers, attributes, parent, name = row
        kept = in_memory.get(content_id) if position == 0 else None
        if kept is not None and kept.digest == digest:
            data = kept.data
        if data is None:  # just flushed, or the client has reused the id
            continue
        if parent not in folders:
            configured = policies.effective(database, parent).spread
            spread = wire.SPREAD_HOST if configured == wire.SPREAD_HOST else wire.SPREAD_RACK
            folders[parent] = names_to(database, parent), spread
        above, spread = folders[parent]
        replication, chunk_bytes, chunk_count, mtime_ms = numbers
        origin = ChunkOrigin(
            content_id=content_id,
            path="" if above is None else origin_path(join_path([*above, name.decode()])),
            index=position,
            chunk_bytes=chunk_bytes,
            chunk_count=chunk_count,
            replication=replication,
            written_ms=mtime_ms,
        )
        if attributes and position == 0:
            origin.attributes.CopyFrom(recovery_attributes(wire.Attributes.FromString(attributes)))
        found[content_id, position] = UnflushedChunk(data, digest, origin, spread)
    return [found[key] for key in wanted if key in found]
