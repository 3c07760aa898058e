"""The format of a metadata backup: a header page followed by the heads' SQLite database.

====================  ==================  ====================================================
offset                bytes               content
====================  ==================  ====================================================
0                     4096                a header page (:mod:`filegrid.storage.header`) with
                                          the magic ``FGbackup``, containing
                                          ``filegrid.wire.BackupHeader``
4096                  to the end          the database, whose BLAKE3 digest is in the header
====================  ==================  ====================================================

The database has its own version (:mod:`filegrid.head.state.schema`).
"""

from __future__ import annotations

from collections.abc import Callable

from blake3 import blake3

from filegrid.errors import IntegrityError
from filegrid.formats import BACKUP
from filegrid.protocol.wire.backup_pb2 import BackupHeader
from filegrid.storage import header as page

FORMAT_VERSION = BACKUP.newest

HEADER_BYTES = 4096

STORED_AS = ".filegrid/backup"
"""The origin path recorded in the chunks of backups that are stored in the grid itself. It cannot
collide with a file, because file paths begin with a slash.
"""

_READ_BYTES = 1024 * 1024
_MAGIC = b"FGbackup"


def encode_header(header: BackupHeader) -> bytes:
    """Encode the header page of a backup."""
    body = header.SerializeToString(deterministic=True)
    return page.encode(_MAGIC, FORMAT_VERSION, body, HEADER_BYTES)


def decode_header(data: bytes, subject: str) -> BackupHeader:
    """Decode the header page of a backup.

    :param subject: the file to name in errors.
    :raises IntegrityError: if the data is not a backup or is damaged.
    :raises UnsupportedVersion: if a newer release wrote the backup.
    """
    if not data.startswith(_MAGIC):
        raise IntegrityError("this is not a FileGrid backup", subject)
    return BackupHeader.FromString(
        page.decode(data, _MAGIC, FORMAT_VERSION, kind="backup", subject=subject, advice=_ADVICE)
    )


class Verifier:
    """Verifies a backup incrementally as its data arrives in order.

    :ivar header: the header, or None until its page is complete.
    """

    def __init__(self, subject: str) -> None:
        self.header: BackupHeader | None = None
        self._subject = subject
        self._page = b""
        self._length = 0
        self._hasher = blake3()

    def update(self, data: bytes) -> None:
        """Feed the next bytes of the backup file to the verifier.

        :raises IntegrityError: if the header is damaged.
        :raises UnsupportedVersion: if a newer release wrote the backup.
        """
        if self.header is None:
            missing = HEADER_BYTES - len(self._page)
            self._page, data = self._page + data[:missing], data[missing:]
            if len(self._page) < HEADER_BYTES:
                return
            self.header = decode_header(self._page, self._subject)
        self._hasher.update(data)
        self._length += len(data)

    def end(self) -> BackupHeader:
        """Check the backup's length and digest against its header, and return the header.

        :raises IntegrityError: if the backup is incomplete or damaged.
        """
        header = self.header or decode_header(self._page, self._subject)
        if (self._length, self._hasher.digest()) != (header.length, header.digest):
            raise IntegrityError("the backup is damaged", self._subject, advice=_ADVICE)
        return header


def verify(read: Callable[[int, int], bytes], subject: str) -> BackupHeader:
    """Verify a whole backup and return its header. This call blocks.

    :param read: takes a length and an offset, and returns fewer bytes only at the end.
    :raises IntegrityError: if the data is not a backup or is damaged.
    :raises UnsupportedVersion: if a newer release wrote the backup.
    """
    verifier, offset = Verifier(subject), 0
    while data := read(_READ_BYTES, offset):
        verifier.update(data)
        offset += len(data)
    return verifier.end()


_ADVICE = "use another backup"
