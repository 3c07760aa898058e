"""The list of revoked certificates at nodes that have no log: learnt from the leading head.

It is kept on disk, for the time after a start in which no head can be asked: the file ``revoked``,
a page (:mod:`filegrid.storage.header`) of ``FGrevoke`` with a protobuf
``filegrid.wire.RevokedList``.
"""

from __future__ import annotations

from twisted.logger import Logger

from filegrid.errors import GridError
from filegrid.formats import REVOKED
from filegrid.net.rpc.link import Link
from filegrid.net.tasks import Tasks
from filegrid.protocol.wire import access_pb2 as wire
from filegrid.runtime import Disk, Runtime
from filegrid.storage import header
from filegrid.storage.data_folder import NODE_FILE, DataFolder
from filegrid.storage.disk import grid_errors, read_file, replace_file

ANSWER_SECONDS = 2.0

_NAME = "revoked"
_MAGIC = b"FGrevoke"

_log = Logger()


class RevokedList:
    """One node's copy. Making it reads the file, and blocks."""

    def __init__(self, runtime: Runtime, folder: DataFolder) -> None:
        self._runtime = runtime
        self._path = folder.within(_NAME)
        self._lane = runtime.threads.lane("revoked")
        self._stored = 0  # the state of the list on disk
        self._tasks = Tasks("learning what was revoked")
        try:
            runtime.revocations.take(read_revoked(runtime.disk, folder.path))
            self._stored = runtime.revocations.state
        except GridError as error:  # a head tells it anew
            _log.error("whose certificates were revoked is not known yet: {error}", error=error)

    def heard(self, link: Link, state: int) -> None:
        """The leading head, on this link, has a list with this state."""
        known = (state, state) == (self._runtime.revocations.state, self._stored)
        if not known and not len(self._tasks):
            self._tasks.begin(self._learn(link))

    async def stop(self) -> None:
        await self._tasks.stop()

    async def _learn(self, link: Link) -> None:
        try:
            told = await link.call(
                wire.ListRevoked(), wire.RevokedList, timeout_seconds=ANSWER_SECONDS
            )
            # Heeded at once, whatever becomes of the file.
            self._runtime.revocations.take(told.revocations)
            state = self._runtime.revocations.state
            await self._lane.run(self._write, told)
            self._stored = state
        except GridError as error:  # the next heartbeat begins anew
            _log.warn("what was revoked is not learnt: {error}", error=error)

    def _write(self, told: wire.RevokedList) -> None:
        body = told.SerializeToString()
        content = header.encode(_MAGIC, REVOKED.newest, body, header.FRONT_BYTES + len(body))
        with grid_errors(self._path):
            replace_file(self._runtime.disk, self._path, content, beside=NODE_FILE)


def read_revoked(disk: Disk, folder: str) -> list[wire.Revocation]:
    """What the data folder of a chunk server or health node has. Blocks.

    :raises IntegrityError: where the list is damaged.
    :raises UnsupportedVersion: where a later release wrote it.
    """
    path = f"{folder}/{_NAME}"
    with grid_errors(path):
        if not disk.exists(path):
            return []
        content = read_file(disk, path)
    kind = "list of revoked certificates"
    body = header.decode(content, _MAGIC, REVOKED.newest, kind=kind, subject=path)
    return list(wire.RevokedList.FromString(body).revocations)
