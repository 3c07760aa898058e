"""Fuzz one parser with atheris: ``python -m tests.fuzz TARGET [libFuzzer options]``.

A run lasts a minute. It fails if an input raises, or exceeds the time or memory limit; libFuzzer
then saves the input in the current folder. Pass that file as an option to run it again.
"""

from __future__ import annotations

import sys
import time
from pathlib import Path
from tempfile import TemporaryDirectory
from zlib import crc32

import atheris

with atheris.instrument_imports(include=["filegrid.http", "filegrid.gateway", "email"]):
    from tests.fuzz.targets import TARGETS, stretched

MAX_CPU_SECONDS = 1.0
"""For one input. Instrumented code is many times slower than the gateway."""

OPTIONS = [
    "-max_total_time=60",
    "-max_len=4096",
    "-timeout=10",
    "-rss_limit_mb=400",
    "-malloc_limit_mb=32",
]


def main() -> None:
    if len(sys.argv) < 2 or sys.argv[1] not in TARGETS:
        sys.exit(f"usage: python -m tests.fuzz {'|'.join(TARGETS)} [libFuzzer options]")
    target, options = TARGETS[sys.argv[1]], sys.argv[2:]

    def check(data: bytes) -> None:
        started_at = time.process_time()
        target.check(data)
        choice = crc32(data)  # depends on the input alone, so that a failure can be repeated
        if data and choice % 64 == 0:
            target.check(stretched(data, (choice >> 8) % len(data), 1 + (choice >> 6) % 4, 30_000))
        assert time.process_time() - started_at < MAX_CPU_SECONDS, "the input took too long"

    with TemporaryDirectory() as corpus:
        for number, seed in enumerate(target.seeds):
            Path(corpus, str(number)).write_bytes(seed)
        has_inputs = any(not option.startswith("-") for option in options)
        atheris.Setup([sys.argv[0], *OPTIONS, *options, *([] if has_inputs else [corpus])], check)
        atheris.Fuzz()


main()
