"""The fence: the highest leader epoch from which this chunk server has accepted an order such as a
copy or a deletion. Orders from earlier leaders are rejected (R13). Leaders are compared first by
lineage, a number that rises with each restore or rebuild of the metadata, and then by epoch.

The file has this big-endian layout:

======  =====  ================================
offset  bytes  content
======  =====  ================================
0       8      ``FGfence`` and a line feed
8       2      format version
10      6      zero
16      8      lineage
24      8      epoch
32      16     BLAKE3 of the preceding bytes
======  =====  ================================
"""

from __future__ import annotations

import errno
import struct
import threading
from contextlib import closing

from blake3 import blake3

from filegrid.errors import IntegrityError, StaleEpoch, UnsupportedVersion
from filegrid.formats import FENCE
from filegrid.model import Epoch
from filegrid.runtime import Disk
from filegrid.storage.data_folder import NODE_FILE
from filegrid.storage.disk import grid_errors, read_file, replace_file

_FORMAT_VERSION = FENCE.newest
_MAGIC = b"FGfence\n"
_FIELDS = struct.Struct(">8sH6xQQ")
_CHECKSUM_BYTES = 16


class Fence:
    """A durable guard that rejects orders from former leaders.

    :param path: the fence file in the data folder.

    An order may run only after :meth:`admit` has accepted it and, if that returned True, after
    :meth:`store` has completed.
    """

    def __init__(self, disk: Disk, path: str) -> None:
        self._disk = disk
        self._path = path
        self._storing = threading.Lock()
        self._stored = (0, Epoch(0))
        self.highest = self._stored

    def load(self) -> None:
        """Load the highest accepted leader epoch from the fence file. A missing file means that
        this server has never accepted an order from a leader.

        :raises IntegrityError: if the file is damaged.
        :raises UnsupportedVersion: if a newer release wrote the file.
        :raises DiskFailed: if the file cannot be read.
        """
        with grid_errors(self._path):
            try:
                content = read_file(self._disk, self._path)
            except FileNotFoundError:
                return
        self._stored = self.highest = _decode(content, self._path)

    def admit(self, lineage: int, epoch: Epoch) -> bool:
        """Accept an order from the leader of `epoch`, and reject orders from earlier epochs from
        now on.

        :returns: whether :meth:`store` must be called before the order runs.
        :raises StaleEpoch: if an order from a later epoch was already accepted.
        """
        if (lineage, epoch) < self.highest:
            lineage_now, epoch_now = self.highest
            raise StaleEpoch(
                f"the order is from epoch {epoch} of lineage {lineage}, but this server has "
                f"already accepted epoch {epoch_now} of lineage {lineage_now}",
                self._path,
                advice="another head is now the leader",
            )
        self.highest = (lineage, epoch)
        return self.highest != self._stored

    def store(self) -> None:
        """Write the highest accepted leader epoch to the fence file and sync it. This call blocks.

        :raises NoSpace: if the disk is full.
        :raises DiskFailed: if the write failed. The order must not run.
        """
        with self._storing, grid_errors(self._path):
            highest = self.highest
            if highest != self._stored:
                self._write(_encode(*highest))
                self._stored = highest

    def _write(self, content: bytes) -> None:
        try:
            replace_file(self._disk, self._path, content, beside=NODE_FILE)
        except OSError as error:
            is_full = error.errno in (errno.ENOSPC, errno.EDQUOT)
            if not is_full or not self._disk.exists(self._path):
                raise
            # Deletions need the fence, so a full disk would stay full (R22). Overwriting in place
            # is safe: the file fits in one sector, so a power loss leaves the old or the new
            # contents.
            with closing(self._disk.open(self._path, writable=True)) as file:
                file.pwrite([content], 0)
                file.datasync()


def _encode(lineage: int, epoch: Epoch) -> bytes:
    fields = _FIELDS.pack(_MAGIC, _FORMAT_VERSION, lineage, epoch)
    return fields + blake3(fields).digest(_CHECKSUM_BYTES)


def _decode(content: bytes, path: str) -> tuple[int, Epoch]:
    fields, checksum = content[: _FIELDS.size], content[_FIELDS.size :]
    if blake3(fields).digest(_CHECKSUM_BYTES) != checksum or not fields.startswith(_MAGIC):
        raise IntegrityError(
            "the fence file is damaged, so this server cannot reject orders from a former leader",
            path,
            advice="make sure that only one head is the leader, then move this file aside and "
            "restart",
        )
    _, version, lineage, epoch = _FIELDS.unpack(fields)
    if version > _FORMAT_VERSION:
        raise UnsupportedVersion(
            f"the fence file has format {version}, but this release reads only up to "
            f"{_FORMAT_VERSION}",
            path,
            advice="run the release that wrote it",
        )
    return lineage, Epoch(epoch)
