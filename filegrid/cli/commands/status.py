"""`filegrid status` and `filegrid fsck`: report the health of the grid and its files."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Iterator, Sequence
from datetime import timedelta
from typing import TYPE_CHECKING, Any

import click

from filegrid.cli.commands.ls import local_time
from filegrid.cli.common.connection import as_json, grid_paths, open_grid
from filegrid.cli.common.headline import details, headline
from filegrid.cli.common.output import counted, error_line, human_bytes, note, print_json, shown
from filegrid.errors import IntegrityError, Unavailable

if TYPE_CHECKING:
    from filegrid.client.blocking import Grid
    from filegrid.client.tools.fsck import Finding, Summary

_SERVER_TITLES = (
    *("chunk server", "state", "rack", "address"),
    *("used", "free", "chunks", "cpu", "verified"),
)

_CHUNK_PROBLEMS = {
    "under_replicated": "under-replicated",
    "missing": "missing",
    "corrupt": "corrupt",
    "in_one_rack": "in one rack",
    "repairing": "being repaired",
}

POLL_SECONDS = 2.0
"""The refresh interval of --watch, which is about how often chunk servers report their usage."""

DAMAGED = 1
"""The exit code of fsck if there are problems but no data is lost."""


@click.command()
@click.option("--watch", is_flag=True, help="Refresh every 2 s until Ctrl-C.")
@as_json
@click.pass_context
def status(ctx: click.Context, watch: bool, as_json: bool) -> None:
    """Show the health of the grid and its nodes.

    The exit code is 5 if there is no leader. With --watch and --json, each update is one line.
    """
    with open_grid() as grid:
        if watch:
            _watch(grid, as_json)
        state = grid.status()
    if as_json:
        print_json(state)
    else:
        show_status(state)
    for warning in state["warnings"]:
        note(f"warning: {warning}")
    if state["leader"] is None:
        ctx.exit(Unavailable.exit_code)


def _watch(grid: Grid, as_json: bool) -> None:
    """Print the status repeatedly until Ctrl-C."""
    for state in poll_status(grid):
        if isinstance(state, Unavailable):
            note(error_line(state))
        elif as_json:
            click.echo(json.dumps(state))
        else:
            click.clear()  # does nothing unless the output is a terminal
            show_status(state)
        sys.stdout.flush()


def poll_status(grid: Grid) -> Iterator[dict[str, Any] | Unavailable]:
    """Yield the grid's status periodically, or the error while the grid is unreachable."""
    while True:
        try:
            yield grid.status()
        except Unavailable as error:
            yield error
        time.sleep(POLL_SECONDS)


def show_status(state: dict[str, Any]) -> None:
    leader = state["leader"] or "none (no changes are possible)"
    chunks = state["chunks"]
    click.secho(shown(headline(state)), bold=True)
    for sentence in details(state):
        click.echo(shown(sentence))
    click.echo()
    click.echo(f"grid    {state['grid_id']}")
    click.echo(f"leader  {leader}, epoch {state['epoch']}")
    click.echo(f"state   {state['condition']}")
    for reason in state["because"]:
        click.echo(f"        {shown(reason)}")
    click.echo(f"files   {state['files']} ({human_bytes(state['bytes'])})")
    others = [f"{chunks[name]} {label}" for name, label in _CHUNK_PROBLEMS.items() if chunks[name]]
    counts = ", ".join([f"{chunks['healthy']} healthy", *others])
    click.echo(f"chunks  {chunks['total']} ({counts})")
    click.echo(f"access  {permissions_line(state['rights'])}")
    click.echo(f"release {releases(state)}")
    for one in state["upgrade"]["waits_for"]:
        click.echo(f"        the upgrade is waiting for {one['head']}: {one['reason']}")
    if state["backups"]["interval_seconds"]:
        click.echo(f"backups {backup_line(state['backups'])}")
    for work in state["work"]:
        click.echo(f"task    {work_line(work)}")
    if state["heads"]:
        click.echo()
        rows = [
            (head["name"], head["role"], head["address"], str(head["log_index"]))
            for head in state["heads"]
        ]
        table(("head", "role", "address", "log index"), rows)
    if state["health"]:
        click.echo()
        members = [(one["name"], one["role"], one["address"]) for one in state["health"]]
        table(("health node", "role", "address"), members)
    if state["verdicts"]:
        click.echo()
        for event in state["verdicts"]:
            click.echo(event_line(event))
    if state["chunk_servers"]:
        click.echo()
        table(
            _SERVER_TITLES,
            [server_row(server) for server in state["chunk_servers"]],
        )


def permissions_line(rights: dict[str, Any]) -> str:
    """Summarize the grid's permissions."""
    if rights["open"]:
        return "no grants, so every user has full access"
    return f"{counted(rights['grants'], 'grant')}; see 'filegrid grant ls'"


def releases(state: dict[str, Any]) -> str:
    """Describe the releases that the nodes run, naming the nodes if the releases differ."""
    nodes: dict[str, list[str]] = {}
    for one in [*state["heads"], *state["health"], *state["chunk_servers"]]:
        if one["release"]:
            nodes.setdefault(one["release"], []).append(one["name"])
    if not nodes:
        return "not reported (the leader runs 0.1.0)" if state["leader"] else "unknown"
    if len(nodes) == 1:
        return "".join(nodes)
    return "; ".join(f"{release}: {', '.join(names)}" for release, names in sorted(nodes.items()))


