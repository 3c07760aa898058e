"""`filegrid simulate`: run deterministic simulations with fault injection."""

from __future__ import annotations

import os
import shlex
import signal
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, replace
from functools import partial
from multiprocessing import get_context
from multiprocessing.connection import Connection
from typing import TYPE_CHECKING, Any

import click

from filegrid.cli.common.connection import as_json
from filegrid.cli.common.output import note, print_json

if TYPE_CHECKING:
    from filegrid.simulation.campaign import Result
    from filegrid.simulation.faults.scenario import Scenario

BROKEN = 1
"""The exit code if an invariant is violated."""

SECONDS_PER_MINUTE = 60.0

FAULT_ALIASES = {
    "partition-heads": "part-heads",
    "partition-servers": "part-servers",
    "drop-inbound-head": "deafen-head",
    "drop-inbound-chunk": "deafen-chunk",
    "drop-outbound-head": "mute-head",
    "drop-outbound-chunk": "mute-chunk",
    "limit-bandwidth": "narrow",
    "fragment-streams": "splits",
    "rolling-restart": "roll",
    "bit-rot": "rot",
    "bad-sector": "wear",
    "roll-back-head": "old-head",
    "roll-back-chunk": "old-chunk",
    "exhaust-fds-head": "starve-head",
    "exhaust-fds-chunk": "starve-chunk",
}
"""Descriptive fault names that --faults accepts, mapped to the simulator's own names."""

_FAULTS_HELP = (
    "Inject only these kinds of fault. An unknown name lists them all. Aliases: {}.".format(
        ", ".join(f"{alias} ({name})" for alias, name in FAULT_ALIASES.items())
    )
)

_NOT_REPEATED = ("seeds", "strikes", "jobs", "shrinks", "shrink_seconds", "as_json")
"""The options that are not copied into the printed command line that repeats a failed run."""


class Seeds(click.ParamType):  # type: ignore[type-arg]  # generic only since click 8.3
    """A seed or a range of seeds: ``7`` or ``1-200``."""

    name = "A-B"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> range:
        first, _, last = str(value).partition("-")
        try:
            found = range(int(first), int(last or first) + 1)
        except ValueError:
            self.fail(f"{value} is neither a number nor a range such as 1-200", param, ctx)
        if not found:
            self.fail(f"the range {value} is empty", param, ctx)
        return found


def fault_names(
    ctx: click.Context, param: click.Parameter, value: str | None
) -> tuple[str, ...] | None:
    from filegrid.simulation.faults.scenario import FAULTS

    if value is None:
        return None
    names = tuple(FAULT_ALIASES.get(name, name) for name in value.split(",") if name)
    if unknown := [name for name in names if name not in FAULTS]:
        raise click.BadParameter(
            f"unknown fault {', '.join(unknown)}; choose from {', '.join(FAULTS)}"
        )
    return names


def numbers(ctx: click.Context, param: click.Parameter, value: str | None) -> frozenset[int] | None:
    if value is None:
        return None
    try:
        return frozenset(int(number) for number in value.split(",") if number)
    except ValueError:
        raise click.BadParameter(f"{value} is not a comma-separated list of numbers") from None


@click.command()
@click.option("--seed", "--seeds", "seeds", type=Seeds(), default="1-20", show_default=True,
              help="A seed or a range of seeds, with one run for each.")  # fmt: skip
@click.option("--minutes", type=click.FloatRange(min=0.05), default=10.0, show_default=True,
              help="Simulated minutes of faults; a recovery phase follows.")  # fmt: skip
@click.option(
    "--hours",
    type=click.FloatRange(min=0.001),
    help="Simulated hours of faults, instead of --minutes.",
)
@click.option("--heads", type=click.IntRange(1, 9), default=3, show_default=True)
@click.option("--health", type=click.IntRange(0, 9), default=3, show_default=True)
@click.option("--chunk-servers", type=click.IntRange(3, 100), default=5, show_default=True)
@click.option("--disks", type=click.IntRange(1, 9), default=1, show_default=True,
              help="Disks per chunk server.")  # fmt: skip
