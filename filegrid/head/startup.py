"""Open a head's data folder, verify its contents and finish any interrupted recovery."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing, suppress

from filegrid.config.settings import Settings
from filegrid.errors import GridError, IntegrityError, InvalidRequest
from filegrid.head.cluster.addresses import other_heads
from filegrid.head.disk_space import release_ballast
from filegrid.head.inline.replay import replay_inline
from filegrid.head.log import corruption
from filegrid.head.log.journal import DEFAULT_SIZES, Journal, LogSizes
from filegrid.head.log.state_executor import MAX_APPLIED
from filegrid.head.log.state_transfer import reconcile_log
from filegrid.head.recovery.lineage import LOG, STATE
from filegrid.head.service import Head
from filegrid.head.state.namespace import Namespace
from filegrid.model import Identity
from filegrid.net.known_heads import remembered_heads
from filegrid.runtime import Disk, Runtime
from filegrid.storage.ballot_file import BallotFile
from filegrid.storage.data_folder import REJOIN_ADVICE, DataFolder
from filegrid.storage.disk import read_durable

MAX_WAL_BYTES = 128 * 1024 * 1024
"""The largest SQLite write-ahead log that is rewritten from memory at startup, which takes three
times its size. It normally reaches at most a quarter of this.
"""


def open_head(
    runtime: Runtime,
    settings: Settings,
    identity: Identity,
    *,
    create: bool,
    on_fatal: Callable[[GridError], None],
    certificate_expires_ms: Callable[[], int] = lambda: 0,
    sizes: LogSizes = DEFAULT_SIZES,
    head: type[Head] = Head,
    state: type[Namespace] = Namespace,
) -> Head:
    """Open a head's data folder and return the head. This call blocks.

    A missing folder is created. That is safe because an empty head joins as a new member (R2).

    :param create: create the grid if none exists yet.
    :param head, state: replacement classes, with which the simulator imitates an earlier release.
    :raises GridError: if the folder is unusable, with a one-line reason and fix.
    """
    path = str(settings.node.data)
    with suppress(OSError):  # the folder may not exist yet
        release_ballast(runtime.disk, path)  # even updating the boot count needs free space
    folder = DataFolder.open(
        runtime.disk,
        path,
        identity=identity,
        create=True,
        rng=runtime.random,
    )

    def end(error: GridError) -> None:
        if isinstance(error, IntegrityError):
            corruption.mark_corrupt(runtime.disk, folder, error)
        on_fatal(corruption.diagnose(runtime.disk, folder, error))

    corruption.refuse_if_corrupt(runtime.disk, folder)
    log = Journal.open(runtime.disk, folder.within(LOG), sizes)
    namespace = open_state(runtime.disk, folder.within(STATE), state)
    with corruption.database_errors(folder.path):
        reconcile_log(runtime.disk, folder, log, namespace)
        if replay_inline(log, namespace):
            raise IntegrityError(
                "the log lacks inline data that the metadata refers to",
                folder.path,
                advice=REJOIN_ADVICE,
            )
        if not _has_voters(log, namespace):
            _check_empty_start(runtime, settings, folder, create=create)
    ballots = BallotFile(runtime.disk, folder.within("ballot"))
    return head(
        runtime,
        settings,
        identity,
        folder=folder,
        journal=log,
        namespace=namespace,
        ballots=ballots,
        ballot=ballots.begin(settings.election.lease_seconds),
        create=create,
        on_fatal=end,
        certificate_expires_ms=certificate_expires_ms,
    )


def _check_empty_start(
    runtime: Runtime, settings: Settings, folder: DataFolder, *, create: bool
) -> None:
    """Check that a head without data can either join its grid or safely create it (R1).

    :raises InvalidRequest: if it can do neither.
    """
    if create:
        learned = [one for one in remembered_heads(runtime) if not one.is_same(settings.address)]
        if learned:
            raise InvalidRequest(
                f"this grid already exists and has other heads ({', '.join(map(str, learned))})",
                folder.path,
                advice="start this head without --create, and it will rejoin them; if all heads"
                " are lost, restore the grid (docs/backup.md)",
            )
    elif not other_heads(runtime, settings):
        raise InvalidRequest(
            "the data folder holds no grid, and no other head is known",
            folder.path,
            advice="mount its disk, list the other heads in node.heads, or restore the grid"
            " (docs/backup.md); for the first start of a new grid, see docs/install.md",
        )


def open_state(disk: Disk, path: str, kind: type[Namespace] = Namespace) -> Namespace:
    """Open the metadata database, which after a crash may lack the most recently applied log
    entries.

    :raises IntegrityError: if it is corrupt.
    :raises DiskFailed: if it cannot be read or written.
    """
    with corruption.database_errors(path):
        if disk.exists(path):
            disk.settle(path)
        if disk.exists(wal := f"{path}-wal"):
            _make_wal_durable(disk, wal)
        return kind(disk.database(path), disk.database(path))


def _make_wal_durable(disk: Disk, path: str) -> None:
    """Make SQLite's write-ahead log durable. It has checksums, so it may be torn, but it must be
    readable to its end.
    """
    with closing(disk.open(path)) as file:
        is_long = file.size() > MAX_WAL_BYTES
    if is_long:
        disk.settle(path)
    else:
        read_durable(disk, path, lambda _: True)


def _has_voters(log: Journal, namespace: Namespace) -> bool:
    """Return whether this head has ever belonged to a grid (R1).

    The entry that configures the voters is among the first in the log.
    """
    first = log.read(namespace.applied_index + 1, MAX_APPLIED)
    return bool(namespace.voters()) or any(one.entry.command.HasField("configure") for one in first)