def backup_line(backups: dict[str, Any]) -> str:
    """Summarize the automatic metadata backups."""
    if not backups["kept"]:
        return f"none yet; one is made every {backups['interval_seconds']} s"
    size = human_bytes(backups["last_bytes"])
    return f"{backups['kept']} kept; the latest is from {local_time(backups['last'])} ({size})"


def work_line(work: dict[str, Any]) -> str:
    """Describe the progress of a background task."""
    what = f"{work['kind']} of {work['server']}" if work["server"] else work["kind"]
    left = f"{human_bytes(work['bytes_left'])} left"
    if work["chunks_left"]:
        left = f"{counted(work['chunks_left'], 'chunk')}, {left}"
    if work["waits_for"]:
        left += f"; waiting: {work['waits_for']}"
    elif work["seconds_left"] and work["seconds_left"] >= 1:
        left += f", about {timedelta(seconds=round(work['seconds_left']))} at full speed"
    return f"{what}: {left}"


def event_line(event: dict[str, Any]) -> str:
    from filegrid.client.admin.status import event_text

    evidence = "; ".join(f"{name}: {why}" for name, why in event["evidence"].items())
    text = shown(event_text(event))
    return f"{local_time(event['at'])}  {text}{f' ({shown(evidence)})' if evidence else ''}"


def server_row(server: dict[str, Any]) -> tuple[str, ...]:
    used = max(0, server["capacity_bytes"] - server["free_bytes"])
    return (
        server["name"],
        server["state"],
        server["rack"],
        server["address"],
        human_bytes(used),
        human_bytes(server["free_bytes"]),
        str(server["chunks"]),
        f"{server['cpu_percent']:.0f}%",
        scrub_progress(server),
    )


def scrub_progress(server: dict[str, Any]) -> str:
    """Describe a chunk server's scrub progress: the number of replicas that were never verified, or
    else the time of the oldest verification.
    """
    scrub = server["scrub"]
    if scrub["never_verified"]:
        return f"{scrub['never_verified']} pending"
    return f"since {local_time(scrub['oldest_verified'])}" if scrub["oldest_verified"] else "-"


def table(titles: tuple[str, ...], rows: Sequence[tuple[str, ...]]) -> None:
    widths = [max(map(len, column)) for column in zip(titles, *rows, strict=True)]
    for row in (titles, *rows):
        cells = (cell.ljust(width) for cell, width in zip(row, widths, strict=True))
        click.echo("  ".join(cells).rstrip())


@click.command()
@click.argument("path", callback=grid_paths, default="/")
@click.option("--verify", is_flag=True, help="Read every replica and verify its digest.")
@as_json
@click.pass_context
def fsck(ctx: click.Context, path: str, verify: bool, as_json: bool) -> None:
    """Check files for missing or corrupt replicas.

    Lists the under-replicated, missing and corrupt chunks at or below PATH. The grid replaces any
    corrupt replicas that --verify finds. --verify skips files in the trash, which scrubbing covers.

    The exit code is 0 if there are no problems, 6 if data is missing or corrupt, and 1 if replicas
    are too few or unreachable.
    """
    from filegrid.client.tools.fsck import Fsck

    findings: list[Finding] = []

    def found(finding: Finding) -> None:
        findings.append(finding)
        if not as_json:
            click.echo(finding_line(finding))

    with open_grid() as grid:
        checker = Fsck(grid.client, found)
        grid.runner.run(lambda: checker.verify(path) if verify else checker.ask(path))
    summary = checker.summary
    ok = not findings and not summary.incomplete
    if as_json:
        print_json(fsck_document(summary, findings, ok))
    else:
        show_summary(summary, ok, verify)
    if not ok:
        ctx.exit(fsck_code(summary))


def finding_line(finding: Finding) -> str:
    trouble = finding.trouble.value.replace("_", "-")
    path = shown(finding.path) if finding.path else "(in the trash)"
    documents = [replica.document() for replica in finding.replicas]
    replicas = ", ".join(f"{one['server']} {one['state']}" for one in documents)
    since = f", for {finding.waiting_seconds:.0f} s" if finding.waiting_seconds else ""
    return (
        f"{path}: chunk {finding.index} is {trouble}: {replicas or 'no replica is known'}"
        f" (replication {finding.wanted}{since})"
    )


def fsck_document(summary: Summary, findings: list[Finding], ok: bool) -> dict[str, Any]:
    from filegrid.client.tools.fsck import ChunkProblem

    document: dict[str, Any] = {
        "checked_files": summary.files,
        "checked_chunks": summary.chunks,
        "checked_replicas": summary.replicas,
    }
    for trouble in ChunkProblem:
        document[trouble.value] = [one.document() for one in findings if one.trouble is trouble]
    return {**document, "ok": ok}


def show_summary(summary: Summary, ok: bool, verify: bool) -> None:
    looked_at = f"{counted(summary.files, 'file')}, {counted(summary.chunks, 'chunk')}"
    if verify:
        looked_at += f", {counted(summary.replicas, 'replica')} read"
    if summary.incomplete:
        note("warning: some chunk servers have not reported their chunks yet")
    troubles = ", ".join(
        f"{count} {trouble.value.replace('_', '-')}" for trouble, count in summary.troubles.items()
    )
    click.echo(
        f"{looked_at}: {'no problems found' if ok else troubles or 'the check is incomplete'}"
    )


def fsck_code(summary: Summary) -> int:
    from filegrid.client.tools.fsck import ChunkProblem

    lost = summary.troubles.keys() & {ChunkProblem.CORRUPT, ChunkProblem.MISSING}
    return IntegrityError.exit_code if lost else DAMAGED
