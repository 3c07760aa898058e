"""Check that the memory of a head and of a chunk server stays bounded under file churn.

    python -m benchmarks.memory [--files 4096] [--rounds 6] [--behind 400000] [--folder FOLDER]

Each round removes and rewrites the same number of small files, so that any leak shows. Rows of
other files fill SQLite's caches first, because these bounded caches account for most of a head's
growth. Each role runs in its own process, without a network.
"""

from __future__ import annotations

import argparse
import gc
import json
import random
import tempfile
from collections.abc import Iterator
from multiprocessing import get_context
from pathlib import Path

import psutil

from benchmarks.many_files import GROUP, MIB, Log
from filegrid.chunk.inventory import Inventory
from filegrid.chunk.store import Store
from filegrid.chunk.volume import Volume
from filegrid.chunk.volumes import Volumes
from filegrid.hashing import ChunkHasher
from filegrid.head.servers.locations import Locations
from filegrid.head.state.namespace import Namespace
from filegrid.model import Chunk, ChunkId, SessionId, unique_id
from filegrid.protocol.wire import chunk_pb2
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.storage.data_folder import NODE_FILE
from filegrid.storage.disk import RealDisk

SERVERS = ("chunk-1", "chunk-2", "chunk-3")

SEGMENT_BYTES = 4 * MIB
"""A sixteenth of the default, so that the in-memory index of the open segment is released soon."""

_OTHERS = """INSERT INTO chunks
    WITH RECURSIVE others (number) AS (VALUES (1) UNION ALL
        SELECT number + 1 FROM others WHERE number < ?)
    SELECT CAST(printf('%016d', number) AS BLOB), 0, CAST(printf('%016d', number) AS BLOB), 4096,
        randomblob(32) FROM others"""


def head(files: int, rounds: int, behind: int, folder: str) -> Iterator[float]:
    """Yield a head's resident MiB: when empty, with `behind` other files, and after each round."""
    disk, path = RealDisk(), f"{folder}/namespace.sqlite"
    appliers, readers = disk.database(path), disk.database(path)
    namespace = Namespace(appliers, readers)
    log, locations = Log(namespace), Locations()
    yield _resident()
    appliers.execute(_OTHERS, (behind,))
    namespace.checkpoint()
    for connection in (appliers, readers):
        connection.execute("SELECT sum(length(digest)) FROM chunks").fetchone()
    yield _resident()
    log.make_folder("/d")
    here: dict[int, Chunk] = {}
    for _ in range(rounds):
        for first in range(0, files, GROUP):
            numbers = range(first, min(files, first + GROUP))
            old = [here[number].id for number in numbers if number in here]
            removals = [log.removal(f"/d/{number}") for number in numbers if number in here]
            forgetting = log.entry(forget_released=journal.ForgetReleased(chunk_ids=old))
            made = [log.creation(f"/d/{number}") for number in numbers]
            log.apply([*removals, forgetting, *(creation for creation, _ in made)])
            chunks = [chunk for _, chunk in made]
            for name in SERVERS:
                locations.remove(name, old)
                locations.add(name, chunks)
            here.update(zip(numbers, chunks, strict=True))
        namespace.checkpoint()
        yield _resident()


def chunk_server(files: int, rounds: int, behind: int, folder: str) -> Iterator[float]:
    """Yield a chunk server's resident MiB: when empty, and after each round."""
    Path(folder, NODE_FILE).touch()
    store = Store(RealDisk(), folder, grid_id="g", reserve_bytes=0, segment_bytes=SEGMENT_BYTES)
    volumes = Volumes([Volume(RealDisk(), folder, store)], random.Random(1))
    inventory = Inventory(volumes.load())
    inventory.listen(volumes.changed)
    yield _resident()
    written = 0
    for _ in range(rounds):
        old = inventory.ids()
        for _ in range(0, files, GROUP):
            group = []
            for _ in range(GROUP):
                written += 1
                data = random.randbytes(1024)
                hasher = ChunkHasher()
                hasher.update(data)
                chunk_id = ChunkId(unique_id(SessionId(1), written))
                chunk = Chunk(id=chunk_id, length=len(data), digest=hasher.digest())
                group.append((chunk, chunk_pb2.ChunkOrigin(path=f"/d/{written}"), data))
            assert not any(volumes.store(group))
            inventory.add(*(chunk for chunk, _, _ in group))
        for chunk_id in old:
            inventory.remove(chunk_id)
            volumes.remove(chunk_id)
        while volumes.compact(MIB)[0]:
            pass
        yield _resident()


def _resident() -> float:
    gc.collect()
    return float(round(psutil.Process().memory_info().rss / MIB, 1))


def _measure(kind: str, files: int, rounds: int, behind: int, folder: Path | None) -> list[float]:
    with tempfile.TemporaryDirectory(dir=folder) as temporary:
        measure = {"head": head, "chunk server": chunk_server}[kind]
        return list(measure(files, rounds, behind, temporary))


def main() -> None:
    arguments = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    arguments.add_argument("--files", type=int, default=4096)
    arguments.add_argument("--rounds", type=int, default=6)
    arguments.add_argument(
        "--behind", type=int, default=400_000, help="the head's background files"
    )
    arguments.add_argument("--folder", type=Path, help="a folder on the disk to use")
    options = arguments.parse_args()
    for kind in ("head", "chunk server"):
        with get_context("spawn").Pool(1) as process:  # measure each in a fresh process
            how = (kind, options.files, options.rounds, options.behind, options.folder)
            print(json.dumps({kind: process.apply(_measure, how)}), flush=True)


if __name__ == "__main__":
    main()
