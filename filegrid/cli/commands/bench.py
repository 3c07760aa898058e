"""`filegrid bench`: measure a grid's performance from this machine."""

from __future__ import annotations

from typing import Any

import click

from filegrid.cli.common.connection import as_json, open_grid
from filegrid.cli.common.output import print_json


@click.command()
@click.option("--mib", type=click.IntRange(1, 65536), default=256, show_default=True,
              help="Size of the large test file, in MiB.")  # fmt: skip
@click.option("--reads", type=click.IntRange(0, 1_000_000), default=500, show_default=True,
              help="Number of random 64 KiB reads of the large file.")  # fmt: skip
@click.option("--files", type=click.IntRange(0, 1_000_000), default=500, show_default=True,
              help="Number of files in the small-file and metadata tests.")  # fmt: skip
@click.option("--in-flight", type=click.IntRange(1, 1024), default=16, show_default=True,
              help="Number of concurrent operations in those tests.")  # fmt: skip
@as_json
def bench(mib: int, reads: int, files: int, in_flight: int, as_json: bool) -> None:
    """Measure the throughput and latency of a running grid.

    The benchmark writes one large file and reads it sequentially and at random offsets. It then
    writes and reads small files, and creates, looks up, lists, renames and removes entries. It
    works in a folder named /.bench-..., which it removes afterwards. The local copy of the large
    file is kept in TMPDIR.
    """
    from filegrid.client.tools.bench import Bench, BenchSize

    amount = BenchSize(mib=mib, reads=reads, files=files, in_flight=in_flight)
    with open_grid() as grid:
        measurement = Bench(grid.client, amount, (lambda *_: None) if as_json else show)
        figures = grid.runner.run(measurement.run)
    if as_json:
        print_json(figures)


def show(name: str, figures: dict[str, Any]) -> None:
    """Print the result of one workload."""
    if "mib_per_second" in figures:
        text = f"{figures['mib_per_second']:10,.0f} MiB/s"
    else:
        text = f"{figures['per_second']:10,.0f} ops/s"
    if "latency_seconds" in figures:
        latency = {key: value * 1000 for key, value in figures["latency_seconds"].items()}
        text += (
            f"   p50 {latency['p50']:.2f} ms, p99 {latency['p99']:.2f} ms,"
            f" p99.9 {latency['p999']:.2f} ms, with {figures['in_flight']} in flight"
        )
    click.echo(f"{name:22}{text}")
