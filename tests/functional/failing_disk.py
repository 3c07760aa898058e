"""Check a head's log and a chunk server's segments on ext4 across I/O errors and power loss.

:mod:`tests.functional.test_failed_sync` runs this in a separate mount namespace. The device is a
    loop device backed by a file in a small tmpfs, so writeback fails while the tmpfs is full.
"""

from __future__ import annotations

import os
import random
import shutil
import sqlite3
import subprocess
import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from unittest.mock import patch

from filegrid.chunk.store import Store
from filegrid.errors import DiskFailed, NoSpace
from filegrid.head.log.corruption import check_integrity
from filegrid.head.log.entry import EncodedEntry
from filegrid.head.log.journal import Journal
from filegrid.head.startup import open_state
from filegrid.head.state import namespace
from filegrid.model import Identity, Role
from filegrid.protocol.wire import journal_pb2
from filegrid.storage.data_folder import DataFolder
from filegrid.storage.disk import RealDisk, RealFile, replace_file
from tests.chunk.contract import ORIGIN, chunk_id, put
from tests.head.entries import Driver

NO_DEVICE = 77
MIB = 1024 * 1024

JOURNAL_COMMITS = 200
"""Enough commits, at two or more blocks each, to fill a 4 MiB journal."""


def run(*command: str | Path) -> None:
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


class Device:
    """An ext4 file system mounted at `folder`, and its backing device."""

    def __init__(self, top: Path) -> None:
        self.folder = top / "disk"
        self._small, self._after = top / "small", top / "after"
        for one in (self.folder, self._small, self._after):
            one.mkdir()
        run("mount", "-t", "tmpfs", "-o", "size=64m", "none", self._small)
        image = self._small / "image"
        with image.open("wb") as file:
            file.truncate(256 * MIB)
        run("mkfs.ext4", "-q", "-F", "-b", "4096", "-J", "size=4", image)
        run("mount", "-o", "loop", image, self.folder)
        # Allocate all of ext4's journal in the image, so that only data writes fail later.
        for _ in range(JOURNAL_COMMITS):
            replace_file(RealDisk(), str(self.folder / "any"), b"")

    @contextmanager
    def failing(self) -> Iterator[None]:
        filler = self._small / "filler"
        with filler.open("wb", buffering=0) as file, suppress(OSError):
            while True:
                file.write(bytes(4096))
        yield
        filler.unlink()

    @contextmanager
    def after_power_loss(self) -> Iterator[Path]:
        """Mount a copy of the file system as it would be after a power loss."""
        image = self._after.with_name("image")
        shutil.copyfile(self._small / "image", image)
        run("mount", "-o", "loop", image, self._after)
        yield self._after
        run("umount", self._after)
        image.unlink()