@click.option("--racks", type=click.IntRange(1, 100), default=3, show_default=True)
@click.option("--replication", type=click.IntRange(1, 9), default=3, show_default=True)
@click.option("--clients", type=click.IntRange(1, 64), default=4, show_default=True)
@click.option("--vary", "varied", is_flag=True,
              help="Derive the grid's size and replication from each seed.")  # fmt: skip
@click.option("--faults", callback=fault_names, metavar="NAME,NAME",
              help=_FAULTS_HELP)  # fmt: skip
@click.option("--only", "strikes", callback=numbers, metavar="N,N",
              help="Inject only these numbered faults, to repeat a shrunk run.")  # fmt: skip
@click.option("--jobs", type=click.IntRange(1, 256), default=os.cpu_count() or 1,
              help="Number of parallel runs.  [default: one per processor]")  # fmt: skip
@click.option("--shrink/--no-shrink", "shrinks", default=True, show_default=True,
              help="Search for fewer faults that violate the same invariant.")  # fmt: skip
@click.option("--shrink-seconds", type=click.FloatRange(0, 86_400), default=300.0,
              show_default=True, help="Time limit for shrinking, in real seconds.")  # fmt: skip
@as_json
@click.pass_context
def simulate(
    ctx: click.Context,
    /,
    seeds: range,
    minutes: float,
    hours: float | None,
    varied: bool,
    faults: tuple[str, ...] | None,
    strikes: frozenset[int] | None,
    jobs: int,
    shrinks: bool,
    shrink_seconds: float,
    as_json: bool,
    **sizes: Any,
) -> None:
    """Test simulated grids under random faults.

    The nodes and clients run their real code, but the clock, network, disks and random numbers are
    simulated, so a run is fully determined by its seed. Machines crash, pause and lose disks, the
    network partitions, and clocks drift. Then the faults stop and the grid must recover.

    At the first violated invariant, the command prints how to repeat the run and exits with 1.
    """
    from filegrid.simulation.faults.scenario import FAULTS, Scenario

    given = [f"--{name.replace('_', '-')}" for name in sizes if _is_given(ctx, name)]
    if varied and given:
        raise click.UsageError(f"--vary and {given[0]} cannot be used together")
    minutes = 60 * hours if hours is not None else minutes
    scenario = Scenario(
        seconds=minutes * SECONDS_PER_MINUTE,
        faults=FAULTS if faults is None else faults,
        strikes=strikes,
        varied=varied,
        has_copies=True,
        has_edits=True,
        **sizes,
    )
    results: list[Result] = []
    with run_seeds(scenario, seeds, min(jobs, len(seeds))) as finished:
        for result in finished:
            results.append(result)
            if not as_json:
                click.echo(result_line(scenario, result))
            if not result.ok:
                break
    broken = next((one for one in results if not one.ok), None)
    few = sorted(strikes) if strikes is not None else None
    if broken is not None and not as_json:
        click.echo("\n".join(broken.told))
        click.echo(f"invariant violated: {broken.promise}\n{broken.detail}")
    if broken is not None and shrinks:
        few = minimize_faults(scenario, broken, shrink_seconds)
    again = repeat_line(ctx, broken.seed, few) if broken is not None else ""
    if as_json:
        print_json({"runs": [asdict(one) for one in results], "repeat": again or None,
                    "ok": broken is None})  # fmt: skip
    elif broken is not None:
        click.echo(f"repeat it with: {again}")
    if broken is not None:
        ctx.exit(BROKEN)


@contextmanager
def run_seeds(scenario: Scenario, seeds: Sequence[int], jobs: int) -> Iterator[Iterator[Result]]:
    """Yield an iterator over the results in seed order. Multiple seeds run in worker processes."""
    if len(seeds) == 1:
        yield (run(scenario, seed) for seed in seeds)
        return
    with get_context("spawn").Pool(jobs) as pool:
        yield pool.imap(partial(run, scenario), seeds)


