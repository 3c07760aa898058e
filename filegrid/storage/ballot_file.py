"""A node's ballot: the highest epoch it took part in, and its vote there, on stable storage.

====== ====== ==============================================================
offset length what
====== ====== ==============================================================
0      6      b"FGBALL"
6      2      version, 1, big-endian
8      L      a protobuf :class:`Ballot`
8 + L  16     checksum: BLAKE3 of all before it, cut to 16 bytes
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
from filegrid.storage.data_folder import BEGIN_ANEW, NODE_FILE
from filegrid.storage.disk import grid_errors, read_file, replace_file

_START = struct.Struct(">6sH")
_MAGIC = b"FGBALL"
_VERSION = VOTE.newest
_CHECKSUM_BYTES = 16


class BallotFile:
    """Methods block; one thread at a time calls them.

    :param path: in a data folder.
    """

    def __init__(self, disk: Disk, path: str) -> None:
        self._disk = disk
        self._path = path

    def read(self) -> Ballot:
        """Of epoch 0 where there is none.

        :raises IntegrityError: where the file is damaged: the node must join anew (R3).
        :raises UnsupportedVersion: where a later release wrote it (R24).
        :raises DiskFailed: where it cannot be read.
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
                advice=BEGIN_ANEW,
            )
        _, version = _START.unpack_from(content)
        if version != _VERSION:
            raise UnsupportedVersion(f"the stored vote has version {version}", self._path)
        return ballot_from_wire(wire.Ballot.FromString(content[_START.size :]))

    def begin(self, lease_seconds: float) -> Ballot:
        """As :meth:`read`, for a node that starts, and may grant leases of so many seconds: that is
        stored first, so that its next start knows how long it has to abstain (R5).

        :raises DiskFailed: as :meth:`write`, too.
        """
        stored = self.read()
        ballot = stored.promising(lease_seconds)
        if ballot.lease_seconds > stored.lease_seconds:
            self.write(ballot)
        return ballot

    def write(self, ballot: Ballot) -> None:
        """Put it in place of the one before; when this returns it is on stable storage.

        :raises DiskFailed: where it could not be made durable; nobody may be told of it then.
        """
        content = _START.pack(_MAGIC, _VERSION) + ballot_to_wire(ballot).SerializeToString()
        with grid_errors(self._path):
            checksum = blake3(content).digest(_CHECKSUM_BYTES)
            replace_file(self._disk, self._path, content + checksum, beside=NODE_FILE)
