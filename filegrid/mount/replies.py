"""Convert stats and errors into the stat(2) fields and errno values that the kernel expects."""

from __future__ import annotations

import errno
import os
import stat as modes
from hashlib import blake2b

from filegrid.client import Stat
from filegrid.errors import ContentCollected, DeadlineExceeded, InvalidPath, VersionConflict
from filegrid.mount.tree import changed_ns

DEFAULT_MODES = {
    "file": modes.S_IFREG | 0o644,
    "folder": modes.S_IFDIR | 0o755,
    "link": modes.S_IFLNK | 0o777,
}
"""The modes of entries that have no stored mode."""

READ_BYTES = 128 * 1024
"""The preferred I/O size that is reported to programs."""

_BLOCK = 512
"""The unit of ``st_blocks``."""


def attributes(stat: Stat, path: str, uid: int, gid: int) -> dict[str, int]:
    """Return the stat(2) fields of an entry.

    :param path: the path from which the inode number is derived, so that the number is stable.
    """
    mode = DEFAULT_MODES[stat.kind]
    if stat.mode is not None and stat.kind != "link":
        mode = modes.S_IFMT(mode) | stat.mode
    size = len(os.fsencode(stat.target)) if stat.kind == "link" else stat.size
    modified_ns = stat.dated_ns
    number = int.from_bytes(blake2b(os.fsencode(path), digest_size=8).digest(), "big")
    return {
        "st_ino": number | 2,  # 0 and 1 are reserved
        "st_mode": mode,
        "st_nlink": 1,  # for a folder, 1 means that subfolders are not counted
        "st_uid": uid,
        "st_gid": gid,
        "st_size": size,
        "st_blocks": -(-size // _BLOCK),
        "st_blksize": READ_BYTES,
        "st_atime": modified_ns,
        "st_mtime": modified_ns,
        "st_ctime": changed_ns(stat),
    }


def errno_of(error: Exception, path: str | None) -> int:
    """Return the errno for an error, or EIO if a local file system has no equivalent.

    :param path: the path in the kernel's request.
    """
    if isinstance(error, (VersionConflict, ContentCollected)):
        return errno.ESTALE
    if isinstance(error, InvalidPath):
        try:
            (path or "").encode()
        except UnicodeEncodeError:
            return errno.EILSEQ
        return errno.ENAMETOOLONG
    if isinstance(error, OSError) and not isinstance(error, DeadlineExceeded):
        return error.errno or errno.EIO
    return errno.EIO
