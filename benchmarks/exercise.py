"""Run random operations on a file in a mounted folder, and compare it with a model: ``python -m
benchmarks.exercise /mnt/grid --seconds 3600``.

Like fsx, it reads, writes, truncates, maps, syncs and reopens the file, and checks the size after
each step. It stops at the first difference and prints the step number, which the same seed
reproduces.
"""

from __future__ import annotations

import argparse
import mmap
import os
import random
import time
from collections import Counter
from pathlib import Path

MAX_BYTES = 256 * 1024
"""The maximum size of a read or write."""


class Exerciser:
    """A file under test and its expected contents."""

    def __init__(self, path: Path, seed: int, file_bytes: int) -> None:
        self._path = path
        self._random = random.Random(seed)
        self._file_bytes = file_bytes
        self._expected = bytearray()
        self._file = os.open(path, os.O_RDWR | os.O_CREAT | os.O_TRUNC)
        self.done: Counter[str] = Counter()

    def step(self) -> None:
        """Run one random operation.

        :raises AssertionError: if the file differs from the expected contents.
        """
        ways = (
            *(self.read, self.read, self.write, self.write, self.write_mapped, self.read_mapped),
            *(self.truncate, self.append, self.sync, self.reopen),
        )
        way = self._random.choice(ways)
        way()
        self.done[way.__name__] += 1
        size = os.fstat(self._file).st_size
        assert size == len(self._expected), (
            f"the file has {size} bytes, expected {len(self._expected)}"
        )

    def close(self) -> None:
        os.close(self._file)
        assert self._path.read_bytes() == self._expected, "the file differs from what was written"
        self._path.unlink()

    def read(self) -> None:
        start, end = self._range(len(self._expected))
        self._compare(start, os.pread(self._file, end - start, start), self._expected[start:end])

    def write(self) -> None:
        start, end = self._range(self._file_bytes)
        self._expect(start, data := self._random.randbytes(end - start))
        assert os.pwrite(self._file, data, start) == len(data)

    def append(self) -> None:
        if len(self._expected) < self._file_bytes:
            start, data = len(self._expected), self._random.randbytes(self._random.randrange(9999))
            self._expect(start, data)
            os.pwrite(self._file, data, start)

    def truncate(self) -> None:
        size = self._random.randrange(self._file_bytes)
        del self._expected[size:]
        self._expected += bytes(size - len(self._expected))
        os.ftruncate(self._file, size)

    def read_mapped(self) -> None:
        start, end = self._range(len(self._expected))
        if start < end:
            with mmap.mmap(self._file, len(self._expected), prot=mmap.PROT_READ) as mapped:
                self._compare(start, mapped[start:end], self._expected[start:end])

    def write_mapped(self) -> None:
        start, end = self._range(len(self._expected))
        if start < end:
            data = self._random.randbytes(end - start)
            with mmap.mmap(self._file, len(self._expected)) as mapped:
                mapped[start:end] = data
            self._expect(start, data)

    def sync(self) -> None:
        os.fsync(self._file)

    def reopen(self) -> None:
        os.close(self._file)
        self._file = os.open(self._path, os.O_RDWR)

    def _range(self, size: int) -> tuple[int, int]:
        start = self._random.randrange(size + 1)
        return start, min(size, start + self._random.randrange(MAX_BYTES))

    def _expect(self, start: int, data: bytes) -> None:
        self._expected += bytes(max(0, start - len(self._expected)))
        self._expected[start : start + len(data)] = data

    def _compare(self, start: int, found: bytes, expected: bytes) -> None:
        if found != expected:
            pairs = enumerate(zip(found, expected, strict=False))
            at = next((place for place, (a, b) in pairs if a != b), min(len(found), len(expected)))
            raise AssertionError(
                f"the data differs at offset {start + at}; read {len(found)} of {len(expected)} "
                "bytes"
            )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--seconds", type=float, default=60.0)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--mib", type=int, default=12, help="the maximum size of the file, in MiB")
    given = parser.parse_args()
    exerciser = Exerciser(given.folder / f"exercise-{given.seed}", given.seed, given.mib << 20)
    end_at = time.monotonic() + given.seconds
    try:
        while time.monotonic() < end_at:
            exerciser.step()
        exerciser.close()
    except AssertionError as error:
        raise SystemExit(f"step {exerciser.done.total() + 1}: {error}") from None
    print(f"{exerciser.done.total()} steps: {dict(exerciser.done)}")


if __name__ == "__main__":
    main()
