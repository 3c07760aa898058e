"""Notices for the user: why a command is waiting, and that a certificate expires soon."""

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
"""How long a command may wait for the grid before it prints the reason."""

EXPIRY_WARNING_SECONDS = 7 * 86400
"""Every command warns about a certificate that expires within this time."""


def start_notices(grid: Grid) -> None:
    """Warn if the certificate expires soon, and on a terminal, arrange to explain long waits."""
    expires_at = grid.client.certificate_expires_at
    if expires_at is not None and expires_at.timestamp() - time.time() < EXPIRY_WARNING_SECONDS:
        note(
            f"filegrid: your certificate expires on {expires_at:%Y-%m-%d at %H:%M} UTC; renew it "
            "on the machine with the certificate authority: filegrid ca renew FILE"
        )
    if sys.stderr is not None and sys.stderr.isatty():
        grid.runner.post(lambda: explain_wait(grid.client))


async def explain_wait(client: GridClient) -> None:
    """Wait briefly, and then print the reason if the grid is unreachable or has no leader."""
    from filegrid.client.core.retry import RetryBudget
    from filegrid.protocol.wire import head_pb2

    runtime, session = client.access.runtime, client.access.session
    await runtime.sleep(SILENT_SECONDS)
    trouble: GridError | None = session.unreachable_error()
    if trouble is None and not session.is_closed:
        status = await session.call(
            head_pb2.GetStatus(), head_pb2.Status, RetryBudget(runtime, SILENT_SECONDS)
        )
        if not status.leader:
            trouble = Unavailable("no leader has been elected yet")
    if trouble is not None and not session.is_closed:
        note(f"{error_line(trouble)} (waiting up to {session.timeout_seconds:g} s)")
