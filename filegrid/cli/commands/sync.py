"""`filegrid sync`: synchronize a local folder and a grid folder."""

from __future__ import annotations

from dataclasses import asdict, replace
from functools import partial
from typing import TYPE_CHECKING

import click

from filegrid.cli.common.connection import SyncLocation, as_json, open_grid
from filegrid.cli.common.output import human_bytes, print_json, shown
from filegrid.cli.common.progress import progress

if TYPE_CHECKING:
    from filegrid.client.sync.transfer import Synced


@click.command()
@click.argument("source", type=SyncLocation())
@click.argument("target", type=SyncLocation())
@click.option("--delete", is_flag=True, help="Delete files in TARGET that are not in SOURCE.")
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
    type=SyncLocation(),
    help="Keep replaced and deleted files in DIR. A relative DIR starts at TARGET.",
)
@click.option(
    "-n", "--dry-run", is_flag=True, help="Print what would be done without changing anything."
)
@click.option(
    "-c",
    "--checksum",
    is_flag=True,
    help="Compare files by digest, not only by size and time.",
)
@click.option(
    "--exclude",
    metavar="PATTERN",
    multiple=True,
    help="Skip paths that match PATTERN, such as *.tmp, cache/, /build or doc/*.ps. Repeatable.",
)
@click.option("-v", "--verbose", is_flag=True, help="Print each action and its path.")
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
    """Synchronize a folder to or from the grid.

    Makes the folder TARGET match the folder SOURCE. One of them is a grid folder, written as
    grid:/path.

    Only changes are transferred, and an interrupted sync resumes when you run it again.
    Permissions, times, symbolic links and hard links are preserved. Nothing is deleted unless all
    of SOURCE could be read.

    Files that are replaced or deleted in the grid go to its trash. Local files have no trash:
    protect them with --update or --backup-dir.
    """
    from filegrid.client.sync.run import sync

    done: Synced | None = None
    with open_grid() as grid:
        try:
            with progress(target, fail_on_skipped=False) as report:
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
        finally:  # print the summary even if some files failed
            if done is not None and as_json:
                print_json({**asdict(done), "dry_run": dry_run})
            elif done is not None:
                click.echo(summary(done, dry_run=dry_run))


def _print_action(action: str, path: str, *, to_stderr: bool) -> None:
    click.echo(f"{action:<6} {shown(path)}", err=to_stderr)


def summary(done: Synced, *, dry_run: bool) -> str:
    """Format a summary such as `3 sent (1.2 MB), 1 deleted, 5,000 unchanged`."""
    parts = [f"{done.sent:,} sent ({human_bytes(done.sent_bytes)})"]
    parts += [
        f"{count:,} {what}"
        for what, count in (
            ("newer in the target and replaced", done.replaced_newer),
            ("newer in the target and skipped", done.skipped_newer),
            ("deleted", done.deleted),
            ("with updated permissions or times", done.updated),
            ("skipped", done.left_out),
            ("failed", done.failed),
        )
        if count
    ]
    parts.append(f"{done.unchanged:,} unchanged")
    return ("dry run: " if dry_run else "") + ", ".join(parts)
