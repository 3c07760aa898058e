"""Write, read, append, rename and remove files, checking each result, until stdin closes.

The program uses only the first release's API, so any release can run it. It stops at the first
error. On exit it prints its release, the number of rounds, and the longest round in seconds.
"""

from __future__ import annotations

import random
import sys
import threading
import time

import filegrid

PAUSE_SECONDS = 0.1
"""The pause between rounds, which leaves time for nodes on the same machine to restart."""


def check(done: bool, what: str) -> None:
    if not done:
        raise AssertionError(what)


def wait_for_end(ended: threading.Event) -> None:
    sys.stdin.read()
    ended.set()


def work(folder: str, ended: threading.Event) -> str:
    rounds, longest, kept = 0, 0.0, {}
    with filegrid.connect(timeout_seconds=60) as grid:
        grid.mkdir(folder)
        while not ended.is_set() or not rounds:
            begun = time.monotonic()
            rounds += 1
            path, data = f"{folder}/{rounds}", random.randbytes(random.choice((0, 900, 3_000_000)))
            grid.write_bytes(path, data)
            with grid.open(path, "ab") as file:
                file.write(b"more")
            check(grid.read_bytes(path) == data + b"more", f"{path} has other bytes")
            grid.rename(path, f"{path}.kept")
            kept[f"{path}.kept"] = data + b"more"
            if len(kept) > 20:
                oldest = next(iter(kept))
                check(grid.read_bytes(oldest) == kept.pop(oldest), f"{oldest} has other bytes")
                grid.remove(oldest)
            longest = max(longest, time.monotonic() - begun)
            time.sleep(PAUSE_SECONDS)
        check({one.path for one in grid.listdir(folder)} == set(kept), "other files are there")
        for path, data in kept.items():
            check(grid.read_bytes(path) == data, f"{path} has other bytes")
    return f"{filegrid.__version__} {rounds} {longest:.1f}"


if __name__ == "__main__":
    ended = threading.Event()
    threading.Thread(target=wait_for_end, args=(ended,), daemon=True).start()
    print(work(sys.argv[1], ended))
