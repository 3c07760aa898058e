"""The file that a backup of the metadata is: a header page, then the heads' SQLite database.

====================  ==================  ====================================================
offset                bytes               what
====================  ==================  ====================================================
0                     4096                a page (:mod:`filegrid.storage.header`) of ``FGbackup``,
with
                                          ``filegrid.wire.BackupHeader``
4096                  to the end          the database, whose BLAKE3 the header has
====================  ==================  ====================================================

The database has a version of its own (:mod:`filegrid.head.state.schema`).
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
"""What chunks of a backup that the grid keeps in itself say as their path: no file has it, since
paths of files begin with a slash."""

_READ_BYTES = 1024 * 1024
_MAGIC = b"FGbackup"


def encode_header(header: BackupHeader) -> bytes:
    """The header page."""
    body = header.SerializeToString(deterministic=True)
    return page.encode(_MAGIC, FORMAT_VERSION, body, HEADER_BYTES)


def decode_header(data: bytes, subject: str) -> BackupHeader:
    """What a header page says.

    :param subject: the file that errors name.
    :raises IntegrityError: where it is no backup, or a damaged one.
    :raises UnsupportedVersion: where a newer release wrote it.
    """
    if not data.startswith(_MAGIC):
        raise IntegrityError("this is not a backup of a grid", subject)
    return BackupHeader.FromString(
        page.decode(data, _MAGIC, FORMAT_VERSION, kind="backup", subject=subject, advice=_ANOTHER)
    )


class Verifier:
    """Checks a backup whose bytes come in order, piece by piece.

    :ivar header: once its page has come.
    """

    def __init__(self, subject: str) -> None:
        self.header: BackupHeader | None = None
        self._subject = subject
        self._page = b""
        self._length = 0
        self._hasher = blake3()

    def update(self, data: bytes) -> None:
        """:raises IntegrityError, UnsupportedVersion: as :func:`decode_header` does."""
        if self.header is None:
            missing = HEADER_BYTES - len(self._page)
            self._page, data = self._page + data[:missing], data[missing:]
            if len(self._page) < HEADER_BYTES:
                return
            self.header = decode_header(self._page, self._subject)
        self._hasher.update(data)
        self._length += len(data)

    def end(self) -> BackupHeader:
        """:raises IntegrityError: where what came is not all of the backup, or not as it was."""
        header = self.header or decode_header(self._page, self._subject)
        if (self._length, self._hasher.digest()) != (header.length, header.digest):
            raise IntegrityError("the backup is damaged", self._subject, advice=_ANOTHER)
        return header


def verify(read: Callable[[int, int], bytes], subject: str) -> BackupHeader:
    """Check all of a backup. Blocks.

    :param read: up to so many of its bytes, from an offset on; fewer only at its end.
    :raises IntegrityError: where it is none, or damaged.
    :raises UnsupportedVersion: where a newer release wrote it.
    """
    verifier, offset = Verifier(subject), 0
    while data := read(_READ_BYTES, offset):
        verifier.update(data)
        offset += len(data)
    return verifier.end()


_ANOTHER = "use another backup"
