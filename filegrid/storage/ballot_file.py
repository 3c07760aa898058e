"""A node's stored election ballot: the highest epoch (election term) that it took part in, and its
vote in that epoch.

====== ====== ==============================================================
offset length content
====== ====== ==============================================================
0      6      b"FGBALL"
6      2      version, 1, big-endian
8      L      a protobuf :class:`Ballot`
8 + L  16     checksum: BLAKE3 of all preceding bytes, truncated to 16 bytes
====== ====== ==============================================================
"""

from __future__ import annotations

import struct

from blake3 import blake3

from filegrid.election.codec import ballot_from_wire, ballot_to_wire
from filegrid.election.messages import Ballot
from filegrid.errors import IntegrityError, UnsupportedVersion
from filegrid.formats import VOTE
from filegrid.protocol.wire import election_pb2 as wire
from filegrid.runtime import Disk
from filegrid.storage.data_folder import NODE_FILE, REJOIN_ADVICE
from filegrid.storage.disk import grid_errors, read_file, replace_file

_START = struct.Struct(">6sH")
_MAGIC = b"FGBALL"
_VERSION = VOTE.newest
_CHECKSUM_BYTES = 16


class BallotFile:
    """The file that stores a node's ballot: its highest epoch (election term) and its vote. Its
    methods block, and only one thread may call them at a time.

    :param path: the file's path in a data folder.
    """

    def __init__(self, disk: Disk, path: str) -> None:
        self._disk = disk
        self._path = path

    def read(self) -> Ballot:
        """Return the stored ballot (election epoch and vote), or a ballot of epoch 0 if there is
        none.

        :raises IntegrityError: if the file is damaged. The node has then forgotten its vote and
            could vote twice, so it must rejoin as a new node (R3).
        :raises UnsupportedVersion: if a newer release wrote the file (R24).
        :raises DiskFailed: if the file cannot be read.
        """
        with grid_errors(self._path):
            if not self._disk.exists(self._path):
                return Ballot()
            data = read_file(self._disk, self._path)
        content, checksum = data[:-_CHECKSUM_BYTES], data[-_CHECKSUM_BYTES:]
        if blake3(content).digest(_CHECKSUM_BYTES) != checksum or content[:6] != _MAGIC:
            raise IntegrityError(
                "the stored vote is damaged",
                self._path,
                advice=REJOIN_ADVICE,
            )
        _, version = _START.unpack_from(content)
        if version != _VERSION:
            raise UnsupportedVersion(
                f"the stored vote has the unsupported format {version}", self._path
            )
        return ballot_from_wire(wire.Ballot.FromString(content[_START.size :]))

    def begin(self, lease_seconds: float) -> Ballot:
        """Read the stored vote at startup, and durably record the duration of the leader leases
        that this node may grant.

        After a restart, the node must not vote until any lease of that duration has expired (R5).

        :raises DiskFailed: if the file cannot be read or written. See :meth:`read` for other
            errors.
        """
        stored = self.read()
        ballot = stored.promising(lease_seconds)
        if ballot.lease_seconds > stored.lease_seconds:
            self.write(ballot)
        return ballot

    def write(self, ballot: Ballot) -> None:
        """Replace the stored ballot (election epoch and vote). It is durable when this returns.

        :raises DiskFailed: if the write failed. The vote must then not be sent to any node, because
            a restart could forget it.
        """
        content = _START.pack(_MAGIC, _VERSION) + ballot_to_wire(ballot).SerializeToString()
        with grid_errors(self._path):
            checksum = blake3(content).digest(_CHECKSUM_BYTES)
            replace_file(self._disk, self._path, content + checksum, beside=NODE_FILE)
