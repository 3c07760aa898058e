"""What a command says to whoever sits before it: why it waits, and what ends soon."""

from __future__ import annotations

import sys
import time
from typing import TYPE_CHECKING

from filegrid.cli.common.output import error_line, note
from filegrid.errors import GridError, Unavailable

if TYPE_CHECKING:
    from filegrid.client.blocking import Grid
    from filegrid.client.grid import GridClient

SILENT_SECONDS = 1.5
"""What takes longer looks as if nothing happened."""

SOON_SECONDS = 7 * 86400
"""A certificate that ends within this is told of with every command."""


def tell(grid: Grid) -> None:
    """Of all that is to be said of a grid that was just opened, now or later."""
    expires_at = grid.client.certificate_expires_at
    if expires_at is not None and expires_at.timestamp() - time.time() < SOON_SECONDS:
        note(
            f"filegrid: your certificate ends on {expires_at:%Y-%m-%d at %H:%M} UTC;"
            " renew it where the grid's authority is: filegrid ca renew FILE"
        )
    if sys.stderr is not None and sys.stderr.isatty():
        grid.runner.post(lambda: tell_of_waiting(grid.client))


async def tell_of_waiting(client: GridClient) -> None:
    """Say what keeps the grid from answering, where anything does."""
    from filegrid.client.core.retry import Patience
    from filegrid.protocol.wire import head_pb2

    runtime, session = client.access.runtime, client.access.session
    await runtime.sleep(SILENT_SECONDS)
    trouble: GridError | None = session.out_of_reach()
    if trouble is None and not session.is_closed:
        status = await session.call(
            head_pb2.GetStatus(), head_pb2.Status, Patience(runtime, SILENT_SECONDS)
        )
        if not status.leader:
            trouble = Unavailable("no head leads yet")
    if trouble is not None and not session.is_closed:
        note(f"{error_line(trouble)}: waiting for it, up to {session.timeout_seconds:g} s")
