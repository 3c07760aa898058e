"""The size limits of the write path, and the choice between inline, batch and pipeline.

========  =========================================================================
inline    The whole file goes to the heads, inside the request that publishes it.
batch     A small chunk goes to all of its servers at once, with other small chunks.
pipeline  A large chunk goes to one server, which forwards it to the next.
========  =========================================================================
"""

from __future__ import annotations

from filegrid.client.rpc.session_state import OpenedSession
from filegrid.model import BLOCK_BYTES

# The limit for inline files is the heads' `inline_bytes` setting, which comes with the session.

MAX_BATCHED_CHUNK_BYTES = 2 * BLOCK_BYTES
"""The largest chunk that is written or read in a batch. A batch goes to each server separately, so
on a slow uplink a larger chunk would cost more than the round trips of a pipeline."""

MAX_INLINE_REQUEST_BYTES = 256 * 1024
"""The most inline data in one request. The links between heads also carry leases, and on a slow
uplink the request must arrive before its sender times out."""

MAX_SMALL_FILE_BYTES = 256 * 1024
"""The largest local file that is read in one call. A larger one is read piece by piece."""

MAX_READ_GROUP_FILES = 64
MAX_READ_GROUP_BYTES = 1024 * 1024
"""The most files, and the most bytes, that one call to a worker thread reads. Files are grouped
because the call costs as much as reading one small file.
"""

MAX_BUFFERED_BYTES = 1024 * 1024
"""The largest stream of known length that a caller should collect in memory and write in one step.
That saves the lookup with which a streamed upload begins."""

MAX_UNCHECKED_BYTES = 8 * 1024 * 1024
"""The largest file that is uploaded without first checking that its destination can be written, for
example that the parent folder exists.
"""


def is_inline(
    session: OpenedSession, now: float, path: str, length: int, replication: int | None
) -> bool:
    """Return whether to send a file's data to the heads as inline data, instead of to chunk
    servers.

    The caller must ensure that the data is in memory and no longer than one chunk.
    """
    return session.accepts_inline(length, now, path, replication)


def is_batched(length: int, *, in_memory: bool) -> bool:
    """Return whether a chunk is small and in memory, so that it is sent to each server in a batch
    with other chunks rather than forwarded from server to server.
    """
    return in_memory and length <= MAX_BATCHED_CHUNK_BYTES
