"""`filegrid sync`."""

from __future__ import annotations

from dataclasses import asdict, replace
from functools import partial
from typing import TYPE_CHECKING

import click

from filegrid.cli.common.connection import Place, as_json, open_grid
from filegrid.cli.common.output import human_bytes, print_json, shown
from filegrid.cli.common.progress import progress

if TYPE_CHECKING:
    from filegrid.client.sync.transfer import Synced


@click.command()
@click.argument("source", type=Place())
@click.argument("target", type=Place())
@click.option("--delete", is_flag=True, help="Remove from TARGET what SOURCE does not have.")
@click.option(
    "--max-delete",
    metavar="NUM",
    type=click.IntRange(min=0),
    help="With --delete, delete at most NUM files and folders, and fail if there are more.",
)
@click.option("-u", "--update", is_flag=True, help="Skip files that are newer in TARGET.")
@click.option(
    "--backup-dir",
    metavar="DIR",
    type=Place(),
    help="Keep replaced and deleted files in DIR. A relative DIR starts at TARGET.",
)
@click.option("-n", "--dry-run", is_flag=True, help="Change nothing; print what would be done.")
@click.option(
    "-c",
    "--checksum",
    is_flag=True,
    help="Compare the bytes of files by their digests, not only length and time.",
)
@click.option(
    "--exclude",
    metavar="PATTERN",
    multiple=True,
    help="Leave out what is called so: *.tmp, cache/, /build, doc/*.ps. May be repeated.",
)
@click.option("-v", "--verbose", is_flag=True, help="Print what is done to which file.")
@as_json
def sync(
    source: str,
    target: str,
    delete: bool,
    max_delete: int | None,
    update: bool,
    backup_dir: str | None,
    dry_run: bool,
    checksum: bool,
    exclude: tuple[str, ...],
    verbose: bool,
    as_json: bool,
) -> None:
    """Make the folder TARGET hold what the folder SOURCE holds. One of them is in the grid, and
    written as grid:/path.

    Only what has changed is moved; after an interruption the same command goes on where it was.
    Permissions, times, symbolic and hard links are kept. Nothing is deleted unless all of SOURCE
    could be read. What is replaced or deleted in the grid stays in its trash for a while.
    Local files have no trash: protect them with --update or --backup-dir.
    """
    from filegrid.client.sync.run import sync

    done: Synced | None = None
    with open_grid() as grid:
        try:
            with progress(target, minds_left_out=False) as report:
                if verbose or (dry_run and not as_json):
                    report = replace(report, did=partial(_print_action, to_stderr=as_json))
                work = partial(
                    sync,
                    grid.client,
                    source,
                    target,
                    delete=delete,
                    dry_run=dry_run,
                    checksum=checksum,
                    exclude=exclude,
                    update=update,
                    backup_dir=backup_dir,
                    max_delete=max_delete,
                )
                done = grid.runner.run(lambda: work(report=report))
        finally:  # also where some files failed
            if done is not None and as_json:
                print_json({**asdict(done), "dry_run": dry_run})
            elif done is not None:
                click.echo(summary(done, dry_run=dry_run))


def _print_action(action: str, path: str, *, to_stderr: bool) -> None:
    click.echo(f"{action:<6} {shown(path)}", err=to_stderr)


def summary(done: Synced, *, dry_run: bool) -> str:
    """`3 sent (1.2 MB), 1 deleted, 5,000 unchanged`."""
    parts = [f"{done.sent:,} sent ({human_bytes(done.sent_bytes)})"]
    parts += [
        f"{count:,} {what}"
        for what, count in (
            ("newer in the target and replaced", done.replaced_newer),
            ("newer in the target and skipped", done.skipped_newer),
            ("deleted", done.deleted),
            ("with other permissions or times", done.updated),
            ("left out", done.left_out),
            ("failed", done.failed),
        )
        if count
    ]
    parts.append(f"{done.unchanged:,} unchanged")
    return ("would be: " if dry_run else "") + ", ".join(parts)