def entry(index: int, length: int = 10_000) -> EncodedEntry:
    leader = random.Random(index).randbytes(length // 2).hex()
    command = journal_pb2.Command(barrier=journal_pb2.Barrier(leader=leader))
    return EncodedEntry.of(journal_pb2.Entry(epoch=1, index=index, command=command))


def log_survives(device: Device) -> None:
    """Check that entries appended after a failed sync and a restart survive a power loss."""
    path = str(device.folder / "log")
    log = Journal.open(RealDisk(), path)
    for index in (1, 2, 3):
        log.append([entry(index)])
    with device.failing():
        try:
            log.append([entry(4, 8 * MIB)])
        except (DiskFailed, NoSpace):
            pass
        else:
            raise AssertionError("the device did not fail")
    log.close()
    log = Journal.open(RealDisk(), path)
    acknowledged = [*log.read(1, 100)]
    for _ in range(2):
        acknowledged.append(entry(log.last_index + 1))
        log.append(acknowledged[-1:])
    with device.after_power_loss() as folder:
        found = Journal.open(RealDisk(), str(folder / "log")).read(1, 100)
    assert found == acknowledged, ([one.index for one in found], len(acknowledged))


def killed(work: Callable[[], object]) -> None:
    """Run `work` in a child process that exits without cleanup, and assert that it succeeds."""
    child = os.fork()
    if not child:
        try:
            work()
        except BaseException:
            traceback.print_exc()
            os._exit(1)
        os._exit(0)
    assert os.waitpid(child, 0)[1] == 0


def small_chunks_survive(device: Device) -> None:
    """Check that a chunk whose sync failed is not loaded, even if it was never rolled back."""
    folder = str(device.folder)
    store = Store(RealDisk(), folder, grid_id="g", reserve_bytes=0)
    store.load()
    kept = [put(store, number, b"kept") for number in (1, 2)]
    with device.failing():

        def fail() -> None:
            with patch.object(RealFile, "truncate", lambda *_: os._exit(0)):
                put(store, 3, bytes(MIB))
            raise AssertionError("the device did not fail")

        killed(fail)
    store = Store(RealDisk(), folder, grid_id="g", reserve_bytes=0)
    found = store.load()
    assert found == kept, found
    for chunk in found:
        store.verify(chunk)


def state_survives(device: Device, *, in_wal: bool) -> None:
    """Check that a failed sync of the state is reported immediately, and that the state recovered
    from the log survives a power loss.

    :param in_wal: whether the failing write is to SQLite's WAL rather than to its database file.
    """
    name = "failed-wal" if in_wal else "failed-database"
    path, disk, driver = str(device.folder / name), RealDisk(), Driver()
    while len(driver.log) < 1000:
        driver.put(f"/{len(driver.log)}", driver.new_chunk())

    def fill() -> None:
        state = open_state(disk, path)
        state.apply(driver.log[:500])
        if in_wal:
            state.write_back()
        else:
            disk.settle(f"{path}-wal")

    def fail() -> None:
        state = open_state(disk, path)
        with suppress(sqlite3.OperationalError):
            if not in_wal:
                state.write_back()
                raise AssertionError("the device did not fail")
            for entry in driver.log[500:]:
                state.apply([entry])
                if state.needs_write_back:
                    state.write_back()
            raise AssertionError("nobody heard of the failure")

    with patch.object(namespace, "WRITE_BACK_ROWS", 1000):
        killed(fill)
        with device.failing():
            killed(fail)
        state = open_state(disk, path)
        state.apply(driver.log[state.applied_index :])
        assert state.checkpoint() == 1000
    with device.after_power_loss() as folder:
        database = disk.database(str(folder / name))
        check_integrity(database)
        assert namespace.Namespace(database).applied_index == 1000
        database.close()


def is_served_unwritten(device: Device) -> None:
    """Check that chunks load from a read-only or full file system after an interrupted write."""
    folder, identity = str(device.folder / "served"), Identity("g", Role.CHUNK, "chunk-1")
    filler = device.folder / "filler"

    def start(*, create: bool) -> tuple[DataFolder, Store]:
        rng = random.Random(1)
        opened = DataFolder.open(
            RealDisk(), folder, identity=identity, create=create, rng=rng, must_write=False
        )
        return opened, Store(RealDisk(), folder, grid_id="g", reserve_bytes=0)

    def write() -> None:
        _, store = start(create=True)
        store.load()
        put(store, 1, bytes(2 * MIB))
        put(store, 2, b"small")
        store.begin(chunk_id(3), ORIGIN, 2 * MIB).write([b"half"])

    def read() -> None:
        opened, store = start(create=False)
        assert opened.unwritten is not None
        found = store.load()
        assert [chunk.id for chunk in found] == [chunk_id(1), chunk_id(2)], found
        for chunk in found:
            store.verify(chunk)

    killed(write)
    run("mount", "-o", "remount,ro", device.folder)
    killed(read)
    run("mount", "-o", "remount,rw", device.folder)
    with filler.open("wb") as file:
        size, step = 0, 256 * MIB
        while step >= 4096:
            try:
                os.posix_fallocate(file.fileno(), size, step)  # writes no data to the device
                size += step
            except OSError:
                step //= 2
    killed(read)
    filler.unlink()


def main() -> None:
    top = Path(sys.argv[1])
    try:
        device = Device(top)
    except (OSError, subprocess.CalledProcessError) as error:
        print(error)
        sys.exit(NO_DEVICE)
    is_served_unwritten(device)  # first, because open files prevent a read-only remount
    small_chunks_survive(device)
    log_survives(device)
    state_survives(device, in_wal=True)
    state_survives(device, in_wal=False)


if __name__ == "__main__":
    main()
