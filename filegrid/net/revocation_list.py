"""The certificate revocation list on nodes without a log, which fetch it from the leader.

The list is stored so that it applies after a restart, before any head is reachable. The file
``revoked`` is a header page (:mod:`filegrid.storage.header`) with the magic ``FGrevoke``,
containing ``filegrid.wire.RevokedList``.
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
    """One node's copy of the list of revoked certificates. The constructor blocks to read it from
    disk.
    """

    def __init__(self, runtime: Runtime, folder: DataFolder) -> None:
        self._runtime = runtime
        self._path = folder.within(_NAME)
        self._lane = runtime.threads.lane("revoked")
        self._stored = 0  # the state number of the list on disk
        self._tasks = Tasks("fetching the revocation list")
        try:
            runtime.revocations.take(read_revoked(runtime.disk, folder.path))
            self._stored = runtime.revocations.state
        except GridError as error:  # the leader will send it again
            _log.error("could not load the certificate revocation list: {error}", error=error)

    def heard(self, link: Link, state: int) -> None:
        """Fetch the leader's revocation list over `link` if its version number, `state`, differs
        from that of this node's copy.
        """
        known = (state, state) == (self._runtime.revocations.state, self._stored)
        if not known and not len(self._tasks):
            self._tasks.begin(self._fetch(link))

    async def stop(self) -> None:
        await self._tasks.stop()

    async def _fetch(self, link: Link) -> None:
        try:
            revoked = await link.call(
                wire.ListRevoked(), wire.RevokedList, timeout_seconds=ANSWER_SECONDS
            )
            # Apply the list at once, even if storing it fails.
            self._runtime.revocations.take(revoked.revocations)
            state = self._runtime.revocations.state
            await self._lane.run(self._write, revoked)
            self._stored = state
        except GridError as error:  # the next heartbeat retries
            _log.warn("could not update the certificate revocation list: {error}", error=error)

    def _write(self, revoked: wire.RevokedList) -> None:
        body = revoked.SerializeToString()
        content = header.encode(_MAGIC, REVOKED.newest, body, header.FRONT_BYTES + len(body))
        with grid_errors(self._path):
            replace_file(self._runtime.disk, self._path, content, beside=NODE_FILE)


def read_revoked(disk: Disk, folder: str) -> list[wire.Revocation]:
    """Read the list of revoked certificates in the data folder of a chunk server or health node.
    This call blocks.

    :raises IntegrityError: if the list is damaged.
    :raises UnsupportedVersion: if a newer release wrote the list.
    """
    path = f"{folder}/{_NAME}"
    with grid_errors(path):
        if not disk.exists(path):
            return []
        content = read_file(disk, path)
    kind = "list of revoked certificates"
    body = header.decode(content, _MAGIC, REVOKED.newest, kind=kind, subject=path)
    return list(wire.RevokedList.FromString(body).revocations)