def run(scenario: Scenario, seed: int) -> Result:
    from twisted.logger import globalLogBeginner

    from filegrid.simulation.campaign import Campaign

    # Discard the nodes' logs, which the injected faults fill with errors.
    globalLogBeginner.beginLoggingTo([], redirectStandardIO=False, discardBuffer=True)
    return Campaign(scenario, seed).run()


def minimize_faults(scenario: Scenario, broken: Result, limit_seconds: float) -> list[int] | None:
    """Search for a small set of faults that breaks the same invariant, and show progress.

    The time limit and Ctrl-C both end the search with the best result so far.

    :returns: the numbers of the faults, or None if no subset of the seed's faults was found to
        break the invariant.
    """
    from filegrid.simulation.faults.scenario import fault_numbers
    from filegrid.simulation.shrinking import shrink

    best = fault_numbers(scenario, broken.seed)
    is_subset = scenario.strikes is not None or not best
    deadline = time.monotonic() + limit_seconds

    def fails(numbers: Sequence[int]) -> bool:
        nonlocal best, is_subset
        seconds_left = deadline - time.monotonic()
        if seconds_left <= 0:
            raise TimeoutError
        note(f"shrinking: trying {len(numbers)} of {len(best)} faults, {seconds_left:.0f} s left")
        trial = replace(scenario, strikes=frozenset(numbers))
        if violated_invariant(trial, broken.seed, seconds_left) != broken.promise:
            return False
        best, is_subset = list(numbers), True
        return True

    try:
        shrink(best, fails)
    except TimeoutError:
        note(f"shrinking stopped after {limit_seconds:g} s; raise --shrink-seconds to go further")
    except KeyboardInterrupt:
        note("shrinking was interrupted")
    return best if is_subset else None


def violated_invariant(scenario: Scenario, seed: int, timeout_seconds: float) -> str:
    """Run a seed in a child process, which can be stopped midway and frees all memory on exit.

    :returns: the invariant that the run broke; empty if there is none or the child crashed.
    :raises TimeoutError: if the run takes longer than `timeout_seconds`.
    """
    context = get_context("fork")
    reader, writer = context.Pipe(duplex=False)
    child = context.Process(target=_send_violation, args=(scenario, seed, writer), daemon=True)
    with reader:
        with writer:
            child.start()
        try:
            if not reader.poll(timeout_seconds):
                raise TimeoutError
            return str(reader.recv())
        except EOFError:
            return ""
        finally:
            child.kill()
            child.join()


def _send_violation(scenario: Scenario, seed: int, writer: Connection) -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # the parent handles Ctrl-C
    writer.send(run(scenario, seed).promise)


def result_line(scenario: Scenario, result: Result) -> str:
    strikes, of = sum(result.strikes.values()), ""
    if scenario.varied:
        one = scenario.of(result.seed)
        sizes = one.heads, one.health, one.chunk_servers, one.racks, one.replication, one.clients
        of = " of {}+{} heads, {} servers, {} racks, {} replicas, {} clients".format(*sizes)
    return (
        f"seed {result.seed}{of}: {'ok' if result.ok else 'BROKEN'}, {result.operations} "
        f"operations ({result.refused} refused, {result.unknown} unknown), {strikes} faults, "
        f"longest wait {result.longest_pause_seconds:.1f} s"
    )


def repeat_line(ctx: click.Context, seed: int, strikes: Sequence[int] | None) -> str:
    """Return the command line that repeats this seed with these faults."""
    words = ["filegrid", "simulate", "--seed", str(seed)]
    for param in ctx.command.params:
        name = str(param.name)
        if name in _NOT_REPEATED or not _is_given(ctx, name):
            continue
        words.append(param.opts[0])
        value = ctx.params[name]
        if value is not True:
            words.append(",".join(value) if isinstance(value, tuple) else f"{value:.15g}")
    if strikes is not None:
        words += ["--only", ",".join(map(str, strikes))]
    return shlex.join(words)


def _is_given(ctx: click.Context, name: str) -> bool:
    return ctx.get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE
